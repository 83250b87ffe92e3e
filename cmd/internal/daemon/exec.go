package daemon

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
)

// ErrEnding is the error of Exec in a process that has been asked to end.
var ErrEnding = errors.New("this process was asked to end")

// askedToEnd keeps the first signal that asks this process to end. Nothing receives from it.
var askedToEnd = make(chan os.Signal, 1)

// NotifyEnd is signal.Notify for signals that ask this process to end. Exec refuses after one.
func NotifyEnd(signals chan<- os.Signal, which ...os.Signal) {
	signal.Notify(askedToEnd, which...)
	signal.Notify(signals, which...)
}

// Exec replaces this process by a binary with the same arguments. It returns only if it fails.
//
// The new program would not learn of a signal that this one has caught, and a service manager
// would wait for it in vain. So Exec refuses after such a signal, and a later one ends the process,
// as it does in the first moments of the new program. A signal can still be lost in the
// microseconds in which another thread has taken it from the kernel's queue, but not yet acted.
func Exec(binary string, env []string) error {
	defer resetSignals(syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)()
	awaitCaughtSignals()
	if len(askedToEnd) > 0 {
		return ErrEnding
	}
	return syscall.Exec(binary, os.Args, env)
}

// awaitCaughtSignals returns when the signals caught so far are in their channels. signal.Stop
// waits for that.
func awaitCaughtSignals() {
	probe := make(chan os.Signal, 1)
	signal.Notify(probe, syscall.SIGCHLD)
	signal.Stop(probe)
}
