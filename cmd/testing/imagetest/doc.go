// Package imagetest builds container images for tests, saves them, and serves them on loopback.
//
//	img := imagetest.Busybox(t, "one", imagetest.Layer(t, imagetest.File("etc/motd", "hello")))
//	path := imagetest.DockerArchive(t, img)
//
//	registry := imagetest.StartRegistry(t)
//	name := registry.Push(t, "lab/train:1", img)
//	cmd.Env = append(cmd.Env, registry.Env()...)
//
// All users can read the files that it writes, so jobs can run as any of them.
package imagetest
