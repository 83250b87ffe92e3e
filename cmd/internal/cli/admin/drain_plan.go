package admin

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// addByAndStateDir adds --by and --state-dir to the command drain, which sends req.
func addByAndStateDir(c *base.Globals, cmd *cobra.Command, req *musterv1.ScheduleHostRequest) {
	var by time.Duration
	var stateDir string
	cmd.Long += `

With --by, the command cordons the host and returns immediately. After the specified time, the drain
stops all jobs as with --yes, unless you cancel it with uncordon or cordon. Until then, all jobs keep
running. The command names the jobs that the drain will stop, or requeue without a checkpoint.

A job that has a restart policy and reports its checkpoints is moved right after a checkpoint. It
moves after its next checkpoint if other hosts have capacity, and otherwise after its last
checkpoint before the drain. It is not moved if it reaches its time limit before the drain.

With --backfill, the host still starts jobs whose time limit and grace period end before the drain.`
	cmd.Example += "\n  muster drain node-c --by 4h\n  muster drain node-c --by 48h --backfill"
	flagdef.Bool(cmd, &req.Backfill, "backfill", false, "with --by, keep starting jobs that will finish before the drain")
	flagdef.Duration(cmd, &by, "by", 0, "time that jobs have to finish or write a checkpoint before the drain starts")
	flagdef.Directory(cmd, &stateDir, "state-dir", "",
		"state directory of an agent on this machine; the command drains that agent's host with the agent's credential, so HOST is optional")
	checkArgs, runDrain := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if stateDir != "" && len(args) == 0 {
			return nil
		}
		return checkArgs(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req.ByNs = int64(by)
		if by < 0 || by > 365*24*time.Hour {
			return parse.Usagef("--by %v: give 0 to a year", by)
		}
		if cmd.Flags().Changed("by") {
			req.StopAll = by == 0 // a deadline stops all jobs in any case
		}
		if req.Backfill && by == 0 {
			return parse.Usagef("--backfill requires a deadline: add --by, such as --by 48h")
		}
		if stateDir != "" {
			c.Access = AgentAccess(stateDir, c.Access.Insecure)
		}
		if len(args) == 0 {
			host, err := ownHost(c, cmd)
			if err != nil {
				return fmt.Errorf("cannot find the host of %s, whose agent must have joined with --login: %w", stateDir, err)
			}
			args = []string{host}
		}
		return runDrain(cmd, args)
	}
}

// AgentAccess returns the credential and the servers that an agent keeps in its state directory.
func AgentAccess(stateDir string, insecure bool) client.Config {
	return client.Config{TokenFile: filepath.Join(stateDir, "token"), ServersFile: filepath.Join(stateDir, "servers"), Insecure: insecure}
}

// ownHost returns the name of the only host that the credential of an agent can list.
func ownHost(c *base.Globals, cmd *cobra.Command) (name string, err error) {
	err = c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{})
		if err != nil {
			return err
		}
		if len(answer.GetHosts()) != 1 {
			return fmt.Errorf("its credential has access to %d hosts; specify the host", len(answer.GetHosts()))
		}
		name = answer.Hosts[0].GetName()
		return nil
	})
	return name, err
}

// describePlannedDrains returns a line for each host of drain --by, with the worlds that its drain
// will end.
func describePlannedDrains(
	ctx context.Context, warnings io.Writer, cluster *client.Cluster, req *musterv1.ScheduleHostRequest, results []*scheduled,
) (lines []string) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for some := range slices.Chunk(results, maxNamesInRequest) {
		var names []string
		for _, r := range some {
			names = append(names, r.Host)
		}
		answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: names})
		if err != nil {
			parse.Warn(warnings, fmt.Sprintf("cannot list the jobs that the drain will end: %v; see 'muster jobs --all'", err))
		}
		views := map[string]*musterv1.HostView{}
		for _, h := range answer.GetHosts() {
			views[h.Name] = h
		}
		for _, r := range some {
			lines = append(lines, describePlannedDrain(req, r.Host, r.answer)+describeDrainEffects(views[r.Host]))
		}
	}
	return lines
}

// describePlannedDrain describes the answer to drain --by.
func describePlannedDrain(req *musterv1.ScheduleHostRequest, host string, answer *musterv1.ScheduleHostResponse) string {
	plan, left := answer.GetScheduling(), time.Duration(answer.GetDrainInNs())
	switch {
	case plan.GetDrainByNs() == 0:
		return fmt.Sprintf("Host %s is already draining.", host)
	case plan.GetWaits():
		return fmt.Sprintf("Host %s is draining, and stops its remaining jobs in %v.", host, left)
	case plan.GetBackfill():
		return fmt.Sprintf("Host %s takes only jobs that end before its drain, which begins in %v.", host, left)
	case req.Backfill:
		return fmt.Sprintf("Host %s was already cordoned and stays cordoned, without backfill. Its drain starts in %v.", host, left)
	}
	return fmt.Sprintf("Host %s is cordoned, and its drain begins in %v.", host, left)
}
