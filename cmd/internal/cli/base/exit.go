package base

import (
	"context"
	"errors"
	"fmt"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/launch"
	"muster/cmd/internal/parse"
	"muster/transport/client"
)

// Exit codes.
const (
	ExitDone     = 0
	ExitFailed   = 1
	ExitUsage    = 2
	ExitNoAnswer = 3
	ExitTimeout  = 4
	// ExitDiskHangs: the disk of a server did not respond for storage.HangLimit.
	ExitDiskHangs = 5
	// ExitHostFault means that a machine was at fault and not the program, so scripts can run the job
	// again.
	ExitHostFault = 93
	// ExitTimeLimit means that a job has reached its time limit. timeout(1) has the same code.
	ExitTimeLimit = 124
)

// CodedError sets the exit code, for example to that of a rank.
type CodedError struct {
	code int
	err  error
}

// WithCode returns an error that ends the command with an exit code, and without hints.
func WithCode(code int, err error) error { return &CodedError{code, err} }

func (e *CodedError) Error() string { return e.err.Error() }

func (e *CodedError) Unwrap() error { return e.err }

// SilentExit is an error that sets the exit code and prints no message. It passes on the exit code
// of a user's program, which has printed its own error.
type SilentExit int

func (e SilentExit) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// TimeoutError is a context.DeadlineExceeded with its own text.
type TimeoutError string

func (e TimeoutError) Error() string { return string(e) }

func (TimeoutError) Unwrap() error { return context.DeadlineExceeded }

// WithJobCode adds the exit code that tells a script how a job has ended.
func WithJobCode(err error) error {
	if interrupted, ok := errors.AsType[*launch.InterruptedError](err); ok {
		return WithCode(daemon.SignalExit+int(interrupted.Signal), err)
	}
	if failed, ok := errors.AsType[*launch.RankError](err); ok {
		return WithCode(failed.Code(), err)
	}
	if _, ok := errors.AsType[*launch.HostError](err); ok {
		return WithCode(ExitHostFault, err)
	}
	if _, ok := errors.AsType[*launch.TimeLimitError](err); ok {
		return WithCode(ExitTimeLimit, err)
	}
	if _, ok := errors.AsType[*launch.HeadsLostError](err); ok {
		return WithCode(ExitNoAnswer, err)
	}
	return err
}

// ExitCode returns the exit code of a command that has returned err.
func ExitCode(err error) int {
	var usage *parse.UsageError
	var coded *CodedError
	switch {
	case err == nil:
		return ExitDone
	case errors.As(err, &coded):
		return coded.code
	case errors.As(err, &usage):
		return ExitUsage
	case errors.Is(err, client.ErrNoAnswer):
		return ExitNoAnswer
	case errors.Is(err, context.DeadlineExceeded):
		return ExitTimeout
	}
	return ExitFailed
}
