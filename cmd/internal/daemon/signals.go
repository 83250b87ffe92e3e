package daemon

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

// SignalExit is added to the number of a signal that ended a program, as shells do.
const SignalExit = 128

// Signaled is the cause of a context that a signal ended.
type Signaled struct{ Signal syscall.Signal }

func (s *Signaled) Error() string { return fmt.Sprintf("ended by %s", unix.SignalName(s.Signal)) }

// UntilSignal returns a context that ends with the first SIGINT or SIGTERM. Later ones have no
// effect: Slurm and systemd repeat them.
func UntilSignal() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.Background())
	signals := make(chan os.Signal, 1)
	NotifyEnd(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		first := <-signals
		cancel(&Signaled{first.(syscall.Signal)})
	}()
	return ctx, func() { cancel(nil) }
}

// SignalOf returns the signal that ended ctx, or 0.
func SignalOf(ctx context.Context) syscall.Signal {
	var s *Signaled
	if errors.As(context.Cause(ctx), &s) {
		return s.Signal
	}
	return 0
}

// Terminated returns a channel that is closed if SIGTERM ends ctx. A command that installs its own
// signal handler uses the channel to learn of a SIGTERM that arrived before the handler.
func Terminated(ctx context.Context) <-chan struct{} {
	terminated := make(chan struct{})
	context.AfterFunc(ctx, func() {
		if SignalOf(ctx) == syscall.SIGTERM {
			close(terminated)
		}
	})
	return terminated
}

// sameRequest is the time within which two signals are one request. timeout(1) signals its
// child, and then the whole group.
const sameRequest = 50 * time.Millisecond

// SecondInterrupt returns a channel that is closed when the user has pressed Ctrl-C twice.
func SecondInterrupt() <-chan struct{} {
	second := make(chan struct{})
	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt)
	go func() {
		<-interrupts
		first := time.Now()
		for range interrupts {
			if time.Since(first) > sameRequest {
				close(second)
				return
			}
		}
	}()
	return second
}

// ComesWithStop reports whether ctx ends within sameRequest. Call it after a SIGHUP: to stop a
// service, systemd can send SIGTERM and SIGHUP together, and they arrive in any order.
func ComesWithStop(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	case <-time.After(sameRequest):
		return false
	}
}

// SurviveBrokenPipes keeps this process alive when the reader of its output or log has gone. It
// does not ignore the signal, since programs would inherit that.
func SurviveBrokenPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }

// Notify is signal.Notify, but skips the signals that this process ignores, as under nohup.
func Notify(signals chan<- os.Signal, which ...os.Signal) {
	for _, s := range which {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
}
