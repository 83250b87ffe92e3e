package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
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
	start      *musterv1.ExecStart
	stdin, tty bool
}

func NewExec(c *base.Globals) *cobra.Command {
	f := &execFlags{start: &musterv1.ExecStart{}}
	cmd := &cobra.Command{
		Use:   "exec JOB[/RANK] [-t] -- PROGRAM ARGS…",
		Short: "Run a command beside a rank",
		Long: `Run a command beside a rank, with its user, directory, environment and limits. JOB alone means rank 0.
With -t and no command, run the shell of that user. The command ends with this one and with its rank.
It outlasts a change of the leader, a reload of the agent and a minute without a network.
The history of the job records the program, but not its arguments.

The exit code is that of the command, or 128 plus the signal that ended it. With --all, it is that
of the lowest rank whose command failed. It is 93 if the command lost its rank, its host or the cluster.
Muster's own errors begin with "muster:". --timeout limits the start and, if given, the whole command.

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
			return c.Wait(cmd, func(ctx, first context.Context, cluster *client.Cluster) error {
				running, err := f.begin(first, cluster)
				if err != nil {
					return err
				}
				defer running.Close()
				return f.attach(ctx, cmd, running)
			})
		},
	}
	flagdef.Bool(cmd, &f.tty, "tty,t", false, "give the command a terminal, which follows the size of this one")
	flagdef.Bool(cmd, &f.stdin, "stdin,i", true, "pass the standard input on; with --stdin=false the command gets none")
	flagdef.Bool(cmd, &f.start.All, "all", false,
		"run it beside each rank that has not completed, without input, and print the rank before each line")
	flagdef.Uint32(cmd, &f.start.Parallel, "parallel", 32, "with --all, number of commands at a time")
	return cmd
}

// parse completes the request.
func (f *execFlags) parse(cmd *cobra.Command, args []string) error {
	q := f.start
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
	case q.All && rank != nil:
		return parse.Usagef("--all is for all ranks: give only the job %s", world)
	case q.All && (f.tty || asksForStdin):
		return parse.Usagef("--all gives the commands no input: omit --tty and --stdin, or name one rank")
	case len(args) == 1 && !f.tty:
		return parse.Usagef("give a program after --, or -t for a shell")
	case len(args) > 1 && args[1] == "":
		return parse.Usagef("the name of the program is empty")
	case q.Parallel == 0 || q.Parallel > client.MaxExecParallel:
		return parse.Usagef("--parallel %d: give 1 to %d", q.Parallel, client.MaxExecParallel)
	}
	base.WarnUnused(cmd, "parallel", !q.All, "without --all there is one command")
	q.World = world
	if rank != nil {
		q.Rank = *rank
	}
	for _, arg := range args[1:] {
		q.Command = append(q.Command, []byte(arg))
	}
	if f.tty {
		q.Terminal = &musterv1.ExecTerminal{
			Term: strings.ToValidUTF8(os.Getenv("TERM"), ""), Size: terminal.Size(cmd.OutOrStdout(), cmd.InOrStdin()),
		}
	}
	return nil
}

// begin starts the command in the world that the request names, or in the only one of that job.
func (f *execFlags) begin(ctx context.Context, cluster *client.Cluster) (_ *client.Exec, err error) {
	q := f.start
	q.World, err = lookup.CurrentName(ctx, cluster, q.World)
	if err != nil {
		return nil, err
	}
	running, err := cluster.Exec(ctx, q)
	found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: q.World})
	if found == nil {
		err = lookup.OrAbsent(ctx, cluster, err, q.World, 0, func() (err error) {
			running, err = cluster.Exec(ctx, q)
			return err
		})
		return running, err
	}
	q.World, err = lookup.OnlyWorld(found.Jobs[0])
	if err != nil {
		return nil, err
	}
	return cluster.Exec(ctx, q)
}

// AttachTerminal connects the terminal of this process to a command that has one, and returns how
// that has ended.
func AttachTerminal(ctx context.Context, cmd *cobra.Command, start *musterv1.ExecStart, running *client.Exec) error {
	return (&execFlags{start: start, stdin: true, tty: true}).attach(ctx, cmd, running)
}

// attach connects the standard files of this process to a running exec, and returns how that has
// ended.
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
	if !f.start.All {
		go f.sendInput(running, in) // a read cannot be canceled, so it ends with the process
	}
	if !f.tty && !terminal.IsTerminal(out) && terminal.IsTerminal(errs) { // a script gets only the command's own errors
		out = watchWrites(out, func() {
			fmt.Fprintln(errs, "muster: the output has not been read for a minute, which holds the command up: read on, or end its reader")
		})
	}
	done := make(chan error, 1)
	go func() { // so that a reader that has paused does not delay a signal
		switch {
		case f.start.All:
			done <- printAllRanks(ctx, running, out, errs)
		case f.tty:
			done <- printOneRank(ctx, running, f.start.World, out, errs)
		default:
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
	if f.stdin || !f.tty { // a program such as top would take Ctrl-D for a key
		_ = running.CloseInput()
	}
}

// printOneRank prints the output of a command, and returns its exit.
func printOneRank(ctx context.Context, running *client.Exec, world string, out, errs io.Writer) error {
	for {
		rank, frame, err := running.Next(ctx)
		switch exit := frame.GetExit(); {
		case err != nil:
			return cutOff(ctx, err)
		case exit.GetFailure() != "":
			return base.WithCode(execCode(exit), fmt.Errorf("exec: rank %d of job %s: %s", rank, world, render.OneLine(exit.GetFailure())))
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

// cutOff returns the error for an exec that was lost after its start. Unless ctx has ended, it has
// an exit code that few programs use.
func cutOff(ctx context.Context, err error) error {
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
