package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewHosts(c *base.Globals) *cobra.Command {
	var stale bool
	var contains string
	cmd := &cobra.Command{
		Use:   "hosts [HOST…]",
		Short: "List the hosts and the jobs running on them",
		Example: `  muster hosts
  muster hosts node-a -o json`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: args, Stale: stale, NameContains: contains, WithPool: true})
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
	flagdef.Text(cmd, &contains, "contains", "", "text that host names must contain")
	flagdef.Bool(cmd, &stale, "stale", false, base.StaleUsage)
	return cmd
}
