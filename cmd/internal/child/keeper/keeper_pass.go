package keeper

import (
	"errors"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// The keeper sends the stop signal on three occasions: a stop, an order to pass that signal on, and
// the end of the program. A second signal may end a process that is saving its work. But a program
// that took the first signal as a request for a checkpoint must still be stopped. The keeper
// decides by the order of events, which stays the same even if the keeper stalls:
//
//   - A stop sends the signal once, and cancels pending orders to pass that signal on.
//   - A stop repeats a passed signal only if the program has received it and still runs.
//   - After a stop, a warning is obsolete. A user's signal is a new request, and is passed on.
//   - After the end of the program only endRest sends it, to the processes that have not had it.
//   - A passed signal counts until the keeper finds the program running a whole grace period later.
//
// Time matters only for outsiders such as systemd, which signal all processes. The keeper assumes
// that a signal which it has just received has reached the program too: see broadcastWindow.

// passedSignal is a stop signal that an order has sent while the program ran.
type passedSignal struct {
	reached  reach
	outlived bool // the program still ran a grace period later, so it has gone on with its work
}

// acceptSignal notes the state in which an order to pass a signal on has arrived. Its result passes
// the signal on, unless an outsider or a stop has made that unnecessary.
func (k *process) acceptSignal(o order) (pass func()) {
	arrived := time.Now()
	k.mu.Lock()
	followsStop := k.sent
	k.mu.Unlock()
	return func() {
		k.unlessOver(func() {
			isStopSignal := o.Signal == k.spec.StopSignal
			isNewRequest := followsStop && !o.Warning
			if isStopSignal && k.asked && !isNewRequest {
				return
			}
			if k.takeUnmatched(arrived.Add(-echoWindow), o.Signal) {
				return // an outsider has just sent it to the keeper, and so to the program
			}
			if isStopSignal {
				k.passStopSignal()
			} else {
				k.signal(o.Signal)
			}
		})
	}
}

// passStopSignal sends the stop signal without a stop, and records that. The caller holds k.mu.
func (k *process) passStopSignal() {
	if k.hasEnded() {
		return
	}
	passed := &passedSignal{reached: k.signal(k.spec.StopSignal)}
	k.passed = passed
	time.AfterFunc(max(k.spec.Grace, leftoverGrace), func() {
		k.unlessOver(func() { passed.outlived = !k.hasEnded() })
	})
}

// reachedByPassed returns which processes need no signal from a stop, because they have had a
// passed stop signal. The caller holds k.mu.
func (k *process) reachedByPassed() reach {
	if k.passed == nil || k.passed.outlived {
		return reachedNone
	}
	if k.hasEnded() || proc.IsPending(k.status.Program, k.spec.StopSignal) {
		return k.passed.reached
	}
	return reachedNone
}

// hasEnded reports whether the program has ended, even if the keeper has yet to notice that. The
// caller holds k.mu.
func (k *process) hasEnded() bool {
	if k.exited {
		return true
	}
	if e, ok := proc.ReadEntry(strconv.Itoa(k.status.Program)); ok {
		return e.Zombie
	}
	return errors.Is(unix.Kill(k.status.Program, 0), syscall.ESRCH)
}
