package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/transport/client"
	"muster/transport/version"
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

// oldRelease returns the binary of the release that upgrades start from, or skips the test. It
// lies in its source tree, beside the program "member" that was built there.
func oldRelease(t *testing.T) string {
	old := os.Getenv("MUSTER_OLD_BINARY")
	if old == "" {
		t.Skip("it needs the binary of a release: make test-upgrade")
	}
	return old
}

// releasedCluster starts three servers of the release.
func releasedCluster(t *testing.T) *Cluster { return clusterOf(t, oldRelease(t), 3) }

// clusterOf starts the servers of a binary. A busy machine must cause neither an expiry nor an
// election, which could move the rules.
func clusterOf(t *testing.T, binary string, size int, flags ...string) *Cluster {
	flags = slices.Concat(settings, []string{"--election-timeout", "2s", "--lease", "10s", "--snapshot-bytes", "2000"}, flags)
	c := planned(t, client.Config{}, cluster.Plan{Size: size, Flags: flags})
	for _, s := range c.Servers {
		s.binary = binary
	}
	return c.startAll()
}

// releasedServer starts one server of a binary, and uses the command line of that binary too. So it
// suits a release of any age.
func releasedServer(t *testing.T, binary string, flags ...string) *Cluster {
	c := clusterOf(t, binary, 1, append([]string{quickElections}, flags...)...)
	c.commandLine = binary
	return c
}

// upgradeAtOnce stops all servers, and starts them with this binary. From then on, the cluster uses
// the command line of this binary.
func (c *Cluster) upgradeAtOnce() {
	c.t.Helper()
	for _, s := range c.Servers {
		require.Zero(c.t, s.Stop())
		s.binary = Binary(c.t)
	}
	c.commandLine = ""
	c.startAll()
	c.Eventually("rules under which this binary serves", func() bool { return c.rulesInForce() >= version.Oldest })
}

func (c *Cluster) awaitNewRules() {
	c.t.Helper()
	c.Eventually("the rules of this binary", func() bool { return c.rulesInForce() == fsm.MachineVersion })
}

// rulesInForce returns the version of the rules.
func (c *Cluster) rulesInForce() (rules uint32) {
	c.Eventually("a status", func() bool {
		rules = c.Status().GetState().GetMachineVersion()
		return rules > 0
	})
	return rules
}

// beginNewRules is the last step for servers in runbooks/upgrade.md.
func (c *Cluster) beginNewRules() {
	c.t.Helper()
	if c.rulesInForce() < fsm.MachineVersion {
		require.Contains(c.t, c.succeeds("cluster", "upgrade-check", "--timeout", "30s"), "begins with the next leader change")
	}
	c.succeeds("cluster", "transfer-leader")
	c.awaitNewRules()
	c.RequireConverged()
}

// installedAgent is an agent with an identity of its own, whose binary a test can replace.
type installedAgent struct {
	*Program
	c *Cluster
}

func startInstalledAgent(t *testing.T, c *Cluster, binary, name string, flags ...string) installedAgent {
	a := installedAgent{&Program{binary: filepath.Join(t.TempDir(), "muster")}, c}
	a.init(t, name)
	a.install(binary)
	invitation := c.must("access", "add", name, "--role", "host")
	a.start(append([]string{"host", "--servers", c.Addresses(), "--machine", name, "--state-dir", t.TempDir(), "--slots", "2",
		"--login", invitation, "--keep", "30s"}, flags...))
	c.joined(a.Program)
	return a
}

func (a installedAgent) install(binary string) {
	content, err := os.ReadFile(binary)
	require.NoError(a.t, err)
	syscall.ForkLock.RLock() // a child of another test must not inherit the open file: "text file busy"
	defer syscall.ForkLock.RUnlock()
	require.NoError(a.t, errors.Join(os.WriteFile(a.binary+".new", content, 0o700), os.Rename(a.binary+".new", a.binary)))
}

// reload is the step for hosts in runbooks/upgrade.md.
func (a installedAgent) reload(binary string) {
	a.beginReload(binary)
	a.c.joined(a.Program)
}

func (a installedAgent) beginReload(binary string) {
	a.install(binary)
	a.from = len(a.Log())
	a.Signal(syscall.SIGHUP)
}

