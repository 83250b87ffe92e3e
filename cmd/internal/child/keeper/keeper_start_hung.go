package keeper

import (
	"os"
	"sync"
	"sync/atomic"
	"time"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/internal/sys/userpath"
)

// A start follows paths of the user, and waits for as long as one of them is on a dead mount. No
// call can interrupt that. So another goroutine reports the path and takes the orders, and obeys a
// stop by ending the keeper itself.

// orInterpreter follows the path of a program during execve, which may also wait for a loader.
const orInterpreter = " (or its interpreter)"

// starting is the state of a start that may hang.
type starting struct {
	trace   userpath.Trace
	forking atomic.Bool

	// mu is never unlocked once the start has failed or was abandoned.
	mu        sync.Mutex
	pending   bool
	slow      *time.Timer
	named     bool   // the status file has a path that hangs
	unlock    func() // see lockPortAndTemp
	hideOwner func() // nil until the keeper takes orders
}

// watchStart is called before the start, and settleStart after it.
func (k *process) watchStart(unlock func()) {
	s, reported := &k.starting, ""
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending, s.unlock = true, unlock
	s.slow = time.AfterFunc(slowStart, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.pending {
			return
		}
		if path := s.trace.Path(); path != reported {
			reported, s.named = path, true
			k.send(Status{Keeper: os.Getpid(), Group: k.spec.ownGroup(), Hangs: path})
		}
		k.takeOrders()
		s.slow.Reset(slowStart)
	})
}

// settleStart holds orders back until resume is called, which needs a program that can get them.
func (k *process) settleStart() (resume func()) {
	s := &k.starting
	s.mu.Lock()
	s.pending = false
	s.slow.Stop()
	return func() {
		k.takeOrders()
		s.mu.Unlock()
	}
}

// takeOrders needs starting.mu.
func (k *process) takeOrders() {
	if k.starting.hideOwner == nil {
		k.starting.hideOwner = k.showOwner()
		go k.obey()
	}
}

// beginFork never returns once the start was abandoned.
func (s *starting) beginFork() (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forking.Store(true)
	return func() { s.forking.Store(false) }
}

func (k *process) isStarting() bool {
	k.starting.mu.Lock()
	defer k.starting.mu.Unlock()
	return k.starting.pending
}

// abandonStart ends this process, unless the program has started. reason is that of a stop.
func (k *process) abandonStart(reason string) {
	s := &k.starting
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pending {
		return
	}
	status := Abandoned(s.trace.Path(), reason)
	status.Keeper = os.Getpid()
	// A child may wait in chdir or execve, or be about to appear.
	for began := time.Now(); s.forking.Load() && k.killEverything() == "" && time.Since(began) < proc.KillTimeout; {
		time.Sleep(time.Millisecond)
	}
	k.killEverything()
	s.unlock()
	s.hideOwner()
	k.send(status)
	_ = k.news.Close() // a thread that outlasts SIGKILL would keep it open
	k.guard.close()
	os.Exit(0)
}
