package admin

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewAlarm(c *base.Globals) *cobra.Command {
	list := &cobra.Command{
		Use:     "list",
		Short:   "List active alarms",
		Long:    "List active alarms: problems of nodes, and actions that the cluster currently suspends.",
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
	release := &cobra.Command{
		Use:   "release",
		Short: "Resume expiries after a mass silence",
		Long: `Resume expiries after a mass silence.

If many agents go silent at once, the cluster suspects the network and suspends expiries for one
lease. This command resumes them at once: agents that are still silent expire.

An agent is a host with all its ranks, or a process that has joined by itself through the SDK.`,
		Example: "  muster alarm release",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &musterv1.ReleaseAlarmRequest{}
			return base.Request(c, cmd, (*client.Cluster).ReleaseAlarm, req, func(t *render.Buffer, a *musterv1.ReleaseAlarmResponse) {
				t.Line("Expiries resumed. %d of %d agents were silent.", a.GetBrake().GetSilent(), a.GetBrake().GetAgents())
			})
		},
	}
	return base.Group("alarm", "List and release alarms", list, release)
}
