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

// orInterpreter is appended to the reported path during execve, which also opens the interpreter.
const orInterpreter = " (or its interpreter)"

// starting is the state of a start that may hang.
type starting struct {
	trace   userpath.Trace
	forking atomic.Bool

	// mu is never unlocked once the start has failed or was abandoned.
	mu           sync.Mutex
	pending      bool        // between watchStart and settleStart
	slow         *time.Timer // fires after each slowStart
	reportedHang bool        // the status file has a path that hangs
	unlock       func()      // releases the locks on the port and the directories
	hideOwner    func()      // withdraws the claim; nil until the keeper takes orders
}

// watchStart must be called before the start. If the start is slow, a timer reports the path for
// which it waits, and begins to take orders.
func (k *process) watchStart(unlock func()) {
	s := &k.starting
	reported := ""
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = true
	s.unlock = unlock
	s.slow = time.AfterFunc(slowStart, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.pending {
			return
		}
		if path := s.trace.Path(); path != reported {
			reported = path
			s.reportedHang = true
			k.send(Status{Keeper: os.Getpid(), Group: k.spec.ownGroup(), Hangs: path})
		}
		k.takeOrders()
		s.slow.Reset(slowStart)
	})
}

// settleStart stops the timer of watchStart once the start has returned. It blocks orders until
// resume is called. Call resume only if the program runs.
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

// takeOrders begins to obey the agent and Found.Dismiss, once. The caller holds starting.mu.
func (k *process) takeOrders() {
	if k.starting.hideOwner == nil {
		k.starting.hideOwner = k.showOwner()
		go k.obey()
	}
}

// beginFork notes a fork until end is called. It never returns once the start was abandoned.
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

// abandonStart obeys a stop during a pending start: it kills any child, reports the end with the
// stop's reason, and exits the keeper. It does nothing if the program has started.
func (k *process) abandonStart(reason string) {
	s := &k.starting
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pending {
		return
	}
	status := Abandoned(s.trace.Path(), reason)
	status.Keeper = os.Getpid()
	// A child may wait in chdir or execve, or be about to appear. So during a fork, retry until a
	// kill has found a process.
	began := time.Now()
	for s.forking.Load() {
		foundChild := k.killEverything() != ""
		if foundChild || time.Since(began) >= proc.KillTimeout {
			break
		}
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
