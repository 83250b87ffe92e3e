// Package images pulls the images of jobs, and keeps their containers.
//
// A Store decides when that happens. It pulls an image once however many runs wait for it, tries
// again while a registry fails, and has one container for each world. An Engine does the work: the
// simulation has a model of it, and Local is the real one. That has a directory which only the
// agent can enter:
//
//	cache/KEY/rootfs/             an image of one owner; its files belong to the user of the programs
//	cache/KEY/image.json          a cacheNote; an image without one is incomplete
//	blobs/KEY/DIGEST              a layer or a manifest of one owner, as it was downloaded
//	containers/ID/upper/, work/   what the programs of a container have written
//	containers/ID/keeper/         where the next agent finds its holder
//	containers/ID/container.json  its Record
//	probed                        the boot in which a trial container has worked
//
// All `muster run` of a user share one such directory. So a process has a shared flock on each
// directory that it uses, and deletes only under an exclusive one.
//
//	store.go    Store: containers and their ends
//	pulls.go    tries, stalls and progress
//	crowding.go the wait for room beside the images in use
//	flights.go  work that several callers wait for
//	local.go    Local: how containers start, and are adopted
//	cache.go    how an image gets into the cache
//	meter.go    the progress of one try
//	space.go    the bound of the cache, and the reserve of its disk
//	blobs.go    the downloads that stay while there is room
//	files.go    locks, and the deletion of an image
//	cdi.go      NVIDIA's driver
//
// Package puller unpacks an image, and package container builds a container.
package images
