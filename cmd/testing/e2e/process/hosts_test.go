package process

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// hostDir is what an agent of a test has.
type hostDir string

// startHost starts the agent of a host of that name, which has room for two ranks. args are further
// flags.
func startHost(t *testing.T, c *Cluster, machine string, args ...string) (*Program, hostDir) {
	t.Helper()
	dir := t.TempDir()
	args = append([]string{"host", "--servers", c.Addresses(), "--machine", machine, "--state-dir", dir, "--slots", "2"}, args...)
	return Start(t, machine, args...), hostDir(dir)
}

// joined waits until agents have joined since they were started or asked to replace themselves.
func (c *Cluster) joined(agents ...*Program) {
	c.t.Helper()
	for _, agent := range agents {
		c.Eventually(agent.name+" to join", func() bool { return strings.Contains(agent.Log()[agent.from:], " joined: ") })
	}
}

// create creates a world of programs with two ranks per host. They leave their results below DIR.
func (c *Cluster) create(t *testing.T, world string, procs int, script string, flags ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	args := append([]string{"world", "create", world, "--procs", strconv.Itoa(procs), "--procs-per-host", "2", "--env", "DIR=" + dir}, flags...)
	code, _, errs := c.Muster(append(args, "--", "sh", "-c", script)...)
	require.Zero(t, code, errs)
	return dir
}

// wait runs `muster world wait` and requires the exit code.
func (c *Cluster) wait(t *testing.T, want int, world, until string) (text string) {
	t.Helper()
	code, out, errs := c.Muster("world", "wait", world, "--for", until, "--timeout", "30s")
	require.Equal(t, want, code, "%s%s", out, errs)
	return out + errs
}

// pids waits until the files below dir hold this many process ids, and returns them.
func pids(t *testing.T, c *Cluster, dir string, want int) []int {
	t.Helper()
	var found []int
	c.Eventually(fmt.Sprintf("%d process ids", want), func() bool {
		found = nil
		files, _ := filepath.Glob(filepath.Join(dir, "*"))
		for _, f := range files {
			b, _ := os.ReadFile(f)
			for _, word := range strings.Fields(string(b)) {
				if pid, err := strconv.Atoi(word); err == nil {
					found = append(found, pid)
				}
			}
		}
		return len(found) == want
	})
	return found
}

// touch creates a file for which a program waits.
func touch(t *testing.T, dir, name string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
}

func alive(pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !regexp.MustCompile(`\) [ZX] `).Match(b)
}

// requireGone waits until a member has ended because its world does not exist.
func requireGone(t *testing.T, c *Cluster, pids []int) {
	t.Helper()
	require.NotEmpty(t, pids)
	for _, pid := range pids {
		c.Eventually(fmt.Sprintf("process %d to be gone", pid), func() bool { return !alive(pid) })
	}
}

// family forks a child, and a grandchild in a session of its own that ignores what can be ignored
// and whose parent has gone; all three write their process ids.
const family = `
echo $$ > $DIR/$RANK.parent
sh -c 'echo $$ > $DIR/$RANK.child; sleep 1000' &
(setsid sh -c 'trap "" TERM HUP INT; echo $$ > $DIR/$RANK.daemon; while :; do sleep 1000; done' &)
wait
`

