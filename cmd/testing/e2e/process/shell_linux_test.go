package process

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

// startShell runs `muster shell` in a window.
func startShell(t *testing.T, c *Cluster, by person, flags ...string) *window {
	t.Helper()
	return startWindow(t, c, func(cmd *exec.Cmd) {
		cmd.Args[1], cmd.Dir = "shell", by.dir
		cmd.Env = append(append(cmd.Env, "SHELL=/bin/sh"), by.env...)
	}, flags...)
}

// answers types a command, and waits for a text that the command itself must not contain.
func (w *window) answers(c *Cluster, command, text string) {
	w.t.Helper()
	c.in(w.t).Eventually("raw mode", func() bool { return w.modes().Lflag&unix.ICANON == 0 })
	w.press(command + "\r")
	w.shows(text)
}

func (w *window) notes(pattern string) {
	w.t.Helper()
	require.EventuallyWithT(w.t, func(t *assert.CollectT) { assert.Regexp(t, pattern, w.errs.String()) }, patience, 10*time.Millisecond)
}

func TestShell(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s", "--min-run", "1s")
	me := person{dir: t.TempDir(), env: []string{"LR=0.1"}}
	closed, _ := startHost(t, c, "closed", "--no-exec")
	c.joined(closed)
	t.Run("refuses bad input", func(t *testing.T) {
		startShell(t, c, me).ends(1, "^muster: .*--no-exec.*\n$")
		startExec(t, c, func(cmd *exec.Cmd) { cmd.Args[1] = "shell" }).ends(2, "^muster: .*not a terminal; .*\n$")
		startShell(t, c, me, "--array", "1-3").ends(2, "--array does not apply")
		startShell(t, c, me, "--procs", "1:2").ends(2, "give one number")
		startShell(t, c, me, "train").ends(2, "takes no arguments")
	})
	agent, _ := startHost(t, c, "a")
	c.joined(agent)

	t.Run("has the caller's surroundings, and ends the job", func(t *testing.T) {
		began := time.Now()
		w := startShell(t, c, me, "--name", "plain", "--needs", "fencing", "--label", "a=b")
		w.answers(c, "echo $0 $LR $(pwd) $TERM $(stty size)", "/bin/sh 0.1 "+me.dir+" vt100 31 101")
		t.Log("first answer after", time.Since(began))
		c.in(t).shows(`(?s)8h.*a=b`, "world", "get", "plain")
		startShell(t, c, me, "--name", "plain", "--needs", "fencing", "--label", "a=b").ends(1, "job plain exists")
		w.answers(c, `sh -c 'echo $LR-sleeps; exec sleep 1000'`, "0.1-sleeps")
		w.press("\x03")
		w.press("exit 7\r")
		w.ends(7, "^muster: plain runs on a\n$")
		require.Equal(t, w.before, w.modes())
		c.wait(t, 0, "plain", "completed")
	})
	t.Run("leaves the queue", func(t *testing.T) {
		w := startShell(t, c, me, "--gpus", "99")
		w.notes(`muster: shell-\d+ waits: \w`)
		w.press("\x03")
		w.ends(130, "interrupted")
		w = startShell(t, c, me, "--gpus", "99")
		w.notes("waits")
		require.NoError(t, w.Process.Signal(syscall.SIGHUP))
		w.ends(129, "")
		require.NotContains(t, c.must("queue"), "shell-")
	})
	t.Run("waits for its turn, and is canceled", func(t *testing.T) {
		c.create(t, "busy", 2, "exec sleep 1000", "--needs", "exec")
		w := startShell(t, c, me, "--name", "next", "--procs", "2")
		w.notes("next waits")
		c.must("cancel", "busy")
		w.answers(c, "echo $RANK of $WORLD_SIZE", "0 of 2")
		c.must("cancel", "next")
		w.ends(93, "\nmuster: next has ended: .*canceled.*\n$")
	})
	t.Run("warns of its time limit", func(t *testing.T) {
		w := startShell(t, c, me, "--name", "brief", "--time", "10m")
		w.answers(c, "echo $LR", "0.1")
		require.NotContains(t, w.errs.String(), "limit")
		c.must("world", "update", "brief", "--time", "5m")
		w.notes("brief reaches its time limit in [45]m")
		c.must("world", "update", "brief", "--time", "1s")
		w.ends(124, "\nmuster: brief has ended: reached its time limit of 1s; .*\n$")
	})
	t.Run("does not queue again after a preemption", func(t *testing.T) {
		w := startShell(t, c, me, "--name", "cheap", "--preemptible")
		w.answers(c, "echo $LR", "0.1")
		c.create(t, "urgent", 2, "true", "--priority", "1", "--needs", "exec")
		w.ends(93, "\nmuster: cheap has ended: preempted for job urgent; .*\n$")
		require.Equal(t, w.before, w.modes())
		c.wait(t, 0, "cheap", "ended")
	})
	t.Run("warns of a planned drain, and ends with a restore", func(t *testing.T) {
		without, queued := filepath.Join(me.dir, "without.state"), filepath.Join(me.dir, "queued.state")
		c.must("state", "save", without)
		w := startShell(t, c, me, "--name", "dropped")
		w.answers(c, "echo $LR", "0.1")
		c.must("drain", "a", "--by", "1h")
		w.notes("dropped ends in .*, when its host a is drained")
		c.must("state", "restore", without, "--yes")
		w.ends(93, "\nmuster: job dropped is gone: .*\n$")

		c.must("cordon", "a")
		w = startShell(t, c, me, "--name", "queued")
		w.notes("queued waits")
		c.must("state", "save", queued)
		c.must("uncordon", "a")
		w.answers(c, "echo $LR", "0.1")
		c.must("state", "restore", queued, "--yes")
		w.ends(93, "\nmuster: queued has ended: .*restored.*\n$")
	})
	agent.Stop()
}

