package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// machineError is an error of a start that any other program would get on this machine, too.
type machineError struct{ error }

// isMachineError reports whether the machine has caused the failure of a start. An errno never
// proves that: a user's path can return any errno, and the user has limits of their own.
func isMachineError(err error) bool {
	return errors.Is(err, errGroup) || errors.As(err, &machineError{})
}

// isShortage reports whether an error says that processes, memory or open files have run out.
func isShortage(err error) bool {
	shortages := []syscall.Errno{syscall.EAGAIN, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}
	var errno syscall.Errno
	return errors.As(err, &errno) && slices.Contains(shortages, errno)
}

// blameShortage finds out which limit has failed a start: that of the machine, the group or the
// user. For that it forks without a change of user, first outside g and then inside. g may be nil.
func blameShortage(err error, g *Group) error {
	switch {
	case !isShortage(err):
		return err
	case !canFork(nil):
		return machineError{err}
	case !errors.Is(err, syscall.EAGAIN):
		return err
	case !canFork(g):
		return fmt.Errorf("%w: the rank, or all ranks of its host together, may have no more processes; end some", err)
	}
	return fmt.Errorf("%w: its user may have no more processes on this machine (ulimit -u); end some", err)
}

// canFork reports whether the keeper can create a process in a group. The test process tries to
// execute "/", so it ends at once.
func canFork(g *Group) bool {
	attributes := &syscall.ProcAttr{Sys: &syscall.SysProcAttr{}}
	fork := func() (int, error) { return syscall.ForkExec("/", []string{"/"}, attributes) }
	_, err := enterGroup(g, attributes.Sys, fork)
	return !isShortage(err)
}

// shutDown is why a program ends when SIGTERM goes to all processes of its machine or service.
const shutDown = "its host was shut down"

// watchShutdown begins to watch for SIGTERM. Call notice after the program's end: it records a
// SIGTERM to the keeper, and calls noticeShutdown. The program may obey its own SIGTERM before Go
// has delivered the keeper's, so notice waits for that delivery with signal.Stop.
func (k *process) watchShutdown() (notice func(code int)) {
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	return func(code int) {
		signal.Stop(terminated)
		k.mu.Lock()
		if len(terminated) > 0 && k.heard[syscall.SIGTERM].IsZero() {
			k.heard[syscall.SIGTERM] = time.Now()
		}
		k.mu.Unlock()
		k.noticeShutdown(code)
	}
}

// noticeShutdown records a shutdown as the reason for the program's end, if the keeper itself has
// received SIGTERM. The program may have ended before the agent's order. code is its shellCode.
func (k *process) noticeShutdown(code int) {
	if k.spec.Dir == "" {
		return // `muster run` gets the signal as well, and stops the whole job
	}
	isExplained := k.noteOwnSIGTERM()
	if !isExplained && code == signalCodeBase+int(syscall.SIGTERM) {
		time.Sleep(broadcastDelay) // the keeper may be among the last that the sender reaches
		k.noteOwnSIGTERM()
	}
}

// noteOwnSIGTERM treats a recent SIGTERM to the keeper as a stop by the host. It reports whether
// the program was asked to end, in this way or another.
func (k *process) noteOwnSIGTERM() (asked bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.heard[syscall.SIGTERM]) >= broadcastWindow {
		return k.asked
	}
	if !k.asked {
		k.asked, k.reason = true, shutDown
	}
	k.stoppedFor = cmp.Or(k.stoppedFor, shutDown)
	if k.reason != "" {
		k.sent = true // setCause reports the reason only if the stop signal was sent
	}
	return true
}

// signalCodeBase plus the number of a signal is a shell's exit code for a death by that signal.
const signalCodeBase = 128

// shellCode returns how a process has ended, as a shell reports it.
func shellCode(ended syscall.WaitStatus) int {
	if ended.Signaled() {
		return signalCodeBase + int(ended.Signal())
	}
	return ended.ExitStatus()
}
