package jobs

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// stopFlags are the flags of all commands that stop something.
type stopFlags struct {
	procTimeout time.Duration
	reason      string
	wait        bool
}

func (f *stopFlags) register(cmd *cobra.Command) {
	flagdef.Grace(cmd, &f.procTimeout, "grace", 0, "time for each rank to exit before it is killed (default: the job's grace period)")
	flagdef.Text(cmd, &f.reason, "reason", "", "reason for stopping, which is shown to users")
	flagdef.Bool(cmd, &f.wait, "wait", false, "wait until all ranks have ended; waits indefinitely unless you specify --timeout")
}

func (f *stopFlags) request(worlds []string) (*musterv1.StopRequest, error) {
	if f.procTimeout < 0 {
		return nil, parse.Usagef("--grace %v: specify a duration of 0 or more", f.procTimeout)
	}
	return &musterv1.StopRequest{Worlds: worlds, ProcTimeoutNs: int64(f.procTimeout), Reason: f.reason}, nil
}

func NewStop(c *base.Globals) *cobra.Command {
	f := &stopFlags{}
	all := false
	cmd := &cobra.Command{
		Use:   "stop --all",
		Short: "Stop all worlds and the system",
		Long: `Stop all worlds and the system. No world can be created or joined until you run 'muster start'.

To stop a single job, use 'muster cancel'.`,
		Example: `  muster stop --all --reason "power outage" --wait`,
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if !all || len(args) > 0 {
				return parse.Usagef("'muster stop' stops everything and needs --all; to stop one job, use 'muster cancel JOB'")
			}
			req, err := f.request(nil)
			if err != nil {
				return err
			}
			req.Everything = true
			return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Stop(requestCtx, req)
				if err != nil {
					return err
				}
				return f.finishStopAll(ctx, c.Printer(cmd), cmd.ErrOrStderr(), cluster, answer)
			})
		},
	}
	flagdef.Bool(cmd, &all, "all", false, "confirm that you want to stop everything (required)")
	f.register(cmd)
	return cmd
}

// finishStopAll prints the answer to `muster stop --all`. With --wait, it then waits for the end of
// the stop and prints the outcomes.
func (f *stopFlags) finishStopAll(
	ctx context.Context, p render.Printer, warnings io.Writer, cluster *client.Cluster, answer *musterv1.StopResponse,
) error {
	if answer.GetOperation() == 0 { // there was nothing to stop
		return p.Message(answer, func(t *render.Buffer) { t.Line("The system has stopped.") })
	}
	err := p.Message(answer, func(t *render.Buffer) {
		t.Line("Stopping all worlds (operation %d).", answer.GetOperation())
	})
	if err != nil || !f.wait {
		return err
	}
	if err := waitStops(ctx, p, warnings, cluster, answer); err != nil {
		return err
	}
	if p.JSON {
		return nil
	}
	return p.Line("The system has stopped.")
}

func NewStart(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "start",
		Short: "Start the system again after 'muster stop --all'",
		Long: `Start the system again after 'muster stop --all'. The previous worlds are not restored. To start a
server, use 'muster server'.`,
		Example: "  muster start",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Start, &musterv1.StartRequest{}, func(t *render.Buffer, a *musterv1.StartResponse) {
				t.Line("The system is running (execution %s).", a.GetExecutionId())
			})
		},
	}
}

func newWorldStop(c *base.Globals) *cobra.Command {
	return stopByName(c, "world", (*stopper).stopWorldsOrJobs, &cobra.Command{
		Use:   "stop WORLD…",
		Short: "Stop worlds",
		Long: `Stop worlds. Their procs are asked to exit, and are killed after the grace period (--grace). If you
pass the name of a job, the command stops that job.

By default, the command returns without waiting for the procs to exit. With --wait, the exit code is
4 if a proc did not respond.`,
		Example: `  muster world stop train --reason "new data" --grace 10s --wait
  muster world stop train eval`,
	})
}

// stopByName completes a command that stops what its arguments name.
func stopByName(c *base.Globals, noun string, stop func(*stopper, context.Context) error, cmd *cobra.Command) *cobra.Command {
	f := &stopFlags{}
	f.register(cmd)
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return errors.New("give at least one " + noun)
		}
		return lookup.NamesOrNumbers(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req, err := f.request(args)
		if err != nil {
			return err
		}
		return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
			req.Worlds = slices.Clone(args)
			for i, arg := range args {
				req.Worlds[i], err = lookup.CurrentName(requestCtx, cluster, arg)
				if err != nil {
					return err
				}
			}
			s := &stopper{cmd: cmd, printer: c.Printer(cmd), cluster: cluster, request: req}
			err := stop(s, requestCtx)
			if f.wait {
				err = errors.Join(s.wait(ctx), err)
			}
			return err
		})
	}
	return cmd
}

// waitStops waits for the stop operations of an answer and prints their outcomes. It fails if an
// operation has reached its deadline before its procs have ended.
func waitStops(ctx context.Context, p render.Printer, warnings io.Writer, cluster *client.Cluster, answer *musterv1.StopResponse) error {
	var unconfirmed error
	operations := []uint64{answer.GetOperation()}
	for _, world := range answer.GetWorlds() {
		operations = append(operations, world.GetOperation())
	}
	slices.Sort(operations)
	for _, operation := range slices.Compact(operations) {
		if operation == 0 { // there was nothing to stop
			continue
		}
		stop, err := cluster.WaitStop(ctx, operation)
		if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
			continue // it ended, and its worlds have been deleted since
		}
		if stop != nil {
			err = errors.Join(p.Message(stop, func(t *render.Buffer) { render.OutcomeTable(t, stop) }), err)
		}
		if err != nil {
			return err
		}
		unconfirmed = errors.Join(unconfirmed, base.CheckConfirmed(stop, warnings))
	}
	return unconfirmed
}
