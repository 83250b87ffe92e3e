package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// signaled is the cause of a context that a signal ended.
type signaled struct{ signal syscall.Signal }

func (s *signaled) Error() string { return fmt.Sprintf("ended by %s", unix.SignalName(s.signal)) }

// untilSignal returns a context that ends with the first SIGINT or SIGTERM. Later ones have no
// effect: Slurm and systemd repeat them.
func untilSignal() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.Background())
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { cancel(&signaled{(<-signals).(syscall.Signal)}) }()
	return ctx, func() { cancel(nil) }
}

// signalOf returns the signal that ended ctx, or 0.
func signalOf(ctx context.Context) syscall.Signal {
	var s *signaled
	if errors.As(context.Cause(ctx), &s) {
		return s.signal
	}
	return 0
}

// sameRequest is the time within which two signals are one request. timeout(1) signals its
// child, and then the whole group.
const sameRequest = 50 * time.Millisecond

// secondInterrupt returns a channel that is closed when the user has pressed Ctrl-C twice.
func secondInterrupt() <-chan struct{} {
	second := make(chan struct{})
	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt)
	go func() {
		<-interrupts
		for first := time.Now(); ; {
			if <-interrupts; time.Since(first) > sameRequest {
				close(second)
				return
			}
		}
	}()
	return second
}

// comesWithStop reports whether a SIGHUP belongs to a request to end. systemd can send SIGTERM and
// SIGHUP together, and they arrive in any order.
func comesWithStop(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	case <-time.After(sameRequest):
		return false
	}
}

// surviveBrokenPipes keeps this process alive when the reader of its output or log has gone. It
// does not ignore the signal, since programs would inherit that.
func surviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// notify is signal.Notify, but leaves a signal ignored that this process was started with ignored,
// as by nohup.
func notify(signals chan<- os.Signal, which ...os.Signal) {
	for _, s := range which {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
}

// asFirstProcess returns the exit code of this program if it is the first process of a container.
// It runs the program again as a child, passes signals on, and reaps orphans, which nobody else
// would.
func asFirstProcess() (code int, first bool) {
	if os.Getpid() != 1 {
		return 0, false
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals)
	attributes := &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}}
	if terminal, err := os.OpenFile("/dev/tty", os.O_RDWR, 0); err == nil {
		defer terminal.Close()
		// The terminal sends Ctrl-C to a whole group. In one with this process, the child would get it
		// twice.
		if front, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP); err == nil && front == unix.Getpgrp() {
			attributes.Sys = &syscall.SysProcAttr{Foreground: true, Ctty: int(terminal.Fd())}
		}
	}
	child, err := os.StartProcess("/proc/self/exe", os.Args, attributes)
	if err != nil {
		fmt.Fprintf(os.Stderr, "muster: start as the child of process 1: %v\n", err)
		return exitFailed, true
	}
	go func() {
		for s := range signals {
			if s != syscall.SIGCHLD && s != syscall.SIGURG { // the runtime uses SIGURG
				_ = child.Signal(s)
			}
		}
	}()
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return exitFailed, true
		case pid == child.Pid && status.Signaled():
			return signalExit + int(status.Signal()), true
		case pid == child.Pid && status.Exited():
			return status.ExitStatus(), true
		}
	}
}
