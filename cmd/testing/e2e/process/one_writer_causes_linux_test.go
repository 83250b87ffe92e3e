package process

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// pair is a job whose first attempt has the writer on host a, and a peer that fails on request.
// The ranks of later attempts all write as b, wherever they run.
const pair = `#!/bin/sh
[ "$MUSTER_ATTEMPT" = 1 ] || BOX=b exec ./writer pair
[ "$BOX" != a ] || exec ./writer pair
until [ -e fail ]; do sleep 0.1; done
exit 1
`

// Each cause ends the attempt while the writer on the cut-off host still has some of its wait left.
func TestCut_EachCauseOfASuccessorWaits(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, cause := range []struct{ name, flags, command, history string }{
		{"failure", "--procs 2", "touch fail", "exited with code 1"},
		{"drain", "--procs 2", "muster drain c", "drain"},
		{"growth", "--procs 2:3 --grow-after 1s", "true", "grow"},
		{"preemption", "--procs 2 --preemptible", "muster submit --priority 1 --on box=c --cpus 4 -- true", "preempt"},
	} {
		t.Run(cause.name, func(t *testing.T) {
			inCutPool(t, func(p *cutPool) {
				p.must("cluster", "set", "min-run=1s", "preempt-wait=1s")
				p.addHost("b")
				p.addHost("c", "--label", "box=c")
				p.addHost("d")
				p.must("cordon", "b,d")
				p.write("pair.sh", pair)
				p.sh("muster submit --name pair --restart all --replace-after 8s --cpus 1 --procs-per-host 1 --distinct-hosts " +
					cause.flags + " -- ./pair.sh")
				p.awaitWrite("pair", "a")
				p.shows("Live", "world", "get", "pair")

				p.cable("a", false)
				p.sh("muster uncordon b,d && " + cause.command)
				p.awaitWrite("pair", "b")
				require.True(p.t, p.isPaused("pair"))
				p.shows(cause.history, "world", "history", "pair")

				p.cable("a", true)
				requireGone(t, p.Cluster, []int{p.firstPID("pair")})
				p.requireOneWriter("pair")
			})
		})
	}
}

// deafWriter has a rank 0 that notes its stop signal, and goes on writing.
const deafWriter = `#!/bin/sh
[ "$RANK" = 0 ] || exec sleep 500
echo "$BOX $$" >>train.starts
trap 'touch asked' TERM
while :; do echo $BOX >>train; sleep 0.1; done
`

// The run that a restart was to replace on its host is still in its grace when a drain moves it.
func TestCut_ADrainOvertakesARestartInPlace(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.write("deaf", deafWriter)
		p.sh("muster submit --name train --procs 2 --restart all --grace 5m -- ./deaf")
		p.awaitWrite("train", "a")
		p.addHost("b")
		p.sh("muster world restart train --ranks 0; until [ -e asked ]; do sleep 0.1; done; muster drain a")
		p.awaitWrite("train", "b")
		requireGone(t, p.Cluster, []int{p.firstPID("train")})
		p.requireOneWriter("train")
	})
}

// The keeper of the release cannot pause, so nothing waits for that. The next run on its host can.
func TestUpgrade_OnlyNewRunsArePaused(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	c := releasedCluster(t)
	a := startInstalledAgent(t, c, old, "machine-a")
	p := &cutPool{batchUser: batchPoolOn(t, c, 0).user(t)}
	p.write("writer", writer)
	submit := func(name string) {
		c.must("submit", "--name", name, "--restart", "all", "--cwd", p.dir, "--env", "BOX=any", "--", "./writer", name)
		p.awaitWrite(name, "any")
	}
	submit("old")
	c.roll(Binary(t))
	c.beginNewRules()
	a.reload(Binary(t))
	c.awaitSession("old")
	submit("new")
	startInstalledAgent(t, c, Binary(t), "machine-b")

	a.Signal(syscall.SIGSTOP)
	for _, name := range []string{"old", "new"} {
		c.Eventually("the successor of "+name, func() bool { return len(p.lines(name+".starts")) == 2 })
	}
	require.True(t, p.isPaused("new"))
	require.True(t, alive(p.firstPID("old")) && !p.isPaused("old"))
	a.Signal(syscall.SIGCONT)
	requireGone(t, c, []int{p.firstPID("old"), p.firstPID("new")})
	for _, name := range []string{"old", "new"} { // their keepers would outlive the agent
		c.must("world", "stop", name, "--grace", "0s", "--wait")
	}
}
