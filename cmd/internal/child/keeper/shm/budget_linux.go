package shm

import (
	"time"

	"golang.org/x/sys/unix"
)

const (
	// searchTimeout is how long the search in /dev/shm may delay the report of an exit.
	searchTimeout = 2 * time.Second
	// proofTimeout is a later limit, which leaves time to confirm the files that were found.
	proofTimeout = searchTimeout * 5 / 4
	// maxStretch is the factor by which both may grow on a host whose processors are overloaded.
	maxStretch = 4
	// hungTimeout is when the keeper stops waiting for a search that is stuck in a system call.
	hungTimeout = maxStretch*proofTimeout + searchTimeout
)

// budget bounds a search. By the clock alone, a keeper that mostly waits for a processor would
// give up before it has found the first file, and the busiest hosts would lose the most memory.
type budget struct {
	began time.Time
	cpu   time.Duration // the keeper's processor time when the search began
	spent bool          // other keepers have held the lock for too long
}

func newBudget() budget { return budget{began: time.Now(), cpu: ownCPUTime()} }

// allows reports whether the search may go on. With a limit of 2 s it may take 2 s, or up to 8 s
// while it has had less than 0.5 s of processor time.
func (b *budget) allows(limit time.Duration) bool {
	passed := time.Since(b.began)
	switch {
	case b.spent:
		return false
	case passed < limit:
		return true
	}
	return passed < limit*maxStretch && ownCPUTime()-b.cpu < limit/maxStretch
}

// lock takes an exclusive flock on fd, and reports whether it could. If other keepers hold the lock
// until searchTimeout, the search ends. This wait is never stretched, since all ranks may be
// waiting.
func (b *budget) lock(fd int) bool {
	for ; b.allows(searchTimeout); time.Sleep(time.Millisecond) {
		if err := unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB); err != unix.EWOULDBLOCK {
			return err == nil
		}
		b.spent = time.Since(b.began) >= searchTimeout
	}
	return false
}

func ownCPUTime() time.Duration {
	var used unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &used) // without it, the clock bounds the search
	return time.Duration(used.Nano())
}
