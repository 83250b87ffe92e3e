package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/version"
)

const (
	upgradePoll = 100 * time.Millisecond
	// recentContact is how long ago a healthy node may last have heard from the leader. It exceeds the
	// heartbeat interval of every --profile.
	recentContact = 2 * time.Second
	// missedReports is the number of report intervals after which a host counts as silent.
	missedReports = 3
)

func newClusterUpgradeCheck(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "upgrade-check",
		Short: "Check whether it is safe to stop the next server for an upgrade",
		Long: `Check whether it is safe to stop the next server for an upgrade. It is safe when all servers
respond, are healthy and have caught up, the remaining servers form a majority, and no server or
agent is too old to work with this binary. The command waits up to --timeout for these conditions.
If they are still not met, it lists the problems and exits with code 1.

Run this command with the new binary. It names the next server that still runs a different version,
and leaves the leader for last.`,
		Example: "  muster cluster upgrade-check --timeout 1m",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				check, err := awaitUpgrade(ctx, cluster, c.Version)
				if err != nil {
					return err
				}
				if err := c.Printer(cmd).Value(check, check.write); err != nil || check.Ready {
					return err
				}
				return fmt.Errorf("do not stop a server now: %s", render.OneLine(strings.Join(check.Obstacles, "; ")))
			})
		},
	}
}

// upgradeCheck is the progress of an upgrade.
type upgradeCheck struct {
	Ready     bool     `json:"ready"`
	Obstacles []string `json:"obstacles"`
	// Next is a server with another version than this binary; empty if there is none.
	Next string `json:"next"`
	// Rules is the version of the state machine's rules that the cluster follows. CommonRules is the
	// newest version that all servers support. The API calls these machine versions.
	Rules       uint32 `json:"rules"`
	CommonRules uint32 `json:"commonRules"`

	target   string // the version of this binary
	nodes    []*musterv1.NodeStatus
	isTooOld bool // the rules are older than version.Oldest
}

// awaitUpgrade returns the first check without obstacles that may pass, or the last one before ctx
// ends.
func awaitUpgrade(ctx context.Context, cluster *client.Cluster, target string) (check *upgradeCheck, _ error) {
	// The nodes must reach the commit index of the first leader that answers. Under load, followers
	// never have the latest one.
	var committed uint64
	for {
		status, err := cluster.Status(ctx, &musterv1.StatusRequest{})
		if err != nil && check == nil {
			return nil, err
		} else if err != nil {
			return check, nil
		}
		committed = cmp.Or(committed, servingLeader(status).GetCommitIndex())
		check = checkUpgrade(status, committed, target)
		if check.Next != "" {
			pool, err := cluster.Hosts(ctx, &musterv1.HostsRequest{})
			check.checkAgents(pool.GetHosts(), err)
		}
		if check.Ready || check.isTooOld {
			return check, nil
		}
		select {
		case <-ctx.Done():
			return check, nil
		case <-time.After(upgradePoll):
		}
	}
}

// servingLeader returns the node that accepts requests, or nil.
func servingLeader(status *musterv1.StatusResponse) *musterv1.NodeStatus {
	if i := slices.IndexFunc(status.GetNodes(), (*musterv1.NodeStatus).GetTermPublished); i >= 0 {
		return status.Nodes[i]
	}
	return nil
}

// checkUpgrade determines whether a server may stop for an upgrade to the version target, and which
// server is next. All nodes must have applied the log up to the index committed.
func checkUpgrade(status *musterv1.StatusResponse, committed uint64, target string) *upgradeCheck {
	state := status.GetState()
	leader := servingLeader(status)
	c := &upgradeCheck{
		Ready: true, Obstacles: []string{}, Rules: state.GetMachineVersion(), CommonRules: leader.GetMachineVersion(),
		target: target, nodes: status.GetNodes(),
	}
	if c.Rules > 0 && c.Rules < version.Oldest && status.GetLeader() != nil {
		c.isTooOld = true
		c.addObstacle("the cluster follows rules of version %d, and a rolling upgrade requires version %d: upgrade the servers "+
			"and agents to %s and activate its rules first, or stop all servers (runbook: upgrade.md)",
			c.Rules, version.Oldest, version.OldestRelease)
		return c
	}
	if leader == nil {
		c.addObstacle("there is no leader")
	}
	if state.GetRestoring() {
		c.addObstacle("a restore is in progress")
	}
	voters := 0
	for _, n := range c.nodes {
		if n.Problem != "" {
			c.addObstacle("node %s: %s", n.Name, n.Problem)
		} else if leader != nil {
			c.checkCaughtUp(n, leader, committed, state.GetHeldBackBy())
		}
		if n.Role != musterv1.NodeStatus_NODE_ROLE_NONVOTER {
			voters++
		}
		mayBeNext := c.Next == "" || c.Next == leader.GetName() // The leader is upgraded last.
		if n.Version != target && mayBeNext {
			c.Next = n.Name
		}
		c.CommonRules = min(c.CommonRules, n.MachineVersion)
	}
	if voters < 3 {
		c.addObstacle("with fewer than 3 voters, writes pause while one is down")
	}
	if !c.Ready {
		c.Next = ""
	}
	return c
}

