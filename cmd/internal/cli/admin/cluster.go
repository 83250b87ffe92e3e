package admin

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewCluster(c *base.Globals) *cobra.Command {
	return base.Group("cluster", "Manage the cluster's nodes and settings",
		newClusterMembers(c), newClusterRemove(c), newClusterReplace(c), newClusterRejoin(c), newClusterTransfer(c),
		newClusterSettings(c), newClusterSet(c), newClusterSecure(c), newClusterUpgradeCheck(c), newClusterLog(c))
}

func newClusterRejoin(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "rejoin NODE",
		Short: "Replace a node whose data directory was lost",
		Long: `Replace a node whose data directory was lost.

First start the node with an empty data directory. Then run this command, which removes the node's
old server ID from the cluster. The node becomes a voter again once it has caught up.

The old data directory is then no longer part of the cluster. To use it again, start the node with
that directory and repeat this command.`,
		Example: "  muster cluster rejoin n2 --timeout 1m",
		Args:    base.ExactArgs("one node's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "" {
				return parse.Usagef("specify the node's name, such as n2")
			}
			req := &musterv1.RejoinNodeRequest{Node: args[0]}
			return base.Request(c, cmd, (*client.Cluster).RejoinNode, req, func(t *render.Buffer, a *musterv1.RejoinNodeResponse) {
				text := "Node " + args[0] + " is a voter with server id " + a.GetServerId()
				if a.GetRemovedServerId() != "" {
					text += ", which replaces " + a.GetRemovedServerId()
				}
				t.Line("%s.", text)
			})
		},
	}
}

func newClusterTransfer(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer-leader [NODE]",
		Short: "Transfer leadership to another node",
		Long: `Transfer leadership to the specified node, or by default to the node with the longest log.

Requests in flight complete first, and clients find the new leader automatically. If no node takes
over, the current leader stays the leader.`,
		Example: `  muster cluster transfer-leader
  muster cluster transfer-leader n3`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &musterv1.TransferLeaderRequest{}
			if len(args) == 1 {
				req.Node = args[0]
				if req.Node == "" {
					return parse.Usagef("specify the node's name, such as n2, or none")
				}
			}
			return base.Request(c, cmd, (*client.Cluster).TransferLeader, req, func(t *render.Buffer, a *musterv1.TransferLeaderResponse) {
				switch a.GetTo() {
				case a.GetFrom():
					t.Line("Node %s is already the leader.", a.GetTo())
				case "":
					t.Line("Node %s has resigned; 'muster status' shows the new leader.", a.GetFrom())
				default:
					t.Line("Leadership moved from node %s to node %s.", a.GetFrom(), a.GetTo())
				}
			})
		},
	}
}