// TestShell_AsUnixUser also has --private, the limit of a team, and a shell that the host lacks.
func TestShell_AsUnixUser(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newPeoplePool(t)
	p.host(t, "a", []string{"ann"})
	ann := p.add(t, "ann", "--role", "user", "--unix-user", "ann")
	ann.env = append(ann.env, "SHELL=/opt/no/fish")
	p.must("team", "set", "vision", "--default-time", "11h")
	w := startShell(t, p.Cluster, ann, "--name", "hers", "--private", "--env", "A=xyzzy")
	w.answers(p.Cluster, "echo $(id -un) $SHELL $HOME", "ann /bin/sh "+p.home("ann"))
	p.shows("11h", "world", "get", "hers")
	require.Contains(t, ann.must(t, "world", "get", "hers"), "xyzzy")
	require.NotContains(t, p.add(t, "olga", "--role", "operator").must(t, "world", "get", "hers"), "xyzzy")
	w.press("exit\r")
	w.ends(0, "")
	p.wait(t, 0, "hers", "completed")
}

// TestShell_CallerIsKilled: the job ends in each phase, although no client can stop it.
func TestShell_CallerIsKilled(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	c := New(t, "--lease", "10s")
	c.patience = 3 * time.Minute
	for name, gpus := range map[string]string{"never": "99", "late": "0"} {
		w := startShell(t, c, person{}, "--name", name, "--gpus", gpus)
		w.notes("waits")
		require.NoError(t, w.Process.Kill())
	}
	patient := startShell(t, c, person{}, "--name", "patient", "--gpus", "99")
	agent, _ := startHost(t, c, "a", "--slots", "4")
	stays := startShell(t, c, person{}, "--name", "stays")
	stays.answers(c, "A=1; echo $A-set", "1-set")
	dir := t.TempDir()
	w := startShell(t, c, person{dir: dir}, "--name", "runs", "--procs", "2")
	w.answers(c, `trap '' HUP TERM; sleep 1000 & echo $$ $! >pids; echo $RANK-set`, "0-set")
	processes := pids(t, c, dir, 2)
	require.NoError(t, w.Process.Kill())
	for _, name := range []string{"never", "late", "runs"} {
		c.shows(`Status: +(Stopped|Completed|Failed)`, "world", "get", name)
	}
	requireGone(t, c, processes)
	stays.answers(c, "echo $A-kept", "1-kept")
	patient.press("\x03")
	patient.ends(130, "interrupted")
	agent.Stop()
}

// TestShell_SurvivesLeaders kills one leader during the wait, and three under the open shell.
func TestShell_SurvivesLeaders(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	withoutLeader := func(do func()) {
		leader := c.Leader()
		leader.Kill()
		do()
		leader.Start()
		c.WaitReady()
	}
	w := startShell(t, c, person{}, "--name", "steady")
	w.notes("waits")
	var agent *Program
	withoutLeader(func() { agent, _ = startHost(t, c, "a") })
	w.answers(c, "n=0; echo kills=$n", "kills=0")
	for _, want := range []string{"kills=1", "kills=2", "kills=3"} {
		withoutLeader(func() { w.answers(c, "n=$((n + 1)); echo kills=$n", want) })
	}
	w.press("exit $n\r")
	w.ends(3, "")
	c.wait(t, 0, "steady", "completed")
	agent.Stop()
}