// TestPrograms: programs misbehave on two agents.
func TestPrograms(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--stop-margin", "5s")
	a, dirA := startHost(t, c, "machine-a")
	b, _ := startHost(t, c, "machine-b", "--keep", "500ms")

	t.Run("floods its output and leaves a daemon", func(t *testing.T) {
		dir := c.create(t, "flood", 4, `
(setsid sh -c 'trap "" TERM HUP INT; echo $$ > $DIR/$RANK.daemon; while :; do sleep 1000; done' &)
i=0; while [ $i -lt 50000 ]; do echo "rank $RANK says a lot, and this is number $i"; i=$((i+1)); done
while ! [ -s $DIR/$RANK.daemon ]; do sleep 0.05; done`)
		require.Contains(t, c.wait(t, 0, "flood", "completed"), "Job flood is Completed")
		requireGone(t, c, pids(t, c, dir, 4))
		logs, err := filepath.Glob(filepath.Join(string(dirA), "logs", "flood", "*", "*.log"))
		require.NoError(t, err)
		require.Len(t, logs, 2)
		rank := strings.TrimSuffix(filepath.Base(logs[0]), ".log")
		code, out, errs := c.Muster("logs", "flood/"+rank, "--state-dir", string(dirA), "-n", "1")
		require.Zero(t, code, errs)
		require.Equal(t, "rank "+rank+" says a lot, and this is number 49999\n", out)
	})

	t.Run("ignores that it is asked to end", func(t *testing.T) {
		dir := c.create(t, "deaf", 4, `trap 'echo asked >> $DIR/$RANK.asked' TERM; echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`)
		c.wait(t, 0, "deaf", "live")
		running := pids(t, c, dir, 4)
		code, out, errs := c.Muster("world", "stop", "deaf", "--wait", "--grace", "3s", "--timeout", "30s")
		require.Zero(t, code, errs)
		for _, pid := range running {
			require.False(t, alive(pid), "process %d is left when the stop is over:\n%s", pid, out)
		}
		for rank := range 4 {
			text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("%d.asked", rank)))
			require.NoError(t, err)
			require.Equal(t, "asked\n", string(text), "rank %d was asked twice", rank)
		}
		require.Contains(t, c.wait(t, 0, "deaf", "ended"), "Stopped")
	})

	t.Run("is not there", func(t *testing.T) {
		code, _, errs := c.Muster("world", "create", "missing", "--procs", "4", "--procs-per-host", "2", "--", "no-such-program")
		require.Zero(t, code, errs)
		text := c.wait(t, 1, "missing", "completed")
		require.Regexp(t, `job missing .* will not be completed: it is Failed`, text)
		require.Regexp(t, `rank [0-3] on machine-[ab] could not be started: program "no-such-program" was not found in PATH`, text)
		code, out, errs := c.Muster("explain", "missing")
		require.Zero(t, code, errs)
		require.Regexp(t, `why: rank [0-3] on machine-[ab] could not be started: program "no-such-program" was not found in PATH`, out)
	})

	t.Run("works in its directory", func(t *testing.T) {
		cwd := t.TempDir()
		c.create(t, "there", 4, `[ . -ef "$WANT" ]`, "--cwd", cwd, "--env", "WANT="+cwd)
		c.wait(t, 0, "there", "completed")
	})

	t.Run("has no directory to work in", func(t *testing.T) {
		code, _, errs := c.Muster("world", "create", "cwd", "--procs", "4", "--procs-per-host", "2", "--cwd", "/no/such/directory", "--", "true")
		require.Zero(t, code, errs)
		require.Contains(t, c.wait(t, 1, "cwd", "completed"), `working directory "/no/such/directory" does not exist on this machine`)
	})

	t.Run("one rank fails", func(t *testing.T) {
		dir := c.create(t, "fails", 4, `
trap 'touch $DIR/$RANK.stopped; exit' TERM
echo $$ > $DIR/$RANK.pid
if [ $RANK = 2 ]; then while [ $(ls $DIR | wc -l) -lt 4 ]; do sleep 0.05; done; echo the data are bad >&2; exit 17; fi
while :; do sleep 0.1; done`, "--grace", "20s")
		text := c.wait(t, 1, "fails", "completed")
		require.Contains(t, text, "the data are bad")
		requireGone(t, c, pids(t, c, dir, 4))
		code, out, errs := c.Muster("explain", "fails")
		require.Zero(t, code, errs)
		require.Regexp(t, `why: rank 2 on machine-[ab] exited with code 17`, out)
		require.Contains(t, out, "the data are bad")
		stopped, err := filepath.Glob(filepath.Join(dir, "*.stopped"))
		require.NoError(t, err)
		require.Len(t, stopped, 3, "the others were not asked to end")
	})

	t.Run("no agent comes back", func(t *testing.T) {
		dir := c.create(t, "killed", 4, family, "--replace-after", "1s")
		c.wait(t, 0, "killed", "live")
		all := pids(t, c, dir, 12)
		b.Kill()
		killed := 0
		c.Eventually("half of the processes to be gone, after --keep", func() bool {
			killed = 0
			for _, pid := range all {
				if !alive(pid) {
					killed++
				}
			}
			return killed == 6
		})
		// The host is lost when its lease is over, and the cluster stops what is left of the world.
		text := c.wait(t, 1, "killed", "completed")
		require.Contains(t, text, "machine-b")
		requireGone(t, c, all)
	})
	require.True(t, a.Running())
	require.Zero(t, a.Stop())
}

