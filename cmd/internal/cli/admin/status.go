package admin

import (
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
		Long:  "Show the cluster's nodes, leader and alarms. One reachable server is enough, and no leader is needed.",
		Example: `  muster status
  muster status --servers 127.0.0.1:7381,127.0.0.1:7382`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Status, req, render.Status)
		},
	}
	flagdef.Bool(cmd, &req.Local, "local", false, "query one server only, without its peers")
	return cmd
}
