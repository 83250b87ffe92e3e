package cgroupfs

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// A keeper may be in the group of a rank for a moment, while it starts a guest in that group. If
// the guest is quick and makes the rank end, as `muster shell` does, the removal of the group would
// kill that keeper, and the exit code of the guest would be lost. So the keeper holds a shared
// flock on the group during its visit, and the removal waits for that. A rank that is killed, for
// example at a limit, waits for nobody: its guests count as cut off anyway.

// visitTimeout bounds that wait, since a start may hang, and any program can take the lock.
const visitTimeout = 2 * time.Second

// AnnounceVisit delays the removal of a group until end is called. g may be nil.
func (g *Group) AnnounceVisit() (end func()) {
	if g == nil {
		return func() {}
	}
	fd, locked := TryLock(g.Pids, unix.LOCK_SH)
	if !locked {
		return func() {} // the rank has ended before the guest
	}
	return func() {
		_ = unix.Flock(fd, unix.LOCK_UN) // a child may have a copy of the descriptor until its exec
		_ = unix.Close(fd)
	}
}

// awaitVisits returns when no keeper is in the group, or after visitTimeout.
func (g *Group) awaitVisits() {
	fd, err := unix.Open(g.Pids, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return // it is gone
	}
	defer unix.Close(fd)
	isVisited := func() bool { return errors.Is(unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) }
	for began := time.Now(); isVisited() && time.Since(began) < visitTimeout; {
		time.Sleep(time.Millisecond)
	}
}
