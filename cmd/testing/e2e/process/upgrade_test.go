package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/transport/client"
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

// releasedCluster starts three servers of the release. A busy machine must cause neither an
// expiry nor an election, which could move the rules.
func releasedCluster(t *testing.T) *Cluster {
	old := oldRelease(t)
	flags := slices.Concat(settings, []string{"--election-timeout", "2s", "--lease", "10s", "--snapshot-bytes", "2000"})
	c := planned(t, client.Config{}, cluster.Plan{Size: 3, Flags: flags})
	for _, s := range c.Servers {
		s.binary = old
	}
	return c.startAll()
}

// clusterOfVersion1 is releasedCluster for tests of the step from rules of version 1.
func clusterOfVersion1(t *testing.T) *Cluster {
	if hasJobs(t) {
		t.Skip("it needs a release of version 1: make test-upgrade FROM=v1.0.0")
	}
	return releasedCluster(t)
}

// clusterBeforeVersion3 is releasedCluster for tests of the step to rules of version 3.
func clusterBeforeVersion3(t *testing.T) *Cluster {
	if hasVersion3(t) {
		t.Skip("it needs a release before version 3: make test-upgrade FROM=v1.1.0")
	}
	return releasedCluster(t)
}

// hasVersion3 reports whether the release has SSH, ulimits, resumed commands and all of a poolWork,
// as all from v1.2.0 on.
func hasVersion3(t *testing.T) bool {
	return strings.Contains(printed(t, exec.Command(oldRelease(t), "--help")), "\n  ssh-config ")
}

// hasJobs reports whether the release has submit, jobs, teams and uploads, as all from v1.1.0 on.
func hasJobs(t *testing.T) bool {
	return strings.Contains(printed(t, exec.Command(oldRelease(t), "--help")), "\n  submit ")
}

// rulesInForce returns the version of the rules.
func (c *Cluster) rulesInForce() (version uint32) {
	c.Eventually("a status", func() bool {
		version = c.Status().GetState().GetMachineVersion()
		return version > 0
	})
	return version
}

// beginNewRules is the last step for servers in runbooks/upgrade.md.
func (c *Cluster) beginNewRules() {
	c.t.Helper()
	if c.rulesInForce() < fsm.MachineVersion {
		require.Contains(c.t, c.succeeds("cluster", "upgrade-check", "--timeout", "30s"), "begins with the next leader change")
	}
	c.succeeds("cluster", "transfer-leader")
	c.Eventually("the rules of this binary", func() bool { return c.rulesInForce() == fsm.MachineVersion })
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
	a.install(binary)
	a.from = len(a.Log())
	a.Signal(syscall.SIGHUP)
	a.c.joined(a.Program)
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

// startTeamWork begins a teamWork with a binary, if the release has jobs. No program of it may
// restart.
func startTeamWork(t *testing.T, c *Cluster, binary string) (finish func()) {
	if !hasJobs(t) {
		return func() {}
	}
	w := teamWork{c, t, "vision", t.TempDir()}
	w.begin(binary)
	before := w.answers()
	return func() {
		c.awaitSession("vision-rl-trainer-0")
		// Servers of older rules do not say how a task has failed. Ours must know that of theirs, too.
		if c.rulesInForce() >= 5 {
			tasks := before["job get TEAM-sweep --tasks"].(map[string]any)["tasks"].([]any)
			tasks[1].(map[string]any)["failure"] = "FAILURE_EXIT"
		}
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
	version := strings.TrimSuffix(strings.Fields(c.must("version"))[1], ",")
	require.Contains(t, c.succeeds("cluster", "upgrade-check", "--timeout", "30s"), "All run "+version)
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
		t.Skip("the release has the rules of this binary: make test-upgrade FROM=AN-EARLIER-RELEASE")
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

// TestUpgrade_NewAgentTakesOverOldKeepers: the programs keep their process ids and their output,
// get signals, and end with their exit codes.
func TestUpgrade_NewAgentTakesOverOldKeepers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	const script = `trap 'echo signal in $$' USR1; trap 'echo stopped in $$; exit' TERM
echo started as $$; echo $PPID $$ >$DIR/pids
until [ -e $DIR/end ]; do sleep 0.1; done; echo failed in $$; exit 17`
	for _, way := range []string{"reload", "crash"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			c := OneServer(t, "--lease", "10s")
			agent := startInstalledAgent(t, c, old, "machine-a", "--slots", "4")
			dirs, ids := map[string]string{}, map[string][]int{}
			for _, world := range []string{"stopped", "later", "meanwhile"} {
				dirs[world] = c.create(t, world, 1, script, "--grace", "20s")
				c.wait(t, 0, world, "live")
				ids[world] = pids(t, c, dirs[world], 2)
			}
			if way == "reload" {
				touch(t, dirs["meanwhile"], "end")
				agent.reload(Binary(t))
			} else {
				agent.Kill()
				touch(t, dirs["meanwhile"], "end")
				requireGone(t, c, ids["meanwhile"][1:])
				agent.install(Binary(t))
				agent.Again()
				c.joined(agent.Program)
			}
			c.awaitSession("later")
			output := func(world string) string {
				return strings.ReplaceAll(c.must("logs", world+"/0"), strconv.Itoa(ids[world][1]), "PID")
			}
			for _, world := range []string{"stopped", "later"} {
				require.True(t, alive(ids[world][0]), "the old keeper has ended")
				c.succeeds("world", "signal", world, "USR1")
				c.Eventually("the signal", func() bool { return strings.Contains(output(world), "signal") })
			}
			c.succeeds("world", "stop", "stopped", "--wait", "--timeout", "30s")
			require.Equal(t, "started as PID\nsignal in PID\nstopped in PID", output("stopped"))
			touch(t, dirs["later"], "end")
			for world, want := range map[string]string{"later": "signal in PID\nfailed in PID", "meanwhile": "failed in PID"} {
				require.Contains(t, c.wait(t, 1, world, "completed"), "exited with code 17")
				require.Equal(t, "started as PID\n"+want, output(world))
			}
			c.create(t, "next", 4, "true")
			c.wait(t, 0, "next", "completed")
			require.Zero(t, agent.Stop())
			requireGone(t, c, slices.Concat(ids["stopped"], ids["later"], ids["meanwhile"]))
		})
	}
}
