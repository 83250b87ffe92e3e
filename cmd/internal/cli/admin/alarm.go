package admin

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewAlarm(c *base.Globals) *cobra.Command {
	list := &cobra.Command{
		Use:   "list",
		Short: "List active alarms",
		Long: `List active alarms. An alarm reports a problem on a node, or an action that the cluster has
currently suspended.`,
		Example: "  muster alarm list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &musterv1.StatusRequest{}
			return base.Request(c, cmd, (*client.Cluster).Status, req, func(t *render.Buffer, a *musterv1.StatusResponse) {
				for _, alarm := range a.GetAlarms() {
					t.Line("%s", render.OneLine(alarm.GetText()))
				}
				if len(a.GetAlarms()) == 0 {
					t.Line("No alarms.")
				}
			})
		},
	}
	var isNew bool
	release := &cobra.Command{
		Use:   "release",
		Short: "Resume lease expiry after many agents stopped responding",
		Long: `Resume lease expiry after many agents stopped responding.

If many agents stop sending heartbeats at the same time, the cluster assumes a network failure and
suspends lease expiry for one lease period. This command ends the suspension immediately, so agents
that are still not responding expire.

Here, an agent is either a host with all its ranks, or a process that joined on its own through the
SDK.

With --new-cluster, release another alarm instead: that hosts wait with the ranks of another cluster.
The cluster then admits those hosts, and stops their ranks. If the servers have only lost their data,
give them their data directories back or restore a backup, and the ranks keep running.`,
		Example: "  muster alarm release\n  muster alarm release --new-cluster",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &musterv1.ReleaseAlarmRequest{NewCluster: isNew}
			return base.Request(c, cmd, (*client.Cluster).ReleaseAlarm, req, func(t *render.Buffer, a *musterv1.ReleaseAlarmResponse) {
				if isNew {
					t.Line("The cluster now admits hosts with the ranks of another cluster, and stops those ranks.")
					return
				}
				t.Line("Expiries resumed. %d of %d agents were silent.", a.GetBrake().GetSilent(), a.GetBrake().GetAgents())
			})
		},
	}
	flagdef.Bool(release, &isNew, "new-cluster", false, "admit the hosts that wait with the ranks of another cluster, and stop those ranks")
	return base.Group("alarm", "List and release alarms", list, release)
}
