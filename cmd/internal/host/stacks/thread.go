package stacks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/sys/proc"
)

var (
	procReader = proc.Reader{Patience: 500 * time.Millisecond}
	errHangs   = errors.New("the process hangs in the kernel; check the file systems that it uses")
)

// thread is a thread of a program, with its state as in /proc/PID/status.
type thread struct {
	pid, tid int
	state    byte
}

func (t thread) isStopped() bool      { return t.state == 'T' || t.state == 't' }
func (t thread) waitsForDevice() bool { return t.state == 'D' }
func (t thread) hasEnded() bool       { return t.state == 'Z' || t.state == 'X' || t.state == 0 }

// stillWaitsForDevice reports whether the thread has waited for a device, and does so on a new read
// of its state.
func (t thread) stillWaitsForDevice() bool {
	return t.waitsForDevice() && readThread(t.pid, t.tid).waitsForDevice()
}

// path returns the path of a file of the thread in /proc. The files of the process itself are empty
// once its main thread has exited.
func (t thread) path(name string) string {
	return fmt.Sprintf("/proc/%d/task/%d/%s", t.pid, t.tid, name)
}

// readWithTimeout calls read on a file of the thread in /proc. It returns errHangs if read blocks.
func readWithTimeout[T any](t thread, name string, read func(path string) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	r, answered := proc.Read(&procReader, t.pid, func() (r result) {
		r.value, r.err = read(t.path(name))
		return r
	})
	if !answered {
		r.err = errHangs
	}
	return r.value, r.err
}

// file returns the content of a file of the thread in /proc; empty if it cannot be read.
func (t thread) file(name string) string {
	text, _ := readWithTimeout(t, name, os.ReadFile)
	return strings.TrimSpace(string(text))
}

// command returns the name of the thread, even if it hangs.
func (t thread) command() string {
	text, _ := os.ReadFile(t.path("comm"))
	return strings.TrimSpace(string(text))
}

func (t thread) isPython() bool { return t.checkPython() == nil }

// checkPython returns nil if the thread's executable is Python, and otherwise the reason.
func (t thread) checkPython() error {
	program, err := readWithTimeout(t, "exe", os.Readlink)
	switch {
	case errors.Is(err, errHangs):
		return err
	case errors.Is(err, fs.ErrPermission):
		return errors.New("the agent has no permission to inspect the process, or to list its files; give the agent CAP_SYS_PTRACE")
	case err != nil:
		return errors.New("the process has ended")
	case !strings.Contains(filepath.Base(program), "python"):
		return errors.New("the program is not Python")
	}
	return nil
}

// pythonStack returns the stacks of the thread's process, or why there are none.
func (t thread) pythonStack(ctx context.Context, s Reader) (string, error) {
	stack, err := t.spiedStack(ctx, s)
	if err != nil && s.Ask != nil {
		if told := s.Ask(ctx, t.pid); told != "" {
			return told, nil
		}
	}
	return stack, err
}

// spiedStack reads the stacks with py-spy. If the main thread has ended, it uses the id of t.
func (t thread) spiedStack(ctx context.Context, s Reader) (string, error) {
	if err := t.checkPython(); err != nil {
		return "", err
	}
	if readThread(t.pid, t.pid).hasEnded() {
		return s.stack(ctx, t.tid) // /proc also knows a process by the ids of its other threads
	}
	return s.stack(ctx, t.pid)
}

// kernelStack returns the stack of the thread in the kernel. If there is none, it returns the
// reason, and the function in which the thread waits if that is known.
func (t thread) kernelStack() (string, error) {
	stack, err := readWithTimeout(t, "stack", os.ReadFile)
	at := strings.TrimPrefix(t.file("wchan"), "0") // wchan is "0" if no function is known
	switch {
	case len(stack) > 0:
		return strings.TrimSpace(string(stack)), nil
	case errors.Is(err, errHangs):
		return at, err
	case errors.Is(err, fs.ErrPermission):
		return at, errors.New("the agent needs CAP_SYS_ADMIN and CAP_SYS_PTRACE for that")
	case readThread(t.pid, t.tid).hasEnded():
		return at, errors.New("the thread has ended")
	case err != nil:
		return at, errors.New("this kernel shows none")
	}
	return at, errors.New("the thread is running")
}

func readThread(pid, tid int) thread {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/status", pid, tid))
	if _, rest, found := strings.Cut(string(status), "\nState:\t"); found && len(rest) > 0 {
		return thread{pid, tid, rest[0]}
	}
	return thread{pid: pid, tid: tid}
}

// threadsOf returns one thread of each process: one that is stopped, else one that waits for a
// device, else the first that has not ended.
func threadsOf(pids []int) []thread {
	var all []thread
	for _, pid := range pids {
		tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		chosen := readThread(pid, pid)
		for _, task := range tasks {
			var tid int
			_, _ = fmt.Sscan(filepath.Base(task), &tid)
			if other := readThread(pid, tid); other.interest() > chosen.interest() {
				chosen = other
			}
		}
		all = append(all, chosen)
	}
	return all
}

// The interest of a thread is greater if it reveals more about why its process hangs.
const (
	interestEnded = iota
	interestOrdinary
	interestWaiting
	interestStopped
)

func (t thread) interest() int {
	switch {
	case t.isStopped():
		return interestStopped
	case t.waitsForDevice():
		return interestWaiting
	case t.hasEnded():
		return interestEnded
	}
	return interestOrdinary
}
