package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/terminal"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// Exit codes.
const (
	exitDone     = 0
	exitFailed   = 1
	exitUsage    = 2
	exitNoAnswer = 3
	exitTimeout  = 4
	// exitDiskHangs: the disk of a server did not respond for storage.HangLimit.
	exitDiskHangs = 5
	// exitHostFault means that a machine was at fault and not the program, so scripts can run the job
	// again.
	exitHostFault = 93
	// exitTimeLimit means that a job has reached its time limit. timeout(1) has the same code.
	exitTimeLimit = 124
)

// Main executes the command line of this process and returns the exit code. A build that is not
// empty replaces the version that the binary reports.
func Main(build string) int {
	info, _ := debug.ReadBuildInfo()
	version = cmp.Or(build, buildName(release, info))
	if code, first := daemon.AsFirstProcess(); first {
		return code
	}
	expandDirectoryVariables()
	ctx, stop := daemon.UntilSignal()
	defer stop()
	return run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, in io.Reader, out, errs io.Writer) int {
	c := &cli{args: args}
	root := newRoot(c)
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errs)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return exitDone
	}
	if code, silent := errors.AsType[silentExit](err); silent {
		return int(code)
	}
	if !c.parsed {
		err = &parse.UsageError{Err: err}
	}
	if s := daemon.SignalOf(ctx); s != 0 && errors.Is(err, context.Canceled) {
		err = &codedError{daemon.SignalExit + int(s), errors.New("interrupted by " + unix.SignalName(s))}
	}
	printError(ctx, errs, err)
	code := exitCode(err)
	if coded := new(codedError); errors.As(err, &coded) {
		return code // often that of a user's program, where our hints would mislead
	}
	if code == exitNoAnswer || errors.Is(err, tlsconf.ErrNoTLS) {
		warnOfVariables(cmd)
	}
	switch code {
	case exitUsage:
		fmt.Fprintf(errs, "%sSee '%s --help'.\n", booleanHint(cmd, args), cmd.CommandPath())
	case exitNoAnswer:
		fmt.Fprintln(errs, "Is a server running there? Start one with 'muster dev', or name others with --servers or MUSTER_SERVERS.")
	}
	return code
}

// printError prints the error of a command. After a signal it does not wait long for a reader that
// has paused.
func printError(ctx context.Context, errs io.Writer, err error) {
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		fmt.Fprintf(errs, "muster: %v\n", err)
	}()
	select {
	case <-printed:
	case <-ctx.Done():
		select {
		case <-printed:
		case <-time.After(terminal.Patience):
		}
	}
}

// codedError sets the exit code, for example to that of a rank.
type codedError struct {
	code int
	err  error
}

func (e *codedError) Error() string { return e.err.Error() }
func (e *codedError) Unwrap() error { return e.err }

// silentExit is the exit code of a user's command, which has printed its own error.
type silentExit int

func (e silentExit) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

func exitCode(err error) int {
	var usage *parse.UsageError
	var coded *codedError
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, &coded):
		return coded.code
	case errors.As(err, &usage):
		return exitUsage
	case errors.Is(err, client.ErrNoAnswer):
		return exitNoAnswer
	case errors.Is(err, context.DeadlineExceeded):
		return exitTimeout
	}
	return exitFailed
}