// TestHost_LogIsIncomplete: the exit code of the agent says so. A folder is where the log would be
// rotated to, which stands for a disk that fails.
func TestHost_LogIsIncomplete(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	a, _ := startHost(t, c, "machine-a", "--world", "w", "--log-bytes", "100")
	c.create(t, "w", 1, `log=$(readlink /proc/$PPID/fd/* | grep '/0.log$'); mkdir -p "$log.1/x"
echo one; until [ -s "$log" ]; do sleep 0.05; done; seq 1000`)
	c.wait(t, 0, "w", "completed")
	require.Equal(t, 1, a.Ended())
	require.Contains(t, a.Log(), "muster: world w: the log of rank 0 is incomplete: rename ")
}

// TestWorldSignal: a signal reaches the programs, and not the processes that they have started.
func TestWorldSignal(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a", "--world", "w")
	defer agent.Stop()
	dir := c.create(t, "w", 2, `trap 'echo $RANK >>$DIR/got' USR1; echo up >$DIR/up.$RANK; while :; do sleep 0.1; done`)
	c.wait(t, 0, "w", "live")
	c.Eventually("both traps", func() bool {
		up, _ := filepath.Glob(filepath.Join(dir, "up.*"))
		return len(up) == 2
	})
	got := func() string {
		text, _ := os.ReadFile(filepath.Join(dir, "got"))
		return string(text)
	}
	out := c.succeeds("world", "signal", "w/1", "USR1")
	require.Equal(t, "Sent SIGUSR1 to 1 of 1 running rank.\n", out)
	c.Eventually("the signal", func() bool { return got() == "1\n" })
	out = c.succeeds("world", "signal", "w", "sigusr1")
	require.Equal(t, "Sent SIGUSR1 to 2 of 2 running ranks.\n", out)
	c.Eventually("both signals", func() bool { return len(got()) == 6 })
}

func parent(t *testing.T, pid int) int {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	require.NoError(t, err)
	var state string
	var ppid int
	_, err = fmt.Sscan(string(stat[bytes.LastIndexByte(stat, ')')+1:]), &state, &ppid)
	require.NoError(t, err)
	return ppid
}

// children returns the processes that a process has started, with those that it has not reaped.
func children(t *testing.T, pid int) (pids []int) {
	t.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	require.NoError(t, err)
	for _, thread := range threads {
		text, _ := os.ReadFile(thread)
		for _, word := range strings.Fields(string(text)) {
			child, err := strconv.Atoi(word)
			require.NoError(t, err)
			pids = append(pids, child)
		}
	}
	return pids
}

// TestHost_AgentIsReplaced: an agent is killed, and replaces itself at SIGHUP. Its ranks keep their
// processes, and one that ends meanwhile is reported by the next agent.
func TestHost_AgentIsReplaced(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	a, dirA := startHost(t, c, "machine-a", "--slots", "4")
	dir := c.create(t, "w", 3, `
echo $$ > $DIR/$RANK.pid
while ! [ -e $DIR/$RANK.end ]; do sleep 0.05; done
echo "rank $RANK ends"`, "--procs-per-host", "3")
	c.wait(t, 0, "w", "live")
	before := pids(t, c, dir, 3)
	end := func(rank int) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d.end", rank)), nil, 0o600))
	}

	keeper := parent(t, before[2])
	agent := parent(t, keeper)
	c.Eventually("a keeper for the slot that is free", func() bool { return len(children(t, agent)) == 4 })

	for range 50 { // some come while it does so
		a.Signal(syscall.SIGHUP)
		time.Sleep(time.Millisecond)
	}
	c.Eventually("the agent to replace itself", func() bool { return strings.Count(a.Log(), "rank goes on") >= 3 })
	require.Equal(t, before, pids(t, c, dir, 3))
	require.False(t, slices.ContainsFunc(children(t, agent), func(pid int) bool { return !alive(pid) }), "the agent has left a zombie")
	end(2)
	c.Eventually("the agent to reap the keeper of rank 2", func() bool { return errors.Is(syscall.Kill(keeper, 0), syscall.ESRCH) })

	a.Kill()
	end(0)
	c.Eventually("rank 0 to end", func() bool { return !alive(before[0]) })
	time.Sleep(5 * time.Second) // longer than the lease
	require.True(t, alive(before[1]))
	a, _ = startHost(t, c, "machine-a", "--slots", "3", "--state-dir", string(dirA))
	c.wait(t, 0, "w", "live")
	end(1)
	c.wait(t, 0, "w", "completed")
	for rank := range 3 {
		out := c.succeeds("logs", fmt.Sprintf("w/%d", rank), "--state-dir", string(dirA))
		require.Equal(t, fmt.Sprintf("rank %d ends\n", rank), out)
	}
	c.Eventually("the agent to forget the ranks", func() bool {
		left, err := os.ReadDir(filepath.Join(string(dirA), "ranks"))
		return err == nil && len(left) == 0
	})
	require.Zero(t, a.Stop())
}

