package admin

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewStatus(c *base.Globals) *cobra.Command {
	req := &musterv1.StatusRequest{}
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster's nodes, leader and alarms",
		Long: `Show the cluster's nodes, leader and alarms. The command works as long as one server is reachable,
even if there is no leader.`,
		Example: `  muster status
  muster status --servers 127.0.0.1:7381,127.0.0.1:7382`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				status, err := cluster.Status(ctx, req)
				if err != nil {
					return err
				}
				return c.Printer(cmd).Message(status, func(t *render.Buffer) {
					render.Status(t, status, hostsInTrouble(ctx, cluster, status)...)
				})
			})
		},
	}
	flagdef.Bool(cmd, &req.Local, "local", false, "query only one server, without contacting its peers")
	return cmd
}

// hostsInTrouble reads those hosts if any is lost. The status matters most when the cluster is
// unwell, so it does without their names rather than wait or fail.
func hostsInTrouble(ctx context.Context, cluster *client.Cluster, status *musterv1.StatusResponse) []*musterv1.HostView {
	if status.GetState().GetPool().GetLost() == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	answer, _ := cluster.Hosts(ctx, &musterv1.HostsRequest{InTrouble: true, Stale: true})
	return answer.GetHosts()
}
