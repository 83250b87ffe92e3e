package daemon

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// AsFirstProcess acts as init if this is process 1 of a container: it runs the program again as a
// child, forwards signals, reaps orphans, and returns the child's exit code. In any other process
// it does nothing, and first is false.
func AsFirstProcess() (code int, first bool) {
	if os.Getpid() != 1 {
		return 0, false
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals)
	attributes := &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}}
	if terminal, err := os.OpenFile("/dev/tty", os.O_RDWR, 0); err == nil {
		defer terminal.Close()
		// The terminal sends Ctrl-C to the whole foreground group. The child gets its own group, or it
		// would receive the signal twice: from the terminal and from this process.
		foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
		if err == nil && foreground == unix.Getpgrp() {
			attributes.Sys = &syscall.SysProcAttr{Foreground: true, Ctty: int(terminal.Fd())}
		}
	}
	child, err := os.StartProcess("/proc/self/exe", os.Args, attributes)
	if err != nil {
		fmt.Fprintf(os.Stderr, "muster: cannot start as a child of process 1: %v\n", err)
		return 1, true
	}
	go forwardSignals(signals, child)
	return reapUntilExit(child), true
}

// forwardSignals passes on all signals but SIGCHLD, and SIGURG, which the runtime uses.
func forwardSignals(signals <-chan os.Signal, child *os.Process) {
	for s := range signals {
		if s != syscall.SIGCHLD && s != syscall.SIGURG {
			_ = child.Signal(s)
		}
	}
}

// reapUntilExit reaps processes until child has ended, and returns its exit code. It returns 1 if
// it cannot wait.
func reapUntilExit(child *os.Process) int {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return 1
		case pid == child.Pid && status.Signaled():
			return SignalExit + int(status.Signal())
		case pid == child.Pid && status.Exited():
			return status.ExitStatus()
		}
	}
}
