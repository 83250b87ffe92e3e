package process

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/version"
)

// tooOldRelease returns the binary of a release before version.OldestRelease, or skips the test.
func tooOldRelease(t *testing.T) string {
	old := os.Getenv("MUSTER_TOO_OLD_BINARY")
	if old == "" {
		t.Skip("it needs the binary of an unsupported release: make test-too-old")
	}
	return old
}

// saysWhatToUpgrade matches a refusal that names the remedy and the oldest supported release.
var saysWhatToUpgrade = regexp.MustCompile(`upgrade .* to ` + version.OldestRelease)

// requireTooOld runs a verb that must be refused at once, and not after its timeout.
func (c *Cluster) requireTooOld(args ...string) {
	c.t.Helper()
	code, out, errs := c.Muster(append([]string{"--timeout", "30s"}, args...)...)
	require.Equal(c.t, 1, code, "%v: %s%s", args, out, errs)
	require.Regexp(c.t, saysWhatToUpgrade, errs, args)
}

func (c *Cluster) awaitRefusalOf(agent *Program) {
	c.t.Helper()
	c.Eventually("a refusal in the log of "+agent.name, func() bool { return saysWhatToUpgrade.MatchString(agent.Log()) })
}

// TestTooOld_ClientsAndAgentsAreRefused: the programs of a refused agent run on, and the new agent
// takes them over.
func TestTooOld_ClientsAndAgentsAreRefused(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := tooOldRelease(t)
	c := releasedServer(t, old, longLease...)
	agent := startInstalledAgent(t, c, old, "a")
	finish := startJob(t, c)
	c.upgradeAtOnce()

	oldUser := c.in(t)
	oldUser.commandLine = old
	oldUser.requireTooOld("world", "list")
	oldUser.requireTooOld("submit", "--", "true")
	// An agent that has joined logs a refusal only once its lease has ended, but a new one at once.
	c.awaitRefusalOf(startBinary(t, old, "b", "host", "--servers", c.Addresses(), "--machine", "b", "--state-dir", t.TempDir()))

	agent.reload(Binary(t))
	finish()
	require.Zero(t, agent.Stop())
}

// TestTooOld_ServersAreRefused: an operator can still do what their upgrade needs.
func TestTooOld_ServersAreRefused(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := clusterOf(t, tooOldRelease(t), 3)
	c.requireTooOld("world", "list")
	c.requireTooOld("submit", "--", "true")
	agent, _ := startHost(t, c, "a")
	c.awaitRefusalOf(agent)
	require.NotContains(t, agent.Log(), " joined: ")

	require.Regexp(t, `(?s)n1 .*n2 .*n3 `, c.succeeds("status"))
	saved := filepath.Join(t.TempDir(), "saved")
	c.succeeds("state", "save", saved)
	c.succeeds("state", "inspect", saved)
	code, out, errs := c.Muster("cluster", "upgrade-check", "--timeout", "30s")
	require.Equal(t, 1, code, "a rolling upgrade cannot skip a release")
	require.Regexp(t, `(?s)n1 .*n2 .*n3 `, out)
	require.Regexp(t, saysWhatToUpgrade, errs)
}

// TestTooOld_UpgradedServersMoveTheRules: nobody transfers the leadership or restarts a server
// after the last one has been upgraded. A job runs throughout.
func TestTooOld_UpgradedServersMoveTheRules(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := tooOldRelease(t)
	for name, upgrade := range map[string]func(*Cluster){
		"all at once": (*Cluster).upgradeAtOnce,
		"one by one":  (*Cluster).upgradeOneByOne,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clusterOf(t, old, 3, longLease...)
			c.commandLine = old
			agent := startInstalledAgent(t, c, old, "a")
			finish := startJob(t, c)
			upgrade(c)
			c.awaitNewRules()
			agent.reload(Binary(t))
			finish()
			require.Zero(t, agent.Stop())
		})
	}
}

// TestTooOld_AgentsAreReloadedWhileServersAreDown follows runbooks/upgrade.md, whose order spares
// the agents a refusal.
func TestTooOld_AgentsAreReloadedWhileServersAreDown(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := tooOldRelease(t)
	c := releasedServer(t, old)
	agent := startInstalledAgent(t, c, old, "a")
	finish := startJob(t, c)
	s := c.Servers[0]
	require.Zero(t, s.Stop())
	agent.beginReload(Binary(t))
	c.Eventually("the new agent", func() bool { return strings.Contains(agent.Log()[agent.from:], "not joined yet") })
	s.binary, c.commandLine = Binary(t), ""
	c.startAll().joined(agent.Program)
	finish()
	require.Zero(t, agent.Stop())
}

// upgradeOneByOne upgrades servers that are too old. Before the last step an upgraded server leads,
// and status must name the server that it waits for.
func (c *Cluster) upgradeOneByOne() {
	c.t.Helper()
	c.commandLine = ""
	upgrade := func(s *Server) {
		require.Zero(c.t, s.Stop())
		s.binary = Binary(c.t)
		s.Start()
		c.WaitReady()
		c.RequireConverged()
	}
	last := c.Leader()
	for _, s := range c.Servers {
		if s != last {
			upgrade(s)
		}
	}
	c.succeeds("cluster", "transfer-leader")
	c.shows("upgrade and start "+last.Name+", or remove", "status")
	require.Less(c.t, c.rulesInForce(), uint32(version.Oldest))
	upgrade(last)
}