// TestHost_TwoAgentsWithOneName: a second agent of the same name is refused while the first one
// lives, and replaces it with --take-over.
func TestHost_TwoAgentsWithOneName(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	first, _ := startHost(t, c, "machine-a")
	dir := c.create(t, "w", 2, family)
	c.wait(t, 0, "w", "live")
	before := pids(t, c, dir, 6)

	second, _ := startHost(t, c, "machine-a")
	require.Equal(t, 1, second.Ended())
	require.Regexp(t, `another agent is host machine-a, .* \(--take-over\)`, second.Log())
	for _, pid := range before {
		require.True(t, alive(pid))
	}

	third, _ := startHost(t, c, "machine-a", "--take-over")
	require.Equal(t, 1, first.Ended())
	require.Contains(t, first.Log(), "another agent is host machine-a now")
	requireGone(t, c, before)
	require.Contains(t, c.wait(t, 1, "w", "completed"), "on machine-a ended: its host was restarted")
	c.create(t, "next", 2, "exit 0")
	c.wait(t, 0, "next", "completed")
	require.Zero(t, third.Stop())
}

// TestHost_FailsItsCheck: a host that cannot run ranks is cordoned with the reason, and another one
// takes its place. It gets work again when an operator says so.
func TestHost_FailsItsCheck(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	mended := filepath.Join(t.TempDir(), "mended")
	bad, _ := startHost(t, c, "machine-a", "--check", "echo checking; test -e "+mended+" || { echo no GPU; exit 3; }")
	good, _ := startHost(t, c, "machine-b", "--check", "test $(id -u) -ge 0")
	c.joined(bad, good)
	c.create(t, "w", 2, "exit 0") // of two equal hosts, the first by name is chosen
	c.wait(t, 0, "w", "completed")
	out := c.succeeds("hosts")
	require.Regexp(t, `(?m)^machine-a +cordoned +0/2 .* check failed: no GPU \(exit status 3\) `, out)
	require.Regexp(t, `(?m)^machine-b +alive `, out)
	out = c.history("w")
	require.Contains(t, out, "rank 0 started: on machine-b")
	require.NotContains(t, out, "started: on machine-a")

	c.create(t, "next", 4, "exit 0")
	_, out, _ = c.Muster("explain", "next")
	require.Contains(t, out, "it waits for 1 of 2 hosts; the pool has 2 hosts: 1 cordoned")
	require.NoError(t, os.WriteFile(mended, nil, 0o600))
	c.succeeds("uncordon", "machine-a")
	c.wait(t, 0, "next", "completed")
	require.Zero(t, bad.Stop())
	require.Zero(t, good.Stop())
}

// TestHost_IsLost: a machine dies. An operator restarts its ranks, and another host runs them.
func TestHost_IsLost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	dies, _ := startHost(t, c, "machine-a", "--keep", "500ms")
	spare, _ := startHost(t, c, "machine-b")
	c.joined(dies, spare)
	dir := c.create(t, "w", 2, "echo $$ > $DIR/$RANK.$MUSTER_INCARNATION; exec sleep 1000", "--on-failure", "keep", "--eviction", "never")
	c.wait(t, 0, "w", "live")
	before := pids(t, c, dir, 2)
	dies.Kill()
	var out string
	c.Eventually("the host to be lost", func() bool {
		_, out, _ = c.Muster("hosts")
		return regexp.MustCompile(`(?m)^machine-a +lost +2/2 .* silent for longer than its lease of 4s `).MatchString(out)
	})
	requireGone(t, c, before)
	_, out, _ = c.Muster("explain", "w/0")
	require.Contains(t, out, "note: its host machine-a is expired")
	out = c.succeeds("world", "restart", "w")
	require.Contains(t, out, "Restarting 2 ranks")
	c.shows(`(?m)^machine-a +lost +0/2 `, "hosts")
	c.shows("no rank starts until its earlier runs on machine-a", "explain", "w")
	c.succeeds("cordon", "machine-a", "--powered-off")
	c.wait(t, 0, "w", "live")
	_, out, _ = c.Muster("ps", "w")
	require.Len(t, regexp.MustCompile(`(?m)^[01] +Alive .* machine-b `).FindAllString(out, -1), 2, out)
	_, out, _ = c.Muster("hosts")
	require.Regexp(t, `(?m)^machine-b +alive +2/2 `, out)
	require.Zero(t, spare.Stop())
}

