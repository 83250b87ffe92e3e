package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// scheduleFlags are the flags of cordon, uncordon and drain.
type scheduleFlags struct {
	verb    string
	request *musterv1.ScheduleHostRequest
	grace   time.Duration
	noWait  bool
}

// NewSchedule returns the command that verb names: cordon, uncordon or drain. All three set the
// scheduling state of a host, which decides whether the host gets work.
func NewSchedule(c *base.Globals, verb string) *cobra.Command {
	req := &musterv1.ScheduleHostRequest{}
	f := &scheduleFlags{verb: verb, request: req}
	cmd := &cobra.Command{
		Use:     verb + " HOST",
		Example: "  muster " + verb + " node-c",
		Args:    base.ExactArgs("one host"),
		RunE:    func(cmd *cobra.Command, args []string) error { return f.run(c, cmd, args[0]) },
	}
	switch verb {
	case "cordon":
		req.State = musterv1.Scheduling_STATE_CORDONED
		cmd.Short = "Give a host no new work"
		cmd.Long = "Give a host no new work. Its ranks go on."
		cmd.Example += ` --reason "new disk"`
	case "uncordon": // The zero req.State lets the host get work.
		cmd.Short = "Give a host work again, after cordon, drain or a failed check"
		cmd.Long = "Give a host work again, after cordon, drain or a failed check. Its failures are forgotten.\n" +
			"A GPU that is out returns only with --gpu."
	case "drain":
		req.State = musterv1.Scheduling_STATE_DRAINING
		cmd.Short = "Move or stop the jobs on a host, and give it no new work"
		cmd.Long = `Give a host no new work, and ask its ranks to end. A job with --restart or --requeue starts again
on other hosts as soon as they have room, and that does not count against --max-restarts. Any other
job is stopped as a whole, also on its other hosts.

The command waits until nothing runs on the host, without a time limit unless --timeout is given.`
		cmd.Example += ` --grace 5m --reason "new disk"`
		flagdef.Duration(cmd, &f.grace, "grace", 0,
			"time for each rank to exit before it is killed (default: the job's)")
		flagdef.Bool(cmd, &f.noWait, "no-wait", false, "return without waiting for the ranks to end")
	}
	if verb != "drain" {
		cmd.Example += "\n  muster " + verb + " node-c --gpu 3"
		flagdef.Names(cmd, &req.Gpus, "gpu", nil, "single GPUs instead of the whole host, by their numbers or names")
	}
	if verb != "uncordon" {
		flagdef.Text(cmd, &req.Reason, "reason", "", "reason to show to people")
	}
	if verb == "drain" {
		addByAndStateDir(c, cmd, req)
	}
	return cmd
}

// run checks the flags and sends the request.
func (f *scheduleFlags) run(c *base.Globals, cmd *cobra.Command, host string) error {
	req := f.request
	if f.grace < 0 {
		return parse.Usagef("--grace %v: give a duration above 0", f.grace)
	}
	if cmd.Flags().Changed("gpu") && len(req.Gpus) == 0 {
		return parse.Usagef("--gpu is empty: name a GPU, or omit the flag for the whole host")
	}
	req.Host = host
	req.ProcTimeoutNs = int64(f.grace)
	return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		answer, err := cluster.ScheduleHost(requestCtx, req)
		if err != nil {
			return err
		}
		if req.ByNs != 0 { // With --by the drain begins later, so there is nothing to wait for.
			return printPlannedDrain(c.Printer(cmd), host, answer)
		}
		return f.finish(ctx, c, cmd, cluster, answer)
	})
}

