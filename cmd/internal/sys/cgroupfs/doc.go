// Package cgroupfs reads and removes the control group of a run, through the files of the kernel.
// Package cgroup creates the groups, with a library that is too large for a keeper.
//
// A Group is part of the keeper's Spec and Status. An agent may adopt the keeper of an older
// release, so its fields must keep their names.
//
// # Files
//
//	group.go    Group, its counters, and its reuse for another run
//	remove.go   the removal of a group, with all its processes
//	visits.go   why that removal waits for the keeper of a guest
//	control.go  the small files of the kernel, which a keeper holds open
package cgroupfs
