package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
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

func NewHosts(c *base.Globals) *cobra.Command {
	var stale bool
	var contains string
	cmd := &cobra.Command{
		Use:   "hosts [HOST…]",
		Short: "List the hosts and what they run",
		Example: `  muster hosts
  muster hosts node-a -o json`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: args, Stale: stale, NameContains: contains})
				if err != nil {
					return err
				}
				unknown := slices.DeleteFunc(slices.Clone(args), func(name string) bool {
					return slices.ContainsFunc(answer.GetHosts(), func(h *musterv1.HostView) bool { return h.GetName() == name })
				})
				if len(unknown) > 0 {
					return fmt.Errorf("there is no host %s; 'muster hosts' lists all", strings.Join(unknown, ", "))
				}
				return c.Printer(cmd).Message(answer, func(t *render.Buffer) { render.HostTable(t, answer) })
			})
		},
	}
	flagdef.Text(cmd, &contains, "contains", "", "text that the names of the hosts must contain")
	flagdef.Bool(cmd, &stale, "stale", false, base.StaleUsage)
	return cmd
}

// NewSchedule returns the command cordon, uncordon or drain.
func NewSchedule(c *base.Globals, verb string) *cobra.Command {
	req := &musterv1.ScheduleHostRequest{}
	var grace time.Duration
	var noWait bool
	cmd := &cobra.Command{
		Use:     verb + " HOST",
		Example: "  muster " + verb + " node-c",
		Args:    base.ExactArgs("one host"),
	}
	switch verb {
	case "cordon":
		req.State = musterv1.Scheduling_STATE_CORDONED
		cmd.Short = "Give a host no new work"
		cmd.Long = "Give a host no new work. Its ranks go on."
		cmd.Example += ` --reason "new disk"`
	case "uncordon":
		cmd.Short = "Give a host work again, after cordon, drain or a failed check"
		cmd.Long = "Give a host work again, after cordon, drain or a failed check. Its failures are forgotten.\n" +
			"A GPU that is out returns only with --gpu."
	case "drain":
		req.State = musterv1.Scheduling_STATE_DRAINING
		cmd.Short = "Move or stop the worlds on a host, and give it no new work"
		cmd.Long = `Give a host no new work, and ask its ranks to end. A world with --restart starts again on other hosts
as soon as they have room, and that does not count against --max-restarts. Any other world is
stopped as a whole, also on its other hosts.

The command waits until nothing runs on the host, without a time limit unless --timeout is given.`
		cmd.Example += ` --grace 5m --reason "new disk"`
		flagdef.Duration(cmd, &grace, "grace", 0, "time for each proc to exit before it is killed (default: the world's)")
		flagdef.Bool(cmd, &noWait, "no-wait", false, "return without waiting for the ranks to end")
	}
	if verb != "drain" {
		cmd.Example += "\n  muster " + verb + " node-c --gpu 3"
		flagdef.Names(cmd, &req.Gpus, "gpu", nil, "single GPUs instead of the whole host, by their numbers or names")
	}
	if verb != "uncordon" {
		flagdef.Text(cmd, &req.Reason, "reason", "", "reason to show to people")
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if grace < 0 {
			return parse.Usagef("--grace %v: give a duration above 0", grace)
		}
		if cmd.Flags().Changed("gpu") && len(req.Gpus) == 0 {
			return parse.Usagef("--gpu is empty: name a GPU, or omit the flag for the whole host")
		}
		req.Host, req.ProcTimeoutNs = args[0], int64(grace)
		return c.Wait(cmd, func(ctx, first context.Context, cluster *client.Cluster) error {
			answer, err := cluster.ScheduleHost(first, req)
			if err != nil {
				return err
			}
			if req.ByNs != 0 {
				return printPlan(c.Printer(cmd), args[0], answer)
			}
			state, stopVerb, moveVerb := fsm.SchedulingName(answer.GetScheduling().GetState()), "Stopping", "Moving"
			if req.State == musterv1.Scheduling_STATE_DRAINING && !noWait {
				if err := waitDrained(ctx, cluster, args[0], answer.GetOperation(), cmd.ErrOrStderr()); err != nil {
					return err
				}
				state, stopVerb, moveVerb = "drained", "Stopped", "Moved"
			}
			var stopped, moved []string
			if !cmd.Flags().Changed("state-dir") { // the credential of a host cannot read which worlds move
				stopped, moved = splitDrained(ctx, cluster, answer.GetWorlds())
			}
			return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
				text := fmt.Sprintf("Host %s is %s.", args[0], state)
				if gpus := strings.Join(req.Gpus, ", "); gpus != "" {
					text = fmt.Sprintf("Host %s has GPU %s %s.", args[0], gpus, map[string]string{"cordon": "out", "uncordon": "in service"}[verb])
				}
				if len(stopped) > 0 {
					text += fmt.Sprintf(" %s: %s.", stopVerb, strings.Join(stopped, ", "))
				}
				if len(moved) > 0 {
					text += fmt.Sprintf(" %s: %s.", moveVerb, strings.Join(moved, ", "))
				}
				t.Line("%s", text)
			})
		})
	}
	if verb == "drain" {
		extendDrain(c, cmd, req)
	}
	return cmd
}

// splitDrained separates the worlds that a drain stops from those that start again elsewhere. It
// ignores errors, since the drain has succeeded.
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

// waitDrained waits until nothing runs on a host, or it has gone. That includes worlds that were
// being stopped before the drain.
func waitDrained(ctx context.Context, cluster *client.Cluster, host string, operation uint64, warnings io.Writer) error {
	for {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{host}})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) == 0 || len(answer.Hosts[0].GetPlaces()) == 0 {
			return checkDrained(ctx, cluster, answer, operation, warnings)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("host %s still runs %s: %w", host, render.HostWorlds(answer.Hosts[0]), context.Cause(ctx))
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkDrained is base.CheckConfirmed for the stop of a drain, once its host has no places.
func checkDrained(ctx context.Context, cluster *client.Cluster, now *musterv1.HostsResponse, operation uint64, warnings io.Writer) error {
	if operation == 0 {
		return nil
	}
	for _, h := range now.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_EXPIRED || h.GetHealth() == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			parse.Warn(warnings, "host "+h.GetName()+" is lost: if it is only cut off, its programs run until it returns")
			return nil
		}
	}
	stop, err := cluster.ViewStop(ctx, operation)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // its worlds have moved, for which they wait until the host answers or is lost
	}
	return errors.Join(err, base.CheckConfirmed(stop, warnings))
}
