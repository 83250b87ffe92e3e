package process

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

// restartWith is one step of runbooks/upgrade.md.
func (c *Cluster) restartWith(s *Server, binary string) {
	c.t.Helper()
	require.Zero(c.t, s.Stop())
	code, _, errs := c.Muster("cluster", "upgrade-check", "--timeout", "2s")
	require.Equal(c.t, 1, code, errs)
	require.Contains(c.t, errs, "node "+s.Name+": does not answer")
	s.binary = binary
	s.Start()
	c.succeeds("cluster", "upgrade-check", "--timeout", "30s")
	c.succeeds("world", "create", fmt.Sprint("at-", time.Now().UnixMilli()), "--procs", "1")
	c.RequireConverged()
}

// roll restarts all servers with a binary, the leader last.
func (c *Cluster) roll(binary string) {
	c.t.Helper()
	leader := slices.Index(c.Servers, c.Leader())
	for i := range c.Servers {
		c.restartWith(c.Servers[(leader+1+i)%len(c.Servers)], binary)
	}
}

// TestUpgrade_FromTheLastRelease: a job runs while its servers and its host go from an older binary
// to this one, and back.
func TestUpgrade_FromTheLastRelease(t *testing.T) {
	old := os.Getenv("MUSTER_OLD_BINARY")
	if old == "" {
		t.Skip("make test-upgrade: it builds an older binary")
	}
	c := New(t, "--snapshot-bytes", "2000")
	for _, s := range c.Servers {
		s.Kill()
		s.Wipe()
	}
	for _, s := range c.Servers {
		s.binary = old
		s.Start()
	}
	c.WaitReady()
	installed := filepath.Join(t.TempDir(), "muster")
	install := func(binary string) {
		b, err := os.ReadFile(binary)
		require.NoError(t, errors.Join(err, os.WriteFile(installed+".new", b, 0o700), os.Rename(installed+".new", installed)))
	}
	install(old)
	agent := startBinary(t, installed, "machine-a", "host", "--servers", c.Addresses(), "--state-dir", t.TempDir(), "--slots", "2")
	replaceAgent := func(binary string) {
		install(binary)
		agent.from = len(agent.Log())
		agent.Signal(syscall.SIGHUP)
		c.joined(agent)
	}
	finish := startJob(t, c)
	require.Contains(t, c.succeeds("cluster", "upgrade-check"), "Next: upgrade n")
	c.roll(Binary(t))
	require.Contains(t, c.succeeds("cluster", "upgrade-check"), "All run dev")
	replaceAgent(Binary(t))
	replaceAgent(old)
	c.roll(old)
	finish()
}

// withNextRules builds the program with a higher version of the rules.
func withNextRules(t *testing.T) string {
	path, err := filepath.Abs("../../../../fsm/state.go")
	require.NoError(t, err)
	source, err := os.ReadFile(path)
	require.NoError(t, err)
	dir := t.TempDir()
	changed, overlay, binary := filepath.Join(dir, "state.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "muster")
	const constant = "const MachineVersion = "
	require.NoError(t, os.WriteFile(changed, bytes.Replace(source, []byte(constant), []byte(constant+"1 + "), 1), 0o600))
	require.NoError(t, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, path, changed), 0o600))
	require.NoError(t, build(binary, "muster/cmd/muster", "-overlay", overlay))
	return binary
}

// TestUpgrade_RulesMove: a server can go back until the rules have moved. Then it is refused.
func TestUpgrade_RulesMove(t *testing.T) {
	if os.Getenv("MUSTER_LONG") == "" {
		t.Skip("make test-upgrade: it builds a newer binary")
	}
	newer := withNextRules(t)
	c := New(t)
	startHost(t, c, "machine-a")
	finish := startJob(t, c)
	s := c.Leader()
	c.roll(newer)
	c.restartWith(s, Binary(t))
	require.Contains(t, c.succeeds("status"), fmt.Sprintf("the rules stay at version %d until %s", fsm.MachineVersion, s.Name))
	c.restartWith(s, newer)
	require.Contains(t, c.succeeds("cluster", "upgrade-check"), "begins with the next leader change")
	c.succeeds("cluster", "transfer-leader")
	c.Eventually("new rules", func() bool { return c.Status().GetState().GetMachineVersion() > fsm.MachineVersion })
	c.RequireConverged()

	require.Zero(t, s.Stop())
	s.binary = Binary(t)
	s.Start()
	require.Equal(t, 1, s.Ended())
	require.Contains(t, s.Log(), "muster: this binary is too old: the cluster has moved to rules of version")
	s.binary = newer
	s.Start()
	finish()
}