// TestHost_OfOneWorld: an agent with --world ends with its world, unless it has --stay. It runs no
// other world.
func TestHost_OfOneWorld(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "machine-a", "--world", "w")
	c.joined(agent)
	c.create(t, "other", 2, "exit 0")
	c.create(t, "w", 2, "exit 0")
	c.wait(t, 0, "w", "completed")
	require.Zero(t, agent.Ended())

	late, _ := startHost(t, c, "machine-b", "--world", "w")
	require.Equal(t, 1, late.Ended())
	require.Contains(t, late.Log(), "world w has ended: create it again, or wait for that with --stay")

	stays, _ := startHost(t, c, "machine-c", "--world", "w", "--stay")
	c.joined(stays)
	c.succeeds("world", "create", "w", "--replace", "--procs", "2", "--procs-per-host", "2", "--", "true")
	c.wait(t, 0, "w", "completed")
	require.Zero(t, stays.Stop())
	_, out, _ := c.Muster("explain", "other")
	require.Contains(t, out, "waits for 1 of 1 hosts")
}

// TestHost_AskedToEnd: an agent that is asked to end stops its programs, reports how they ended,
// and leaves. The cluster does not have to wait for its lease.
func TestHost_AskedToEnd(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	first, _ := startHost(t, c, "machine-a")
	second, _ := startHost(t, c, "machine-b")
	dir := c.create(t, "w", 4, `trap 'touch $DIR/$RANK.asked; echo had to go; exit 3' TERM; echo $$ > $DIR/$RANK.pid; while :; do sleep 0.1; done`,
		"--lease", "1m", "--delivery-timeout", "1m", "--grace", "20s")
	c.wait(t, 0, "w", "live")
	all := pids(t, c, dir, 4)
	require.Zero(t, first.Stop())
	require.Regexp(t, `rank [0-3] on machine-a exited with code 3 after it was stopped by its host: had to go`, c.wait(t, 1, "w", "completed"))
	code, out, errs := c.Muster("explain", "w")
	require.Zero(t, code, errs)
	require.Regexp(t, `why: rank [0-3] on machine-a exited with code 3\n(  \| .*\n)*  \| had to go\n`, out)
	for _, pid := range all {
		require.False(t, alive(pid))
	}
	asked, err := filepath.Glob(filepath.Join(dir, "*.asked"))
	require.NoError(t, err)
	require.Len(t, asked, 4)
	_, out, _ = c.Muster("hosts")
	require.Regexp(t, `(?m)^machine-a +left +0/2 `, out)

	c.create(t, "v", 2, `trap 'exit 0' TERM; while :; do sleep 0.1; done`) // it has not completed
	c.wait(t, 0, "v", "live")
	require.Zero(t, second.Stop())
	require.Regexp(t, `rank [01] on machine-b ended: the agent of its host was stopped`, c.wait(t, 1, "v", "completed"))
}

// TestHost_Orphans: programs end if there is no cluster for too long and the settings say so,
// unless their agent has --orphan continue.
func TestHost_Orphans(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--orphan-stop", "--orphan-timeout", "5s")
	goesOn, _ := startHost(t, c, "machine-a", "--orphan", "continue")
	stops, _ := startHost(t, c, "machine-b")
	c.joined(goesOn, stops) // equal hosts get places in the order of their names
	dir := c.create(t, "w", 4, `echo $$ > $DIR/$RANK.pid; sleep 1000`)
	c.wait(t, 0, "w", "live")
	pids(t, c, dir, 4)
	of := func(rank int) int {
		text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("%d.pid", rank)))
		require.NoError(t, err)
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		require.NoError(t, err)
		return pid
	}
	for _, s := range c.Servers {
		s.Kill()
	}
	for _, rank := range []int{2, 3} {
		require.Eventually(t, func() bool { return !alive(of(rank)) }, patience, 20*time.Millisecond)
	}
	require.Contains(t, stops.Log(), "no leader was reached for too long")
	for _, rank := range []int{0, 1} {
		require.True(t, alive(of(rank)))
	}
	// The cluster comes back, and is told.
	for _, s := range c.Servers {
		s.Start()
	}
	require.Contains(t, c.wait(t, 1, "w", "completed"), "machine-b")
	require.False(t, alive(of(0)))
	require.Zero(t, goesOn.Stop())
	require.Zero(t, stops.Stop())
}
