package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

type execFlags struct {
	keyboard   *Keyboard // only for `muster shell`
	start      *musterv1.ExecStart
	stdin, tty bool
}

func NewExec(c *base.Globals) *cobra.Command {
	f := &execFlags{start: &musterv1.ExecStart{}}
	cmd := &cobra.Command{
		Use:   "exec JOB[/RANK] [-t] -- PROGRAM ARGS…",
		Short: "Run a command in a rank's environment",
		Long: `Run a command in a rank's environment, with the same user, working directory, environment variables
and limits as the rank. If you omit RANK, rank 0 is used. With -t and no command, run that user's
shell.

The command is stopped when 'muster exec' or the rank exits. It survives a leader failover, an agent
reload, and a network outage of up to a minute. The job's history records the program's name, but
not its arguments.

The exit code is the command's exit code, or 128 plus the signal number if a signal killed it. With
--all, the exit code comes from the lowest rank on which the command failed. It is 93 if the rank,
its host or the connection to the cluster was lost. Errors from Muster itself start with "muster:".

By default, --timeout applies only to starting the command. If you specify it explicitly, it limits
the whole command.

` + lookup.TargetHelp,
		Example: `  muster exec train/3 -- nvidia-smi
  muster exec train/1 -- printenv RANK LR
  muster exec train -t
  muster exec train --all -- df -h .
  muster exec train/1 -- cat core > core`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.parse(cmd, args); err != nil {
				return err
			}
			return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
				running, err := f.begin(requestCtx, cluster)
				if err != nil {
					return err
				}
				defer running.Close()
				return f.attach(ctx, cmd, running)
			})
		},
	}
	flagdef.Bool(cmd, &f.tty, "tty,t", false, "allocate a terminal for the command, and resize it along with your terminal")
	flagdef.Bool(cmd, &f.stdin, "stdin,i", true, "forward stdin to the command; use --stdin=false to disable this")
	flagdef.Bool(cmd, &f.start.All, "all", false,
		"run the command, without stdin, on every rank that has not completed, and prefix each output line with its rank")
	flagdef.Uint32(cmd, &f.start.Parallel, "parallel", 32, "maximum number of commands to run concurrently with --all")
	return cmd
}

// parse checks the flags and arguments, and fills in f.start.
func (f *execFlags) parse(cmd *cobra.Command, args []string) error {
	req := f.start
	dash := cmd.ArgsLenAtDash()
	hasOnlyTarget := dash < 0 && len(args) <= 1
	if dash != 1 && !hasOnlyTarget {
		return parse.Usagef("give one job or JOB/RANK, and the program after --, such as: muster exec train/3 -- nvidia-smi")
	}
	asksForStdin := f.stdin && cmd.Flags().Changed("stdin")
	world, rank, err := lookup.ParseTarget(args[0])
	switch {
	case err != nil:
		return err
	case req.All && rank != nil:
		return parse.Usagef("--all selects all ranks; specify only the job %s", world)
	case req.All && (f.tty || asksForStdin):
		return parse.Usagef("--all does not forward stdin; omit --tty and --stdin, or specify one rank")
	case len(args) == 1 && !f.tty:
		return parse.Usagef("give a program after --, or -t for a shell")
	case len(args) > 1 && args[1] == "":
		return parse.Usagef("the name of the program is empty")
	case req.Parallel == 0 || req.Parallel > client.MaxExecParallel:
		return parse.Usagef("--parallel %d: give 1 to %d", req.Parallel, client.MaxExecParallel)
	}
	base.WarnUnused(cmd, "parallel", !req.All, "without --all, only one command runs")
	req.World = world
	if rank != nil {
		req.Rank = *rank
	}
	for _, arg := range args[1:] {
		req.Command = append(req.Command, []byte(arg))
	}
	if f.tty {
		req.Terminal = &musterv1.ExecTerminal{
			Term: strings.ToValidUTF8(os.Getenv("TERM"), ""), Size: terminal.Size(cmd.OutOrStdout(), cmd.InOrStdin()),
		}
	}
	return nil
}

// begin starts the command in the world that f.start names. If that name belongs to a job, begin
// uses the job's only world.
func (f *execFlags) begin(ctx context.Context, cluster *client.Cluster) (_ *client.Exec, err error) {
	req := f.start
	req.World, err = lookup.CurrentName(ctx, cluster, req.World)
	if err != nil {
		return nil, err
	}
	running, err := cluster.Exec(ctx, req)
	found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: req.World})
	if found == nil {
		// If a task has no world, report why. If it has just got its world, try again.
		err = lookup.OrAbsent(ctx, cluster, err, req.World, 0, func() (err error) {
			running, err = cluster.Exec(ctx, req)
			return err
		})
		return running, err
	}
	req.World, err = lookup.OnlyWorld(found.Jobs[0])
	if err != nil {
		return nil, err
	}
	return cluster.Exec(ctx, req)
}

// AttachTerminal connects this process's terminal to a remote command that was started with a
// terminal, and to which keys is directed. It returns nil if the command succeeds.
func AttachTerminal(ctx context.Context, cmd *cobra.Command, start *musterv1.ExecStart, running *client.Exec, keys *Keyboard) error {
	return (&execFlags{start: start, stdin: true, tty: true, keyboard: keys}).attach(ctx, cmd, running)
}

