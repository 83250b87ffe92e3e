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

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	"muster/transport/tlsconf"
)

// Main executes the command line of this process and returns the exit code. A build that is not
// empty replaces the version that the binary reports.
func Main(build string) int {
	info, _ := debug.ReadBuildInfo()
	version = cmp.Or(build, buildName(release, info))
	// As PID 1 of a container, this process runs the command in a child and reaps orphans.
	if code, isInit := daemon.AsFirstProcess(); isInit {
		return code
	}
	expandDirectoryVariables()
	ctx, stop := daemon.UntilSignal()
	defer stop()
	return run(ctx, commandLine(os.Args), os.Stdin, os.Stdout, os.Stderr)
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, in io.Reader, out, errs io.Writer) int {
	c := &base.Globals{Args: args, Version: version}
	root := newRoot(c)
	setHelp(root, args)
	acceptTaskRanges(root, args)
	endListingOnSignal(root, args)
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errs)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return base.ExitDone
	}
	if code, silent := errors.AsType[base.SilentExit](err); silent {
		return int(code)
	}
	if !c.Parsed {
		err = cmp.Or[error](missingSlurmCommand(cmd), &parse.UsageError{Err: err})
	}
	if s := daemon.SignalOf(ctx); s != 0 && errors.Is(err, context.Canceled) {
		err = base.WithCode(daemon.SignalExit+int(s), errors.New("interrupted by "+unix.SignalName(s)))
	}
	printError(ctx, errs, err)
	code := base.ExitCode(err)
	if coded := new(base.CodedError); errors.As(err, &coded) {
		return code // The code often comes from a user's program, so the hints below would mislead.
	}
	if code == base.ExitNoAnswer || errors.Is(err, tlsconf.ErrNoTLS) {
		warnOfVariables(cmd) // A malformed MUSTER_SERVERS or MUSTER_INSECURE may be the cause.
	}
	switch code {
	case base.ExitUsage:
		hints := commandHint(cmd) + booleanHint(cmd, args) + slurmFlagHint(cmd, err)
		fmt.Fprintf(errs, "%sSee '%s --help'.\n", hints, cmd.CommandPath())
	case base.ExitNoAnswer:
		fmt.Fprintln(errs, c.NoAnswerHint())
		hasServersFromVariable := c.Servers != "" && !cmd.Flags().Changed("servers")
		if cmd.CommandPath() == "muster run" && hasServersFromVariable {
			fmt.Fprintln(errs, "To run the job without that cluster, unset MUSTER_SERVERS.")
		}
	}
	return code
}

// printError prints the error of a command. The write can block, as on a full pipe, so after a
// signal printError waits for at most terminal.Patience.
func printError(ctx context.Context, errs io.Writer, err error) {
	printed := make(chan struct{})
	go func() {
		defer close(printed)
		fmt.Fprintf(errs, "muster: %s\n", render.ErrorText(err))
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
