package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// These tests start an agent again after something about its host has changed.

// slowToStop writes its process id, and takes a second to stop.
const slowToStop = `trap 'sleep 1; touch $DIR/saved; exit' TERM; echo $$ >$DIR/pid; while [ -d $DIR ]; do sleep 0.2; done`

// withDevice are the flags of an agent with one device.
var withDevice = []string{"--devices", "gpu", "--check", "true", "--keep", "1h"}

// runOnDevice runs slowToStop on that device.
func runOnDevice(t *testing.T, c *Cluster, world string, flags ...string) (dir string, pid int) {
	t.Helper()
	dir = c.create(t, world, 1, slowToStop, append([]string{"--devices", "1", "--grace", "20s"}, flags...)...)
	c.wait(t, 0, world, "live")
	return dir, pids(t, c, dir, 1)[0]
}

// queueAfter creates the world "next", which needs the device, and fails if a process still runs.
func queueAfter(t *testing.T, c *Cluster, pid int) {
	t.Helper()
	c.create(t, "next", 1, "! kill -0 "+strconv.Itoa(pid), "--devices", "1")
}

// againWith starts a program that has ended, with further flags.
func (p *Program) againWith(flags ...string) { p.start(slices.Concat(p.args, flags)) }

func TestHost_StateDirectoryIsLost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, tc := range map[string]struct{ emptied, other, frozen bool }{
		"new":              {other: true},
		"emptied":          {emptied: true},
		"emptied and new":  {emptied: true, other: true},
		"agent still runs": {emptied: true, frozen: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := OneServer(t, "--lease", "10s")
			first, state := startHost(t, c, "a", withDevice...)
			dir, pid := runOnDevice(t, c, "old")
			queueAfter(t, c, pid)
			if tc.emptied {
				c.Eventually("the removal", func() bool { return os.RemoveAll(string(state)) == nil })
			}
			if tc.frozen {
				first.Signal(syscall.SIGHUP)
				c.logs(first, "its state directory was emptied")
				first.Signal(syscall.SIGSTOP)
			} else {
				first.Kill()
			}
			flags := append([]string{"--take-over"}, withDevice...)
			if !tc.other {
				flags = append(flags, "--state-dir", string(state))
			}
			second, _ := startHost(t, c, "a", flags...)
			c.wait(t, 0, "next", "completed")
			require.FileExists(t, filepath.Join(dir, "saved"))
			require.Zero(t, second.Stop())
		})
	}
}

// TestHost_SharesItsMachine: the programs of another host and of another cluster have lost their
// agents. They neither end, nor hold up a rank with the same device.
func TestHost_SharesItsMachine(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, other := OneServer(t), OneServer(t)
	var left []int
	for name, cluster := range map[string]*Cluster{"b": c, "a": other} {
		agent, _ := startHost(t, cluster, name, withDevice...)
		_, pid := runOnDevice(t, cluster, "old")
		agent.Kill()
		left = append(left, pid)
	}
	agent, _ := startHost(t, c, "a", append([]string{"--take-over"}, withDevice...)...)
	c.create(t, "next", 1, "sleep 1.5", "--devices", "1")
	c.wait(t, 0, "next", "completed")
	require.True(t, alive(left[0]) && alive(left[1]))
	require.NotContains(t, agent.Log(), "earlier agent")
	require.Zero(t, agent.Stop())
}

// TestHost_StopsARankThatWaits: the program of the earlier agent takes its whole grace period.
func TestHost_StopsARankThatWaits(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	first, _ := startHost(t, c, "a")
	dir := c.create(t, "old", 1, `trap '' TERM; echo $$ >$DIR/pid; while [ -d $DIR ]; do sleep 0.2; done`, "--grace", "1h")
	pid := pids(t, c, dir, 1)[0]
	c.wait(t, 0, "old", "live")
	first.Kill()
	second, await := startService(t, "host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--take-over")
	c.joined(second)
	next := c.create(t, "next", 1, "touch $DIR/ran", "--grace", "1h")
	await("STATUS=ranks: 0; waiting for programs of an earlier agent")
	c.logs(second, "rank waits for a program of an earlier agent")
	c.must("world", "stop", "next", "--wait", "--timeout", "30s")
	require.NoFileExists(t, filepath.Join(next, "ran"))
	require.True(t, alive(pid))
	require.Zero(t, second.Stop())
}

