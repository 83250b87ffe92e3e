package proc

import (
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Most files of a process in /proc need one of its locks: stat, environ, stack, wchan and the
// links. A process can hold those while it hangs on a dead mount, as when an exec closes a file
// there on some kernels. Only status, comm, limits, children and the lists of processes and
// threads always answer.

// maxOverdue bounds the hung calls of a Reader for the processes of one user. Each blocks a thread.
const maxOverdue = 8

// Reader puts a timeout on reads in /proc, which may hang with their process. Safe for concurrent
// use.
type Reader struct {
	// Patience is how long a caller waits.
	Patience time.Duration

	mu      sync.Mutex
	overdue map[*call]bool
}

type call struct {
	pid int
	uid uint32
}

// Read returns the result of read, or false after r.Patience. It fails at once while an earlier
// call for the same process hangs, or maxOverdue calls for the same user.
func Read[T any](r *Reader, pid int, read func() T) (result T, answered bool) {
	var dir unix.Stat_t
	_ = unix.Stat("/proc/"+strconv.Itoa(pid), &dir) // read notices if the process has ended
	c := &call{pid, dir.Uid}
	if !r.admits(c) {
		return result, false
	}
	done := make(chan T, 1)
	go func() { done <- read() }()
	select {
	case result = <-done:
		return result, true
	case <-time.After(r.Patience):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.overdue == nil {
		r.overdue = map[*call]bool{}
	}
	r.overdue[c] = true
	go func() {
		<-done
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.overdue, c)
	}()
	return result, false
}

func (r *Reader) admits(c *call) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	ofUser := 0
	for other := range r.overdue {
		if other.pid == c.pid {
			return false
		}
		if other.uid == c.uid {
			ofUser++
		}
	}
	return ofUser < maxOverdue
}
