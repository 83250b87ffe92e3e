//go:build !linux

package keeper

import "golang.org/x/sys/unix"

const openNameOnly = unix.O_RDONLY

// OpenBelow opens an entry of a directory, and follows no link.
func OpenBelow(dir int, name string, flags int) (int, error) {
	return unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

// RemoveShm does nothing, since no keeper runs on these systems.
func RemoveShm(string) {}

func watchShm(Spec, string) (note func()) { return func() {} }
