package proc

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// KillTimeout bounds the wait for processes that were killed: some hang in the kernel, others
// belong to another user.
const KillTimeout = 10 * time.Second

// Kill kills the process, unless another process has reused its id.
func (e Entry) Kill() error { return e.Signal(os.Kill) }

// Signal is Kill with another signal.
func (e Entry) Signal(s os.Signal) error {
	p, err := os.FindProcess(e.PID) // holds a pidfd where the kernel has them
	if err != nil {
		return err
	}
	defer func() { _ = p.Release() }()
	if current, ok := ReadEntry(strconv.Itoa(e.PID)); !ok || current.Born != e.Born {
		return os.ErrProcessDone
	}
	return p.Signal(s)
}

// KillEach calls kill for some processes, and describes them. The text must keep its form, since
// keeper.Status.LeftProcesses parses it.
func KillEach(all []Entry, kill func(Entry) error) string {
	const maxNamed = 16 // a fork bomb has thousands
	var left []string
	for i, e := range all {
		err := kill(e)
		if i >= maxNamed {
			continue
		}
		if err != nil {
			left = append(left, fmt.Sprintf("process %d: %v", e.PID, err))
		} else {
			left = append(left, fmt.Sprintf("process %d: was killed and has not ended", e.PID))
		}
	}
	if len(all) > maxNamed {
		left = append(left, fmt.Sprintf("and %d more", len(all)-maxNamed))
	}
	return strings.Join(left, ", ")
}

// KillDescendants kills every process below this one, and names those that still run.
func KillDescendants() string {
	return KillEach(OwnDescendants(), func(e Entry) error { return unix.Kill(e.PID, unix.SIGKILL) })
}

// IsKilled reports whether a process was sent SIGKILL. The signal stays pending until it is reaped.
func IsKilled(pid int) bool { return IsPending(pid, unix.SIGKILL) }

// IsPending reports whether a process has yet to receive a signal that was sent to it. A fatal one
// stays pending while the process dies.
func IsPending(pid int, s unix.Signal) bool { return hasSignal(StatusOf(pid).Field("ShdPnd"), s) }

// Catches reports whether a process has a handler for a signal.
func Catches(pid int, s unix.Signal) bool { return hasSignal(StatusOf(pid).Field("SigCgt"), s) }

// hasSignal reports whether a signal is in a mask of /proc/PID/status.
func hasSignal(mask string, s unix.Signal) bool {
	bits, _ := strconv.ParseUint(mask, 16, 64)
	return bits&(1<<(s-1)) != 0
}

// Survivors returns the processes among pids that were killed or are exiting, but have not ended.
func Survivors(pids []int) []int {
	return slices.DeleteFunc(slices.Clone(pids), func(pid int) bool {
		e, ok := ReadEntry(strconv.Itoa(pid))
		return !ok || e.Zombie || !isDying(e)
	})
}

// isDying reports whether a process has SIGKILL pending, or is exiting. The kernel drops a SIGKILL
// for a process that an earlier signal or an exit has doomed.
func isDying(e Entry) bool {
	status := StatusOf(e.PID)
	shared, _ := strconv.ParseUint(status.Field("ShdPnd"), 16, 64) // signals pending for the process
	own, _ := strconv.ParseUint(status.Field("SigPnd"), 16, 64)    // signals pending for its main thread
	const killBit = 1 << (unix.SIGKILL - 1)
	if (shared|own)&killBit != 0 {
		return true
	}
	// The main thread of a healthy process may end before the others.
	onlyMainThreadEnded := shared == 0 && strings.HasPrefix(status.Field("State"), "Z")
	return e.Exiting && !onlyMainThreadEnded
}