// checkAgents adds an obstacle if a new leader would refuse an agent, whose host would then expire
// with its jobs. Hosts do not store their release, but only agents from version.Oldest on follow
// changes of the settings. A host that has stopped reporting has no session that could show that.
func (c *upgradeCheck) checkAgents(hosts []*musterv1.HostView, listErr error) {
	var old []string
	for _, h := range hosts {
		isReporting := h.GetReportAgeNs() < missedReports*h.GetTimeouts().GetReportIntervalNs()
		if h.GetHealth() == musterv1.Health_HEALTH_ALIVE && isReporting && !h.GetFollowsSettings() {
			old = append(old, h.GetName())
		}
	}
	switch {
	case listErr != nil:
		c.addObstacle("cannot check the agents: %v", listErr)
	case len(old) > 0:
		c.addObstacle("the agent is reconnecting or older than %s on %s: upgrade and reload it first", version.OldestRelease, listNames(old))
	}
	if !c.Ready {
		c.Next = ""
	}
}

// checkCaughtUp adds an obstacle if a node lags behind the leader, or if the cluster has not
// registered its rules. heldBackBy names the nodes that are registered without the newest rules.
func (c *upgradeCheck) checkCaughtUp(n, leader *musterv1.NodeStatus, committed uint64, heldBackBy []string) {
	hasNewRules := func(n *musterv1.NodeStatus) bool { return n.MachineVersion > c.Rules }
	isRegisteredAsNew := !slices.Contains(heldBackBy, n.Name)
	hasRecentContact := n.LastContactMs >= 0 && n.LastContactMs <= recentContact.Milliseconds() // -1 means never.
	switch {
	case n.RaftTerm != leader.RaftTerm || !hasRecentContact:
		c.addObstacle("node %s has no contact with the leader", n.Name)
	case n.AppliedIndex < committed:
		c.addObstacle("node %s has applied %d of %d log entries", n.Name, n.AppliedIndex, committed)
	case slices.ContainsFunc(c.nodes, hasNewRules) && hasNewRules(n) != isRegisteredAsNew:
		// A leader change would use the former rules of the node.
		c.addObstacle("the cluster has not registered the rules of node %s yet", n.Name)
	}
}

func (c *upgradeCheck) addObstacle(format string, args ...any) {
	c.Ready = false
	c.Obstacles = append(c.Obstacles, fmt.Sprintf(format, args...))
}

func (c *upgradeCheck) write(t *render.Buffer) {
	var rows [][]string
	for _, n := range c.nodes {
		rules := ""
		if n.MachineVersion > 0 {
			rules = fmt.Sprint(n.MachineVersion)
		}
		rows = append(rows, []string{n.Name, render.RoleText(n), n.Version, rules})
	}
	t.Table("NODE ROLE VERSION RULES", rows)
	if !c.Ready {
		return
	}
	t.Line("\nThe rules are at version %d. You can downgrade a server to any binary that supports them.", c.Rules)
	if c.CommonRules > c.Rules {
		t.Line("Version %d begins with the next leader change, and then older binaries are refused: 'muster cluster transfer-leader'.", c.CommonRules)
	}
	if c.Next == "" {
		t.Line("One server may stop now. All run %s, like this binary.", c.target)
	} else {
		t.Line("One server may stop now. Next: upgrade %s to %s.", render.OneLine(c.Next), c.target)
	}
}
