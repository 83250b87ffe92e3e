// Package image gives a program the container image in which it runs.
//
// A submitter pins the name of an image, so that all hosts and all restarts use the same files:
//
//	pinned, err := image.Pin(ctx, "registry.example.org/lab/train:1")
//	if err != nil {
//		return err
//	}
//	pinned.Apply(spec.Exec)
//
// Hosts read a pinned image with Repository, ReadFiles and Fingerprint. Submitters need none of
// these.
//
// The package is separate from package client, so that other programs need no code for registries.
package image
