package process

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestBlame_HostCannotStart: the host is set aside with an alarm, its jobs run elsewhere without a
// restart, and it returns by itself.
func TestBlame_HostCannotStart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	logs := filepath.Join(t.TempDir(), "logs")
	bad, _ := startHost(t, c, "machine-a", "--log-dir", logs)
	good, _ := startHost(t, c, "machine-b")
	c.joined(bad, good)
	c.create(t, "before", 2, "exit 0")
	c.wait(t, 0, "before", "completed")
	require.NoError(t, os.Rename(logs, logs+".gone"))
	require.NoError(t, os.WriteFile(logs, nil, 0o600)) // a file is no directory, even for root

	c.create(t, "once", 2, "exit 0")
	c.wait(t, 0, "once", "completed")
	require.NotContains(t, c.history("once"), "started: on machine-a")
	c.shows(`(?m)^machine-a +set aside +0/2 .*not a directory`, "hosts")
	c.shows(`host machine-a is set aside .*not a directory`, "alarm", "list")
	c.create(t, "both", 4, "exit 0", "--restart", "all", "--max-restarts", "0")
	c.shows(`the pool has 2 hosts: 1 set aside`, "explain", "both")

	require.NoError(t, os.Remove(logs))
	c.wait(t, 0, "both", "completed")
	c.shows(`(?m)^machine-a +alive `, "hosts")
	_, out, _ := c.Muster("alarm", "list")
	require.NotContains(t, out, "set aside")
}

// TestBlame_RefusedWorldHoldsNoPort: a host returns although the world that it has refused got its
// only port. After the drain of that host, the world has no other host to move to.
func TestBlame_RefusedWorldHoldsNoPort(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	logs := t.TempDir()
	agent, _ := startHost(t, c, "machine-a", "--log-dir", logs, "--port-range", "28417") // no other test has it
	c.joined(agent)
	require.NoError(t, os.WriteFile(filepath.Join(logs, "w"), nil, 0o600))
	c.create(t, "w", 1, "exec sleep 1000", "--restart", "all")
	c.shows(`could not start it`, "explain", "w")
	require.NoError(t, os.Remove(filepath.Join(logs, "w")))
	c.wait(t, 0, "w", "live")

	out := c.succeeds("drain", "machine-a")
	require.Equal(t, "Host machine-a is drained. Requeued: w.\n", out)
	require.Zero(t, agent.Stop())
}

// TestBlame_HostFindsItsFault: no job has to meet a full disk first.
func TestBlame_HostFindsItsFault(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	disk := mount(t, "none", "tmpfs", "size=256k")
	ballast := fill(t, disk, 0)
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a", "--log-dir", disk)
	c.shows(`(?m)^machine-a +set aside .*--log-dir.*no space left on device`, "hosts")
	c.create(t, "w", 2, "echo hello")
	require.NoError(t, os.Remove(ballast))
	c.wait(t, 0, "w", "completed")
	require.Zero(t, agent.Stop())
}

// TestBlame_NoRestartIsUsed: the job has no restart to use, and survives what its host does to it.
func TestBlame_NoRestartIsUsed(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a")
	dir := c.create(t, "w", 1, `mkdir $DIR/new; echo $PPID $$ >$DIR/new/pids; trap 'exit $(cat $DIR/code)' TERM; mv $DIR/new $DIR/run
while :; do sleep 0.05; done`, "--restart", "all", "--max-restarts", "0")
	run := filepath.Join(dir, "run")
	kill := func(pid int, s syscall.Signal) { require.NoError(t, syscall.Kill(pid, s)) }
	for _, fault := range []struct {
		code int // with which the program answers SIGTERM
		do   func(keeper, program int)
	}{
		{0, func(keeper, _ int) { kill(keeper, syscall.SIGKILL) }},
		{1, func(int, int) { require.Zero(t, agent.Stop()); agent.Again() }},
		{0, func(keeper, _ int) { agent.Kill(); kill(keeper, syscall.SIGKILL); agent.Again() }}, // a quick reboot
		{0, func(keeper, program int) { kill(keeper, syscall.SIGTERM); kill(program, syscall.SIGTERM) }},
		{143, func(keeper, program int) { kill(keeper, syscall.SIGTERM); kill(program, syscall.SIGTERM) }},
	} {
		running := pids(t, c, run, 2)
		c.wait(t, 0, "w", "live")
		require.NoError(t, os.RemoveAll(run))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "code"), []byte(strconv.Itoa(fault.code)), 0o600))
		fault.do(running[0], running[1])
	}
	running := pids(t, c, run, 2)
	c.shows(`0 of 0 used`, "world", "get", "w")

	kill(running[1], syscall.SIGKILL) // the program alone
	require.Contains(t, c.wait(t, 1, "w", "completed"), "was ended by SIGKILL")
	require.Zero(t, agent.Stop())
}

// TestBlame_SlowCheck: other worlds start and stop while the check for one of them runs.
func TestBlame_SlowCheck(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	files := t.TempDir()
	agent, _ := startHost(t, c, "machine-a", "--check",
		"cd "+files+"; if mv slow checking; then while [ -e checking ]; do sleep 0.05; done; fi")
	c.create(t, "old", 1, "exec sleep 1000")
	c.wait(t, 0, "old", "live")
	touch(t, files, "slow")
	c.create(t, "checked", 1, "exit 0")
	c.Eventually("the check to run", func() bool {
		_, err := os.Stat(filepath.Join(files, "checking"))
		return err == nil
	})
	out := c.succeeds("world", "stop", "old", "--wait", "--timeout", "20s")
	require.Contains(t, out, "was ended by SIGTERM")
	c.create(t, "other", 1, "exit 0")
	c.wait(t, 0, "other", "completed")
	require.NotContains(t, c.history("checked"), "started")
	require.NoError(t, os.Remove(filepath.Join(files, "checking")))
	c.wait(t, 0, "checked", "completed")
	require.Zero(t, agent.Stop())
}

// TestBlame_StopTimesOut: a stop that a frozen agent did not carry out is not reported as done.
func TestBlame_StopTimesOut(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--stop-margin", "1s", "--lease", "1m", "--delivery-timeout", "1m")
	agent, _ := startHost(t, c, "machine-a")
	c.create(t, "w", 1, "exec sleep 1000")
	c.wait(t, 0, "w", "live")
	agent.Signal(syscall.SIGSTOP)
	code, _, errs := c.Muster("world", "stop", "w", "--wait", "--grace", "100ms", "--timeout", "30s")
	_, explained, _ := c.Muster("explain", "w")
	agent.Signal(syscall.SIGCONT)
	require.Contains(t, explained, "its stop has timed out: 1 rank did not answer and may still run")
	require.Equal(t, 4, code, errs)
	require.Contains(t, errs, "w/0 did not answer and may still run")
	require.Zero(t, agent.Stop())
}

// TestBlame_RunFailsAtOnce: muster run has no other machine, so it uses none of its restarts.
func TestBlame_RunFailsAtOnce(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	logs := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(logs, "0.log"), 0o700))
	require.NoError(t, os.Symlink(filepath.Join(logs, "nowhere"), filepath.Join(logs, "0.1.log")))
	run := Start(t, "run", "run", "--log-dir", logs, "--restart", "all", "--backoff", "1h", "--", "true")
	require.Equal(t, 93, run.Ended(), run.Log())
	require.Contains(t, run.Log(), "could not be started")
}
