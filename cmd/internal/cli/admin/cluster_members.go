package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newClusterMembers(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "members",
		Short: "List the cluster's servers",
		Long: `List the cluster's servers. LAG is the number of log entries that a server has not applied yet.
HEALTHY shows how long the server has been keeping up with the current leader.

To add a server, start it with 'muster server --join ADDRESS'.`,
		Example: "  muster cluster members",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return base.Request(c, cmd, (*client.Cluster).Status, &musterv1.StatusRequest{}, render.Members)
		},
	}
}

func newClusterRemove(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a server from the cluster",
		Long: `Remove a server from the cluster, whether or not it is running. If the server is the leader, it
transfers leadership first. The command fails if the remaining voters would not have a healthy
majority.`,
		Example: "  muster cluster remove n3",
		Args:    base.ExactArgs("one node's name"),
		RunE:    func(cmd *cobra.Command, args []string) error { return removeNode(c, cmd, args[0], "") },
	}
}

func newClusterReplace(c *base.Globals) *cobra.Command {
	var successor string
	cmd := &cobra.Command{
		Use:   "replace NODE --with NEW",
		Short: "Replace a server with a new one",
		Long: `Replace a server with a new one. First start the new server with 'muster server --join ADDRESS'.
This command waits until the new server has kept up with the leader for 10 seconds, makes it a
voter, and then removes the old server.

The command waits for up to 5 minutes, unless you specify --timeout. If it is interrupted, run it
again.`,
		Example: "  muster cluster replace n2 --with n4",
		Args:    base.ExactArgs("one node's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if successor == "" {
				return parse.Usagef("--with is missing: specify the name of the new node")
			}
			return removeNode(c, cmd, args[0], successor)
		},
	}
	flagdef.Text(cmd, &successor, "with", "", "name of the new node")
	return cmd
}

// removeNode removes a server from the cluster. successor names the one that replaces it, if any.
func removeNode(c *base.Globals, cmd *cobra.Command, name, successor string) error {
	return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		if _, err := cluster.FindLeader(requestCtx); err != nil {
			return fmt.Errorf("%w; membership changes require a majority, so start more servers, or see 'muster server recover --help'", err)
		}
		status, err := cluster.Status(requestCtx, &musterv1.StatusRequest{Local: true})
		if err != nil {
			return err
		}
		memberIndex := func(name string) int {
			return slices.IndexFunc(status.Members, func(m *musterv1.ClusterMember) bool { return m.GetName() == name })
		}
		if memberIndex(name) < 0 {
			return fmt.Errorf("node %q is not a cluster member; see 'muster cluster members'", name)
		}
		if successor != "" && memberIndex(successor) < 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "Waiting for node %s: start it with 'muster server --node %s --join %s'.\n",
				successor, successor, status.GetLeader().GetAddress())
		}
		if _, limited := ctx.Deadline(); !limited {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, 5*time.Minute)
			defer cancel()
		}
		req := &musterv1.RemoveNodeRequest{ServerId: status.Members[memberIndex(name)].GetServerId(), Successor: successor}
		answer, err := cluster.RemoveNode(ctx, req)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(answer.GetMembers(), func(m *musterv1.ClusterMember) bool { return m.GetName() == name }) {
			c.Warn(fmt.Sprintf("node %s has rejoined as a new server meanwhile; to remove that one too, repeat this command", name))
		}
		return c.Printer(cmd).Message(answer, func(t *render.Buffer) {
			t.Line("Removed node %s. Voters: %s.", name, strings.Join(render.VoterNames(answer.GetMembers()), ", "))
			t.Line("Next: stop and disable its server, and delete its data directory.")
		})
	})
}
