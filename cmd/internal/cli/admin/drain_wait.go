package admin

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file handles the jobs that a drain waits for. The cluster decides which they are.

// isDrainNow reports whether the request is a drain without a deadline.
func (f *scheduleFlags) isDrainNow() bool {
	return f.request.State == musterv1.Scheduling_STATE_DRAINING && f.request.ByNs == 0
}

// adaptToOldRules covers a rolling upgrade. Until its end, each drain stops all jobs, which a
// caller that relies on this command's help would not expect.
func (f *scheduleFlags) adaptToOldRules(ctx context.Context, cluster *client.Cluster, hosts []string) error {
	if !f.isDrainNow() {
		return nil
	}
	canWait, err := cluster.Understands(ctx, &musterv1.ScheduleHostRequest{StopAll: true})
	if err != nil || canWait {
		return err
	}
	if f.request.StopAll {
		f.request.StopAll = false // the cluster would refuse the field
		return nil
	}
	for names := range slices.Chunk(hosts, maxNamesInRequest) {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: names})
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(answer.Hosts, render.RunsJobs); i >= 0 {
			return fmt.Errorf("cannot drain host %s: it runs jobs, and a drain cannot wait for them until all servers are upgraded; "+
				"use 'muster cordon', or add --yes to stop the jobs", answer.Hosts[i].Name)
		}
	}
	return nil
}

// offerToStop names the jobs that the command is about to wait for. On a terminal, it stops them if
// the user agrees, and updates the results.
func (f *scheduleFlags) offerToStop(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, results []*scheduled,
) error {
	if !f.isDrainNow() || f.noWait {
		return nil
	}
	var busy []*scheduled
	var hosts []string
	for _, r := range results {
		if awaited := r.answer.GetAwaitedWorlds(); len(awaited) > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "Host %s is draining, and waits for these jobs to end: %s.\n",
				render.OneLine(r.Host), render.OneLine(strings.Join(awaited, ", ")))
			busy, hosts = append(busy, r), append(hosts, r.Host)
		}
	}
	if len(busy) == 0 {
		return nil
	}
	if !terminal.IsForeground(cmd.InOrStdin()) || !terminal.IsTerminal(cmd.ErrOrStderr()) {
		fmt.Fprintln(cmd.ErrOrStderr(), "To stop them, add --yes, or set a deadline with --by.")
		return nil
	}
	if !agreesToStop(ctx, cmd, cluster, busy) {
		return nil
	}
	f.request.StopAll = true
	stopped, err := f.send(ctx, c.Timeout, cluster, hosts)
	for i, r := range stopped {
		r.answer.Worlds = append(busy[i].answer.Worlds, r.answer.Worlds...)
		r.answer.Worlds = slices.Compact(slices.Sorted(slices.Values(r.answer.Worlds)))
		*busy[i] = *r
	}
	return err
}

// agreesToStop asks whether to stop the jobs of some drains. The question lapses when the drains
// are over, so that "muster drain HOST && reboot" also works in a terminal that nobody watches.
func agreesToStop(ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, drains []*scheduled) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for _, r := range drains {
			if waitDrained(ctx, cluster, r, io.Discard) != nil { // the wait that follows reports it
				return
			}
		}
	}()
	answer, err := base.AskUntil(ctx, cmd, "Stop them now instead? They lose their unsaved work. [y/N] ")
	if err != nil {
		fmt.Fprintln(cmd.ErrOrStderr())
	}
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(answer))
}