// awaitSession waits until the host of a world answers the leader. An agent opens its session after
// it has logged its join, and signals and commands do not wait for that.
func (c *Cluster) awaitSession(world string) {
	c.t.Helper()
	c.shows("to 1 of 1 ", "world", "signal", world, "CONT")
}

// startGoMember joins a world with a build of deploy/member.
func startGoMember(t *testing.T, c *Cluster, binary, world, rank string, flags ...string) *Program {
	member := startBinary(t, binary, world+"-"+rank, append([]string{"-servers", c.Addresses(), "-world", world, "-rank", rank}, flags...)...)
	c.Eventually("a member of "+world, func() bool { return strings.Contains(member.Log(), "joined "+world) })
	return member
}

// startTeamWork begins a teamWork with a binary. No program of it may restart.
func startTeamWork(t *testing.T, c *Cluster, binary string) (finish func()) {
	w := teamWork{c, t, "vision", t.TempDir()}
	w.begin(binary)
	before := w.answers()
	return func() {
		c.awaitSession("vision-rl-trainer-0")
		w.requireWhole(before)
		require.Equal(t, "0.25", w.member(binary, "exec TEAM-rl-trainer-0", "--", "printenv", "RATE"))
		w.release()
		w.finish(1, "new")
	}
}

// startWork is startJob with a member of the old SDK beside it, which must keep its incarnation. It
// adds the work of a team, from the command line of the release.
func startWork(t *testing.T, c *Cluster) (finish func()) {
	finishJob := startJob(t, c)
	c.succeeds("world", "create", "members", "--procs", "1")
	member := startGoMember(t, c, filepath.Join(filepath.Dir(oldRelease(t)), "member"), "members", "0")
	finishTeam := startTeamWork(t, c, oldRelease(t))
	return func() {
		finishTeam()
		finishJob()
		c.wait(t, 0, "members", "live")
		c.succeeds("world", "stop", "members", "--wait", "--reason", "upgraded", "--timeout", "30s")
		require.Zero(t, member.Ended())
		require.Contains(t, member.Log(), "upgraded")
		require.NotContains(t, c.history("members"), "expired")
		require.Equal(t, 1, strings.Count(c.history("members"), "joined"), c.history("members"))
	}
}

// TestUpgrade_FromTheLastRelease: a job runs while its servers and its host go from the
// release to this binary, and back.
func TestUpgrade_FromTheLastRelease(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
	agent := startInstalledAgent(t, c, old, "machine-a", teamHost...)
	finish := startWork(t, c)
	rules := c.rulesInForce()
	require.Contains(t, c.succeeds("cluster", "upgrade-check", "--timeout", "30s"), "Next: upgrade n")
	c.roll(Binary(t))
	number := strings.TrimSuffix(strings.Fields(c.must("version"))[1], ",")
	require.Contains(t, c.succeeds("cluster", "upgrade-check", "--timeout", "30s"), "All run "+number)
	agent.reload(Binary(t))
	require.Equal(t, rules, c.rulesInForce())
	agent.reload(old)
	c.roll(old)
	finish()
}

// TestUpgrade_RulesMove: a job runs through the whole upgrade. A server can go back until the rules
// have moved. Then it is refused.
func TestUpgrade_RulesMove(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old, c := oldRelease(t), releasedCluster(t)
	rules := c.rulesInForce()
	if rules == fsm.MachineVersion {
		t.Skip("the release has the rules of this binary; see \"How to change a rule\" in fsm/doc.go")
	}
	agent := startInstalledAgent(t, c, old, "machine-a", teamHost...)
	finish := startWork(t, c)
	s := c.Leader()
	c.roll(Binary(t))
	c.restartWith(s, old)
	require.Contains(t, c.succeeds("status"), fmt.Sprintf("the rules stay at version %d until %s", rules, s.Name))
	c.restartWith(s, Binary(t))
	require.Equal(t, rules, c.rulesInForce())
	c.beginNewRules()

	require.Zero(t, s.Stop())
	s.binary = old
	s.Start()
	require.Equal(t, 1, s.Ended())
	require.Contains(t, s.Log()[s.from:], "muster: this binary is too old: the cluster has moved to rules of version")
	s.binary = Binary(t)
	s.Start()
	agent.reload(Binary(t))
	finish()
}