// attach connects standard input, output and error to a running command. It returns nil if the
// command succeeds.
func (f *execFlags) attach(ctx context.Context, cmd *cobra.Command, running *client.Exec) error {
	in, out, errs := cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	fatal := make(chan os.Signal, 1)
	if f.tty {
		// These signals must not end the process before it has restored its terminal.
		daemon.Notify(fatal, syscall.SIGHUP, syscall.SIGQUIT)
		daemon.SurviveBrokenPipes() // a write to a dead leader raises SIGPIPE, too
		defer signal.Stop(fatal)
		if f.stdin {
			restoreTerminal := terminal.MakeRaw(in)
			defer restoreTerminal()
		}
		stopResizing := terminal.FollowSize(f.start.Terminal.Size, running.Resize, out, in)
		defer stopResizing()
	}
	if f.keyboard != nil {
		f.keyboard.read(in)
	} else if !f.start.All {
		go f.sendInput(running, in) // A read cannot be canceled, so this may last until the process exits.
	}
	if !f.tty && !terminal.IsTerminal(out) && terminal.IsTerminal(errs) { // Warn only a person, not a script.
		out = watchWrites(out, func() {
			fmt.Fprintln(errs, "muster: the output has not been read for a minute, so the command is blocked; "+
				"continue reading, or close the program that reads it")
		})
	}
	done := make(chan error, 1)
	go func() { // Print in a goroutine, so that a blocked write does not delay a signal.
		switch {
		case f.start.All:
			done <- printAllRanks(ctx, running, out, errs)
		case f.tty:
			done <- printOneRank(ctx, running, f.start.World, out, errs)
		default:
			// Guarded removes control sequences that could misuse the user's terminal.
			done <- printOneRank(ctx, running, f.start.World, terminal.Guarded(out, out), terminal.Guarded(errs, errs))
		}
	}()
	select {
	case err := <-done:
		return err
	case s := <-fatal:
		return base.SilentExit(daemon.SignalExit + int(s.(syscall.Signal)))
	case <-ctx.Done():
		return fmt.Errorf("exec: %w", ctx.Err())
	}
}

func (f *execFlags) sendInput(running *client.Exec, in io.Reader) {
	if f.stdin {
		signal.Ignore(syscall.SIGTTIN) // in the background the read then fails, and does not stop the process
		_, _ = io.Copy(running, in)
	}
	if f.stdin || !f.tty { // On a terminal this sends Ctrl-D, which top would take for a keystroke.
		_ = running.CloseInput()
	}
}

// A Keyboard passes input on to the latest of several commands. A read cannot be canceled, so a
// reader for each would lose a keystroke. The zero value is ready.
type Keyboard struct {
	to     atomic.Pointer[client.Exec]
	reader sync.Once
}

// Direct sends further input to a command. Call it before the user can see that the command runs,
// or the first keystrokes would go to its predecessor.
func (k *Keyboard) Direct(running *client.Exec) { k.to.Store(running) }

// read starts the one reader of the input.
func (k *Keyboard) read(in io.Reader) {
	k.reader.Do(func() {
		signal.Ignore(syscall.SIGTTIN) // as in sendInput
		go func() {
			_, _ = io.Copy(k, in)
			_ = k.to.Load().CloseInput()
		}()
	})
}

// Write drops what is typed between two commands.
func (k *Keyboard) Write(p []byte) (int, error) {
	_, _ = k.to.Load().Write(p)
	return len(p), nil
}

// An AbortedError is the end of a command that was refused, or has lost its rank or its host.
type AbortedError struct {
	error
	HadOutput bool
}

// printOneRank prints the output of a command until it exits, and returns nil if it succeeded.
func printOneRank(ctx context.Context, running *client.Exec, world string, out, errs io.Writer) error {
	for hadOutput := false; ; hadOutput = true {
		rank, frame, err := running.Next(ctx)
		switch exit := frame.GetExit(); {
		case err != nil:
			return lostExecError(ctx, err)
		case exit.GetFailure() != "":
			err = fmt.Errorf("exec: rank %d of job %s: %s", rank, world, render.OneLine(exit.GetFailure()))
			if exit.Aborted {
				err = AbortedError{err, hadOutput}
			}
			return base.WithCode(execCode(exit), err)
		case exit != nil && execCode(exit) != base.ExitDone:
			return base.SilentExit(execCode(exit))
		case exit != nil:
			return nil
		case frame.GetStderr() != nil:
			_, err = errs.Write(frame.GetStderr())
		default:
			_, err = out.Write(frame.GetStdout())
		}
		if errors.Is(err, syscall.EPIPE) {
			return base.SilentExit(daemon.SignalExit + int(syscall.SIGPIPE))
		}
		if err != nil {
			return fmt.Errorf("exec: the output is incomplete: %w", err)
		}
	}
}

// lostExecError returns the error for an exec that was lost after its start. Unless ctx has ended,
// the error has an exit code that few programs use, so that scripts can recognize the loss.
func lostExecError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("exec: %w", ctx.Err())
	}
	return base.WithCode(base.ExitHostFault, err)
}

// execCode returns the exit code for a command, as a shell does.
func execCode(exit *musterv1.ExecExit) int {
	switch {
	case exit.GetAborted():
		return base.ExitHostFault
	case exit.GetSignal() != 0:
		return daemon.SignalExit + int(exit.GetSignal())
	}
	return int(exit.GetCode())
}
