package process

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// loseAll replaces the servers by empty ones, with further flags.
func (c *Cluster) loseAll(flags ...string) {
	c.t.Helper()
	for _, s := range c.Servers {
		s.Kill()
		s.Wipe()
	}
	for _, s := range c.Servers {
		s.Flags = slices.Concat(s.Flags, flags)
		s.Start()
	}
}

// hostWithProgram starts an agent, and on it a world of the same name. It returns the program.
func hostWithProgram(t *testing.T, c *Cluster, name string, flags ...string) (agent *Program, pid int) {
	t.Helper()
	agent, _ = startHost(t, c, name, flags...)
	dir := c.create(t, name, 2, `echo $$ > $DIR/$RANK; exec sleep 1000`)
	c.wait(t, 0, name, "live")
	return agent, pids(t, c, dir, 2)[0]
}

// TestRefused_AfterARestore: no program ends while the cluster awaits its restore. The host that
// the file lacks logs that, also after a restart, and the remedy that it names ends its programs.
func TestRefused_AfterARestore(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	invite := func(name string) string { return c.must("access", "add", name, "--role", "host") }
	root, ofRoot := hostWithProgram(t, c, "root-host")
	known, ofKnown := hostWithProgram(t, c, "known", "--login", invite("known"))
	file := filepath.Join(t.TempDir(), "last.state")
	c.must("state", "save", file)
	later, ofLater := hostWithProgram(t, c, "later", "--login", invite("later"))

	c.loseAll("--await-restore")
	const unknown = "the cluster does not know this host; running programs go on"
	c.logs(root, "this new cluster is waiting for `muster state restore`")
	c.logs(known, unknown)
	c.logs(later, unknown)
	c.must("state", "restore", file, "--yes")
	c.logs(root, "the cluster accepts this host again")
	c.logs(known, "the cluster accepts this host again")
	later.Kill()
	later.Again()
	c.logs(later, unknown)
	require.Contains(t, later.Log()[later.from:], "no valid credential")
	require.Contains(t, later.Log()[later.from:], "--login INVITATION")
	require.True(t, alive(ofLater))

	later.Kill()
	later.start(append(later.args, "--login", invite("later")))
	requireGone(t, c, []int{ofLater})
	require.True(t, alive(ofRoot) && alive(ofKnown))
	for _, agent := range []*Program{root, known, later} {
		require.Zero(t, agent.Stop())
	}
}

// TestRefused_ByAnotherCluster: servers with another secret have the addresses now.
func TestRefused_ByAnotherCluster(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	root, ofRoot := hostWithProgram(t, c, "root-host")
	known, ofKnown := hostWithProgram(t, c, "known", "--login", c.must("access", "add", "known", "--role", "host"))
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte(c.must("secret", "new")), 0o600))
	c.loseAll("--secret-file", secret)
	for agent, pid := range map[*Program]int{root: ofRoot, known: ofKnown} {
		c.logs(agent, "the servers are not those of this host's cluster")
		require.True(t, alive(pid))
	}
	for agent, pid := range map[*Program]int{root: ofRoot, known: ofKnown} {
		require.Zero(t, agent.Stop())
		require.False(t, alive(pid))
	}
}

// TestRefused_Revoked: a refusal that is final ends the agent and its programs, with the reason.
func TestRefused_Revoked(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, pid := hostWithProgram(t, c, "a", "--login", c.must("access", "add", "a", "--role", "host"))
	c.must("access", "revoke", "a")
	require.NotZero(t, agent.Ended())
	require.False(t, alive(pid))
	// The end of their world may reach the agent first, so that no program is left to stop.
	require.Regexp(t, "(stopping all programs|muster): .*revoked", agent.Log())
}
