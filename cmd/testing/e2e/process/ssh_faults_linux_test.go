package process

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/proxy"

	"muster/cmd/testing/need"
)

// gatedSSH waits for a file after each of three parts of its input, so that no copy ends too early.
const gatedSSH = `mkfifo input; exec 3<&0
{ for n in 0 1 2; do stdbuf -o0 head -c %d; until [ -e gate$n ]; do sleep 0.05; done; done; cat; } <&3 >input &
exec ssh -F config "$@" <input`

// TestSSH_OutlivesLeaders kills three leaders during one rsync, of 1 GiB with MUSTER_LONG=1. A
// shell and a forward are open meanwhile.
func TestSSH_OutlivesLeaders(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	size := int64(16 << 20)
	if os.Getenv("MUSTER_LONG") != "" {
		size = 1 << 30
	}
	c, there := New(t, "--lease", "10s"), DiskDir(t)
	l := newLaptop(t, c)
	startHost(t, c, "a")
	c.create(t, "w", 2, "exec sleep 1000", "--cwd", there, "--env", "HOME="+there)
	c.wait(t, 0, "w", "live")
	source, target := filepath.Join(there, "source"), filepath.Join(there, "target")
	writeNoise(t, source, size)
	copied := func() int64 {
		if info, err := os.Stat(target); err == nil {
			return info.Size()
		}
		return 0
	}
	shell := l.window(t, "exec ssh w.muster")
	shell.press("kept=40; echo =$kept\n")
	shell.shows("=40")
	forward := Start(t, "forward", "forward", "--servers", c.Addresses(), "w", "0:"+serveChecksums(t, "tcp", "127.0.0.1:0"))
	address, leader := c.forwardsTo(forward, "a"), c.Leader()

	require.NoError(t, os.WriteFile(filepath.Join(l.dir, "gated"), fmt.Appendf(nil, gatedSSH, size/4), 0o600))
	rsync := l.start(t, fmt.Sprintf("exec rsync --inplace --blocking-io -e 'sh gated' '%s' w.muster:target", source))
	defer func() { t.Logf("messages of rsync: %q", &rsync.errs) }()
	reaches := func(goal int64) {
		for before := copied(); before < goal; before = copied() {
			c.Eventually(fmt.Sprint("rsync to get beyond byte ", before), func() bool { return copied() > before })
		}
	}
	for kills := range int64(3) {
		reaches(kills*size/4 + size/64)
		leader.Kill()
		shell.press("echo =$((kept += 1))\r")
		shell.shows(fmt.Sprint("=", 41+kills))
		leader.Again()
		c.WaitReady()
		leader = c.Leader()
		touch(t, l.dir, fmt.Sprint("gate", kills))
	}
	reaches(size)
	rsync.ends(0, "^$")
	l.prints(t, fmt.Sprintf("cmp '%s' '%s'", source, target), "")
	shell.press("exit $kept\r")
	shell.ends(43, "")
	requireChecksum(t, proxy.Direct, address)
	require.NotContains(t, forward.Log(), "waiting to forward")
}

// TestForward_LeavesALostHost: a frozen agent closes no connection.
func TestForward_LeavesALostHost(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-ways")
	c := OneServer(t, "--lease", "5s")
	a, _ := startHost(t, c, "a")
	c.create(t, "w", 2, "exec sleep 1000", "--restart", "all")
	forward := Start(t, "forward", "forward", "--servers", c.Addresses(), "w", "0:"+serveChecksums(t, "tcp", "127.0.0.1:0"))
	c.forwardsTo(forward, "a")
	b, _ := startHost(t, c, "b")
	c.joined(b)
	a.Signal(syscall.SIGSTOP)
	defer a.Signal(syscall.SIGCONT)
	requireChecksum(t, proxy.Direct, c.forwardsTo(forward, "b"))
}

// TestSSH_PreemptedTask: a connection ends with its rank, and a forward waits for the next one.
func TestSSH_PreemptedTask(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-ways")
	c := OneServer(t, "--lease", "10s", "--min-run", "1s")
	l := newLaptop(t, c)
	startHost(t, c, "a")
	c.must("submit", "--name", "w", "--array", "0-1%1", "--preemptible", "--", "sleep", "1000")
	forward := Start(t, "forward", "forward", "--servers", c.Addresses(), "w-1", "0:"+serveChecksums(t, "tcp", "127.0.0.1:0"))
	c.forwardWaits(forward)
	l.refused(t, "w-1.muster", "waits for its turn")
	c.must("cancel", "w-0")
	c.forwardsTo(forward, "a")
	open := l.start(t, "ssh w-1.muster 'echo up; sleep 1000'")
	c.Eventually("the session", func() bool { return open.out.String() == "up\n" })

	c.create(t, "urgent", 2, "exec sleep 1000", "--priority", "1")
	open.ends(255, "^muster: .*has ended")
	c.forwardWaits(forward)
	c.must("cancel", "urgent")
	requireChecksum(t, proxy.Direct, c.forwardsTo(forward, "a"))
	l.prints(t, "ssh w-1.muster printenv MUSTER_ARRAY_INDEX", "1")
	c.must("cancel", "w-1")
	require.Zero(t, forward.Ended())
}

// TestForward_FollowsAJobThatRestarts: the replica's world has failed, and the next one has to wait
// until the other role has stopped.
func TestForward_FollowsAJobThatRestarts(t *testing.T) {
	t.Parallel()
	need.Long(t, "test-ways")
	c, dir := OneServer(t, "--lease", "10s"), t.TempDir()
	l := newLaptop(t, c)
	startHost(t, c, "a")
	const file = `name: w
on-failure: restart-job
grace: 5m
roles:
  fails: {command: "until test -e ready && rm fail; do sleep 0.1; done; exit 3"}
  slow: {command: "trap 'until test -e stop; do sleep 0.1; done; exit' TERM; touch ready; sleep 1000 & wait"}
`
	require.NoError(t, os.WriteFile(filepath.Join(dir, "job.yaml"), []byte(file), 0o600))
	c.must("submit", "-f", filepath.Join(dir, "job.yaml"), "--cwd", dir)
	forward := Start(t, "forward", "forward", "--servers", c.Addresses(), "w-fails-0", "0:"+serveChecksums(t, "tcp", "127.0.0.1:0"))
	c.forwardsTo(forward, "a")
	touch(t, dir, "fail")
	c.shows("Restarting", "job", "get", "w")
	l.refused(t, "w-fails-0.muster", "; see 'muster ")
	c.forwardWaits(forward)
	touch(t, dir, "stop")
	requireChecksum(t, proxy.Direct, c.forwardsTo(forward, "a"))
	c.must("cancel", "w")
	require.Zero(t, forward.Ended())
}