// finish waits for the end of a drain, unless --no-wait is given. Then it prints the state of the
// host, and the worlds that stop or move.
func (f *scheduleFlags) finish(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster,
	answer *musterv1.ScheduleHostResponse,
) error {
	state := fsm.SchedulingName(answer.GetScheduling().GetState())
	stopVerb, moveVerb := "Stopping", "Moving"
	if f.request.State == musterv1.Scheduling_STATE_DRAINING && !f.noWait {
		if err := waitDrained(ctx, cluster, f.request.Host, answer.GetOperation(), cmd.ErrOrStderr()); err != nil {
			return err
		}
		state = "drained"
		stopVerb, moveVerb = "Stopped", "Moved"
	}
	var stopped, moved []string
	// With --state-dir the command uses the host's credential, which cannot read the worlds.
	if !cmd.Flags().Changed("state-dir") {
		stopped, moved = splitDrained(ctx, cluster, answer.GetWorlds())
	}
	text := f.hostSentence(state)
	if len(stopped) > 0 {
		text += fmt.Sprintf(" %s: %s.", stopVerb, strings.Join(stopped, ", "))
	}
	if len(moved) > 0 {
		text += fmt.Sprintf(" %s: %s.", moveVerb, strings.Join(moved, ", "))
	}
	return c.Printer(cmd).Message(answer, func(t *render.Buffer) { t.Line("%s", text) })
}

// hostSentence describes the new state of the host, or that of its GPUs if --gpu is given.
func (f *scheduleFlags) hostSentence(state string) string {
	gpus := strings.Join(f.request.Gpus, ", ")
	if gpus == "" {
		return fmt.Sprintf("Host %s is %s.", f.request.Host, state)
	}
	gpuState := "in service"
	if f.verb == "cordon" {
		gpuState = "out"
	}
	return fmt.Sprintf("Host %s has GPU %s %s.", f.request.Host, gpus, gpuState)
}

// splitDrained divides the worlds of a drained host. Worlds with a restart policy move to other
// hosts, and the rest are stopped. It ignores errors, since the drain has succeeded.
func splitDrained(ctx context.Context, cluster *client.Cluster, worlds []string) (stopped, moved []string) {
	if len(worlds) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	view, _ := cluster.View(ctx, &musterv1.ViewRequest{Worlds: worlds, OmitProcs: true, IncludeEnded: true})
	latest := map[string]*musterv1.WorldView{}
	for _, w := range view.GetWorlds() {
		if w.GetGeneration() > latest[w.GetWorld()].GetGeneration() {
			latest[w.GetWorld()] = w
		}
	}
	for _, name := range worlds {
		if latest[name].GetSpec().GetRestart() != nil {
			moved = append(moved, name)
		} else {
			stopped = append(stopped, name)
		}
	}
	return stopped, moved
}

// waitDrained waits until the host runs no world, not even one that was stopping before the drain,
// or has left the cluster. operation identifies the stop that the drain began, and is 0 for none.
func waitDrained(ctx context.Context, cluster *client.Cluster, host string, operation uint64, warnings io.Writer) error {
	hadRanks := operation != 0
	for {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{host}})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) == 0 || len(answer.Hosts[0].GetPlaces()) == 0 {
			if !hadRanks {
				return nil
			}
			return checkDrained(ctx, cluster, answer, operation, warnings)
		}
		hadRanks = true
		select {
		case <-ctx.Done():
			return fmt.Errorf("host %s still runs %s: %w", host, render.HostWorlds(answer.Hosts[0]), context.Cause(ctx))
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkDrained checks that the ranks of a drained host are known to have ended. It warns if the
// host is lost, and returns an error if the stop operation timed out without an answer.
func checkDrained(ctx context.Context, cluster *client.Cluster, hosts *musterv1.HostsResponse, operation uint64, warnings io.Writer) error {
	for _, h := range hosts.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_EXPIRED || h.GetHealth() == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			parse.Warn(warnings, "host "+h.GetName()+" is lost: if it is only cut off, its programs run until it returns")
			return nil
		}
	}
	if operation == 0 {
		return nil
	}
	stop, err := cluster.ViewStop(ctx, operation)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // The worlds have moved, which they do only after the host has answered or is lost.
	}
	return errors.Join(err, base.CheckConfirmed(stop, warnings))
}