func TestHost_RefusedStartEndsNothing(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "1m", "--delivery-timeout", "1m")
	agent, _ := startHost(t, c, "a", withDevice...)
	dir, pid := runOnDevice(t, c, "w")
	other, _ := startHost(t, c, "b")
	c.joined(other)
	agent.Kill()
	right := agent.args
	for _, wrong := range [][]string{{"--machine", "b"}, {"--machine", strings.Repeat("a", 300)}} {
		agent.start(slices.Concat(right, wrong))
		require.NotZero(t, agent.Ended())
		require.Contains(t, agent.Log()[agent.from:], "go on for --keep")
	}
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte(c.must("secret", "new")), 0o600))
	agent.start(slices.Concat(right, []string{"--secret-file", secret}))
	c.logs(agent, "the servers are not those of this host's cluster")
	require.Zero(t, agent.Stop())
	require.Contains(t, agent.Log()[agent.from:], "go on for --keep")

	agent.start(right)
	c.joined(agent)
	c.wait(t, 0, "w", "live")
	require.True(t, alive(pid))
	require.NoFileExists(t, filepath.Join(dir, "saved"))
	require.Zero(t, agent.Stop())
	require.Zero(t, other.Stop())
}

// TestHost_InterruptedWithWrongServers: an agent that has not joined ends programs only if the
// servers that it waits for are their own.
func TestHost_InterruptedWithWrongServers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, gone := OneServer(t), OneServer(t)
	agent, _ := startHost(t, c, "a", withDevice...)
	_, pid := runOnDevice(t, c, "w")
	agent.Kill()
	gone.Servers[0].Kill()
	agent, await := startService(t, slices.Concat(agent.args, []string{"--servers", gone.Addresses()})...)
	await("STATUS=ranks: 0; waiting for a leader")
	require.Zero(t, agent.Stop())
	require.Contains(t, agent.Log(), "go on for --keep")
	require.True(t, alive(pid))
}

func TestHost_Renamed(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for want, bound := range map[string]bool{"b": false, "a": true} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			c := OneServer(t, "--lease", "1m", "--delivery-timeout", "1m")
			var flags []string
			if bound {
				flags = []string{"--login", c.must("access", "add", "a", "--role", "host")}
			}
			agent, state := startHost(t, c, "a", flags...)
			dir := c.create(t, "w", 1, `echo $$ >$DIR/pid; echo before; until [ -e $DIR/end ]; do sleep 0.1; done; echo after`)
			c.wait(t, 0, "w", "live")
			c.must("cordon", "a")
			agent.Kill()

			copied := filepath.Join(t.TempDir(), "copy")
			require.NoError(t, exec.Command("cp", "-a", string(state), copied).Run())
			twin, _ := startHost(t, c, "c", "--state-dir", copied)
			require.Equal(t, 1, twin.Ended())
			require.Regexp(t, "has the key of host a|a is host a", twin.Log())

			agent.againWith("--machine", "b")
			c.joined(agent)
			require.Regexp(t, `^HOST.*\n`+want+` +cordoned +1/2 .*$`, c.must("hosts"))
			require.Regexp(t, `(?m)^0 +Alive .* `+want+` `, c.must("ps", "w"))
			_, out, errs := c.Muster("logs", "w/0")
			require.Equal(t, "before\n", out)
			require.NotContains(t, errs, "it has gone")
			touch(t, dir, "end")
			c.wait(t, 0, "w", "completed")
			require.Zero(t, agent.Stop())
		})
	}
}

func TestHost_NewAddress(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install iproute2, and allow user namespaces", "unshare", "-rnpf", "--mount-proc", "ip", "link", "set", "lo", "up")
	const script = `set -e; m=$0
ip link set lo up; ip address add 192.0.2.1/32 dev lo
$m server --insecure --data-dir data 2>server.log &
$m host --machine a --slots 2 --state-dir a 2>a.log &
$m world create long --procs 1 --timeout 30s -- sh -c 'echo $MASTER_ADDR >long; until [ -e end ]; do sleep 0.1; done' >&2
$m world wait long --for live --timeout 30s >&2
ip address del 192.0.2.1/32 dev lo; ip address add 192.0.2.2/32 dev lo
for _ in $(seq 60); do $m hosts -o json | grep -q 192.0.2.2 && break; sleep 0.5; done
$m world create next --procs 1 -- sh -c 'echo $MASTER_ADDR >next; touch end' >&2
for world in long next; do $m world wait $world --for completed --timeout 30s >&2; cat $world; done`
	cmd := exec.CommandContext(t.Context(), "unshare", "-rnpf", "--kill-child", "--mount-proc", "sh", "-c", script, Binary(t))
	cmd.Dir, cmd.Env, cmd.Stderr = t.TempDir(), append(os.Environ(), "MUSTER_INSECURE=1"), t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	require.Equal(t, "192.0.2.1\n192.0.2.2\n", string(out))
}

func TestSystemd_HostWaitsForItsLogin(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	invitation := c.must("access", "add", "a", "--role", "host")
	c.Servers[0].Kill()
	agent, await := startService(t, "host", "--state-dir", t.TempDir(), "--login", invitation)
	for range 2 {
		await("READY=1\nWATCHDOG=1\nSTATUS=waiting for a leader, to log in")
	}
	c.Servers[0].Start()
	await("STATUS=ranks: 0")
	c.joined(agent)
	require.Zero(t, agent.Stop())
}
