package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestHost_ReloadReapsCommands(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	a, _ := startHost(t, c, "a")
	c.create(t, "w", 1, "exec sleep 1000")
	c.wait(t, 0, "w", "live")
	// A splice holds the lock of the pipe while it waits for its source, as for a file on a dead
	// mount. The agent is still reading the earlier output by then.
	const command = `import os, signal, socket, sys
signal.alarm(45)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
silent = socket.socketpair()
print(os.getpid(), file=open(sys.argv[1] + "/0.pid", "w"), flush=True)
signal.sigwait([signal.SIGUSR1])
os.write(1, b"x")
os.mkdir(sys.argv[1] + "/written")
os.splice(silent[0].fileno(), 1, 1)`
	dir := t.TempDir()
	startExec(t, c, nil, "w/0", "--", need.DebianPython, "-c", command, dir)
	pid := pids(t, c, dir, 1)[0]
	keeper := parent(t, pid)
	a.Signal(syscall.SIGSTOP)
	require.NoError(t, syscall.Kill(pid, syscall.SIGUSR1))
	c.Eventually("the command to sleep in splice", func() bool {
		_, err := os.Stat(filepath.Join(dir, "written"))
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		return err == nil && strings.Contains(string(status), "(sleeping)")
	})
	a.Signal(syscall.SIGCONT)
	a.Signal(syscall.SIGHUP)
	c.Eventually("the agent to replace itself", func() bool { return strings.Contains(a.Log(), "rank goes on") })
	if c.awaitExec("w"); strings.Contains(a.Log(), "exec goes on") { // the reload came before the read
		require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	}
	c.Eventually("the keeper of the command to be reaped", func() bool { return errors.Is(syscall.Kill(keeper, 0), syscall.ESRCH) })
}

// With a command of `muster exec` to hand over, a reload first asks the next binary about its
// abilities. This binary does not answer, so the stop arrives in the middle of the reload.
func TestHost_StopOutranksAReloadInProgress(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	a := startInstalledAgent(t, c, Binary(t), "a")
	dir := c.create(t, "w", 1, "echo $$ >$DIR/0.pid; exec sleep 1000")
	rank := pids(t, c, dir, 1)
	c.awaitExec("w")
	_, command := startFamily(t, c, "w")
	asked, next := filepath.Join(dir, "asked"), filepath.Join(dir, "next")
	script := fmt.Sprintf("#!/bin/sh\ncase $* in *--help) touch '%s'; exec sleep 1000;; esac\nexec '%s' \"$@\"\n", asked, Binary(t))
	require.NoError(t, os.WriteFile(next, []byte(script), 0o600))
	a.install(next)

	a.Signal(syscall.SIGHUP)
	c.Eventually("the question to the next binary", func() bool {
		_, err := os.Stat(asked)
		return err == nil
	})
	require.NoError(t, syscall.Kill(a.run.PID(), syscall.SIGTERM)) // like systemd, spare its children
	require.Zero(t, a.Ended())
	requireGone(t, c, rank)
	requireGone(t, c, command)
}

// Three processes make the peak, since the kernel itself remembers that of the largest one.
func TestHost_PeakSurvivesACrash(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	a, state := startHost(t, c, "a")
	dir := c.create(t, "w", 1, `for i in 1 2 3; do `+need.DebianPython+` -c '
import os, time
held = b"x" * (20 << 20)
while not os.path.exists(os.environ["DIR"] + "/free"): time.sleep(0.05)' & done
wait; echo $$ >$DIR/0.pid; exec sleep 1000`)
	c.wait(t, 0, "w", "live")
	const peak = uint64(60 << 20)
	c.Eventually("the peak", func() bool { return c.firstRank("w").GetUsage().GetPeakMemoryBytes() >= peak })
	a.Kill()
	touch(t, dir, "free")
	pids(t, c, dir, 1)
	startHost(t, c, "a", "--state-dir", string(state))
	c.Eventually("a sample of the next agent", func() bool {
		used := c.firstRank("w").GetUsage()
		return used != nil && used.GetMemoryBytes() < peak && used.GetPeakMemoryBytes() >= peak
	})
	c.succeeds("world", "stop", "w", "--wait")
	require.GreaterOrEqual(t, c.firstRank("w").Assignment.Exit.Usage.GetPeakMemoryBytes(), peak)
}
