package process

import (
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
	"muster/transport/client"
)

// cutPool has three servers and up to four hosts, a to d, each in a network namespace. Each host
// has its name in $BOX.
type cutPool struct {
	*batchUser
	network *network
	agents  map[string]*Program
}

func newCutPool(t *testing.T) *cutPool {
	n := newNetwork(t, []string{"n1", "n2", "n3", "a", "b", "c", "d"})
	flags := slices.Concat(settings, []string{"--election-timeout", "400ms"})
	c := planned(t, client.Config{}, cluster.Plan{Size: 3, Flags: flags, Network: n.Network}).startAll()
	return &cutPool{batchUser: batchPoolOn(t, c, 0).user(t), network: n, agents: map[string]*Program{}}
}

func (p *cutPool) addHost(name string, flags ...string) {
	token := p.must("access", "add", name, "--role", "host", "--lasting")
	agent := &Program{prefix: []string{
		"nsenter", "--net=/run/netns/" + p.network.Namespace(p.network.number(name)), // `ip netns exec` would hide the cgroups
		"env", "BOX=" + name, "XDG_STATE_HOME=" + p.t.TempDir(), "MUSTER_TOKEN=" + token,
	}}
	agent.init(p.t, name)
	args := []string{"host", "--servers", p.Addresses(), "--machine", name, "--state-dir", p.t.TempDir(), "--slots", "4", "--cpus", "4"}
	agent.start(append(args, flags...))
	p.joined(agent)
	p.agents[name] = agent
}

// cable connects a machine, or makes its packets vanish.
func (p *cutPool) cable(machine string, up bool) {
	require.NoError(p.t, p.network.Connect(p.network.number(machine), up))
}

// writer notes its start and its stop signal. A child in a session of its own writes its steps. It
// opens its file once, since it may outlive the test, whose directory is then being removed.
const writer = `#!/bin/sh
echo "$BOX $$" >>"$1.starts"
exec 3>>"$1"
trap 'echo "$BOX at-stop" >&3; exit 75' TERM HUP
setsid sh -c 'trap "echo $BOX at-stop >&3" HUP TERM; while :; do echo $BOX >&3; sleep 0.1; done' &
wait
`

func (p *cutPool) lines(file string) []string {
	text, _ := os.ReadFile(filepath.Join(p.dir, file)) // it may not exist yet
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// awaitWrite waits until a host adds a line to a file.
func (p *cutPool) awaitWrite(file, host string) {
	p.t.Helper()
	before := len(p.lines(file))
	p.Eventually(host+" to write to "+file, func() bool { return slices.Contains(p.lines(file)[before:], host) })
}

// awaitTwoLeases waits until the writer of a file has run for that long.
func (p *cutPool) awaitTwoLeases(file string) {
	p.t.Helper()
	const steps = 80
	before := len(p.lines(file))
	p.Eventually("the steps of two leases", func() bool { return len(p.lines(file)) > before+steps })
}

// awaitPause waits until a file has not grown for ten of its writer's steps.
func (p *cutPool) awaitPause(file string) {
	p.t.Helper()
	size, since := 0, time.Now()
	p.Eventually("the pause of "+file, func() bool {
		if now := len(p.lines(file)); now != size {
			size, since = now, time.Now()
		}
		return time.Since(since) > time.Second && p.isPaused(file)
	})
}

// firstPID returns the first process that has run the writer of a file.
func (p *cutPool) firstPID(file string) (pid int) {
	_, err := fmt.Sscanf(p.lines(file + ".starts")[0], "%s %d", new(string), &pid)
	require.NoError(p.t, err)
	return pid
}

func (p *cutPool) isPaused(file string) bool {
	proc := fmt.Sprint("/proc/", p.firstPID(file))
	stat, _ := os.ReadFile(proc + "/stat")
	groups, _ := os.ReadFile(proc + "/cgroup")
	_, group, _ := strings.Cut(string(groups), "0::")
	freeze, _ := os.ReadFile("/sys/fs/cgroup" + strings.TrimSpace(group) + "/cgroup.freeze")
	return strings.Contains(string(stat), ") T ") || string(freeze) == "1\n"
}

// requireOneWriter requires that host a has written nothing since b began.
func (p *cutPool) requireOneWriter(file string) {
	p.t.Helper()
	lines := p.lines(file)
	first := slices.Index(lines, "b")
	require.Positive(p.t, first)
	require.Equal(p.t, []string{"b"}, slices.Compact(lines[first:]), "what was written to %s since the successor began", file)
}

func (p *cutPool) requireStarts(file string, starts int) {
	p.t.Helper()
	require.Len(p.t, p.lines(file+".starts"), starts, file)
}

// inCutPool runs a test in namespaces, with a pool that has host a.
func inCutPool(t *testing.T, test func(*cutPool)) {
	t.Parallel()
	if !isolate(t) {
		return
	}
	p := newCutPool(t)
	p.write("writer", writer)
	p.addHost("a")
	test(p)
}

func TestCut_CostsNothingUnlessTheJobMoves(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name plain --eviction 3s -- ./writer plain; muster submit --name train --restart all -- ./writer train")
		p.sh("muster submit --name short -- sh -c 'until [ -e end ]; do sleep 0.1; done; touch ended'")
		p.sh("sbatch -J batch --mem 100M -o out --wrap './writer batch'")
		for _, file := range []string{"plain", "train", "batch"} {
			p.awaitWrite(file, "a")
		}
		p.shows("Live", "world", "get", "short")

		p.cable("a", false)
		p.awaitPause("train")
		p.shows("no other host has room", "explain", "train")
		p.sh("touch end; until [ -e ended ]; do sleep 0.1; done")
		p.awaitWrite("plain", "a")
		p.awaitWrite("batch", "a")
		p.agents["a"].Signal(syscall.SIGHUP) // the next agent must end the pause

		p.cable("a", true)
		p.awaitWrite("train", "a")
		p.shows("ranks were paused for", "explain", "train")
		p.sh("muster wait short")
		for _, file := range []string{"plain", "train", "batch"} {
			p.awaitWrite(file, "a")
			p.requireStarts(file, 1)
		}
	})
}

func TestCut_NoRankHasTwoWriters(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name train --restart all -- ./writer train")
		p.sh("muster submit --name again --requeue --replace-after 5s -- ./writer again")
		p.sh("muster submit --name long --requeue -- ./writer long")
		files := []string{"train", "again", "long"}
		for _, file := range files {
			p.awaitWrite(file, "a")
		}
		p.addHost("b")

		p.cable("a", false)
		p.shows("lost", "hosts", "a")
		p.sh("muster requeue again; muster requeue long")
		p.awaitWrite("train", "b")
		p.awaitWrite("again", "b")
		p.shows("no rank starts until its earlier runs on a", "explain", "long")
		p.requireStarts("long", 1)

		p.cable("a", true) // ends the wait of five minutes
		p.Eventually("the successor of long", func() bool { return len(p.lines("long.starts")) == 2 })
		for _, file := range files {
			requireGone(p.t.(*testing.T), p.Cluster, []int{p.firstPID(file)})
			p.awaitWrite(file, "b")
			p.requireOneWriter(file)
		}
		p.sh("muster cordon b; muster submit --wait -- true") // a works again
		require.Less(p.t, strings.Count(p.must("cluster", "log"), " hello "), 10)
	})
}

func TestCut_TheKeeperNeedsNoAgent(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name train --restart all -- ./writer train")
		p.awaitWrite("train", "a")
		p.agents["a"].Signal(syscall.SIGSTOP)
		p.awaitPause("train")
		p.agents["a"].Signal(syscall.SIGCONT)
		p.awaitWrite("train", "a")

		p.addHost("b")
		p.agents["a"].Kill()
		p.awaitWrite("train", "b")
		p.agents["a"].Again()
		requireGone(p.t.(*testing.T), p.Cluster, []int{p.firstPID("train")})
		p.requireOneWriter("train")
	})
}

func TestCut_AnExplicitKeepHolds(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.must("cordon", "a")
		p.addHost("b", "--keep", "1s")
		p.sh("muster submit --name plain -- ./writer plain")
		p.awaitWrite("plain", "b")
		p.agents["b"].Kill()
		requireGone(p.t.(*testing.T), p.Cluster, []int{p.firstPID("plain")})
	})
}

// A shell with job control goes on to its next command if it sees its child stop.
func TestCut_ShellsDoNotNoticeAPause(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.write("shells", "#!/bin/bash\nfor i in 1 2 3 4 5 6; do bash -c 'set -m; sleep 500; echo $? >>early' & done\nexec ./writer train\n")
		p.sh("muster submit --name train --restart all -- ./shells")
		p.awaitWrite("train", "a")
		p.agents["a"].Signal(syscall.SIGSTOP)
		p.awaitPause("train")
		p.agents["a"].Signal(syscall.SIGCONT)
		p.awaitWrite("train", "a")
		p.awaitWrite("train", "a")
		require.Empty(p.t, p.lines("early"))
	})
}

func TestCut_NoJobWaitsForAMachineThatIsOff(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name batch --requeue -- ./writer batch")
		p.awaitWrite("batch", "a")
		p.addHost("b")
		p.refuses("has reported within its lease", "cordon", "a", "--powered-off")
		p.cable("a", false)
		p.network.signalAll("a", syscall.SIGKILL)
		p.agents["a"].Ended()
		p.shows("lost", "hosts", "a")
		p.must("cordon", "a", "--powered-off")
		p.awaitWrite("batch", "b")
	})
}

func TestOutage_PausesNothing(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name train --restart all -- ./writer train")
		p.awaitWrite("train", "a")

		// Two servers refuse connections, and the third has no leader.
		p.Servers[0].Kill()
		p.Servers[1].Kill()
		p.awaitTwoLeases("train")
		p.Servers[0].Start()
		p.WaitReady()

		// The leader of the last majority is stopped in good order, and all machines go silent.
		p.sh("muster submit --wait -- true") // the host has a session again
		leader := p.Leader()
		leader.Stop()
		for _, machine := range []string{"n1", "n2", "n3"} {
			p.cable(machine, false)
		}
		p.awaitTwoLeases("train")
		for _, machine := range []string{"n1", "n2", "n3"} {
			p.cable(machine, true)
		}
		leader.Start()
		p.WaitReady()

		// The host has given its extension up, so a cut pauses the rank as usual.
		p.sh("muster submit --wait -- true")
		require.NotContains(p.t, p.agents["a"].Log(), "after a pause")
		p.addHost("b")
		p.cable("a", false)
		p.awaitWrite("train", "b")
		p.awaitWrite("train", "b")
		p.requireOneWriter("train")
	})
}

func TestOutage_OfTheLeaderPausesNothing(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		p.sh("muster submit --name train --restart all -- ./writer train")
		p.awaitWrite("train", "a")
		outlast := func(strike, mend func(*Server)) {
			leader := p.Leader()
			strike(leader)
			p.awaitTwoLeases("train")
			mend(leader)
			p.WaitReady()
		}
		outlast((*Server).Kill, (*Server).Start)
		outlast(func(s *Server) { s.Signal(syscall.SIGSTOP) }, func(s *Server) { s.Signal(syscall.SIGCONT) })
		outlast(func(s *Server) { p.cable(s.Name, false) }, func(s *Server) { p.cable(s.Name, true) })
		p.requireStarts("train", 1)
		require.NotContains(p.t, p.agents["a"].Log(), "after a pause")
	})
}

// Neither cluster knows the token of host b. Only the restored one could start a successor.
func TestOutage_EndsWithARestore(t *testing.T) {
	need.RealTime(t)
	inCutPool(t, func(p *cutPool) {
		backup := filepath.Join(p.t.TempDir(), "backup.state")
		p.must("cordon", "a")
		p.must("state", "save", backup)
		p.addHost("b")
		p.sh("muster submit --name train --restart all -- ./writer train")
		p.awaitWrite("train", "b")

		for _, s := range p.Servers {
			s.Kill()
			s.Wipe()
		}
		p.Servers[0].Start()
		p.Servers[1].Start()
		p.awaitTwoLeases("train") // they cannot check a token while they wait for the third
		p.Servers[2].Start()
		p.WaitReady()
		p.awaitTwoLeases("train")
		p.must("state", "restore", backup, "--yes")
		p.awaitPause("train")
	})
}

// glooTraining trains a small model on two ranks, and writes the hash of its weights. It waits in
// the middle until the file "go" exists.
const glooTraining = `import hashlib, os, sys, time
import torch, torch.distributed as dist
dist.init_process_group("gloo")
torch.manual_seed(0)
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(32, 4))
optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)
data = torch.Generator().manual_seed(dist.get_rank())
name, box = sys.argv[1], os.environ["BOX"]
if box == "a":
    open(name + ".starts", "a").write(f"a {os.getpid()}\n")
for step in range(200):
    optimizer.zero_grad()
    model(torch.randn(16, 32, generator=data)).square().mean().backward()
    optimizer.step()
    if box == "a":
        open(name, "a").write("a\n")
    if step >= 20 and not os.path.exists("go"):
        time.sleep(0.5)
if dist.get_rank() == 0:
    open(name + ".result", "w").write(hashlib.sha256(str(model.module.weight.tolist()).encode()).hexdigest())
`

func TestCut_PyTorchGetsTheSameResult(t *testing.T) {
	need.RealTime(t)
	conda := need.Conda(t, "torch210")
	inCutPool(t, func(p *cutPool) {
		p.limit, p.patience = clientPatience, clientPatience
		p.addHost("b")
		p.write("train.py", glooTraining)
		submit := func(name string) {
			p.sh("muster submit --name " + name + " --restart all --procs 2 --procs-per-host 1 --distinct-hosts -- " +
				conda + "/bin/python train.py " + name)
		}
		submit("cut")
		p.Eventually("the first steps", func() bool { return len(p.lines("cut")) > 20 })
		p.cable("a", false)
		p.awaitPause("cut")
		p.shows("lost", "hosts", "a")
		p.cable("a", true)
		p.sh("touch go; muster wait cut")
		p.requireStarts("cut", 1)
		require.Contains(p.t, p.agents["a"].Log(), "after a pause")

		submit("whole")
		p.sh("muster wait whole")
		require.Len(p.t, p.lines("whole.result"), 1)
		require.Equal(p.t, p.lines("whole.result"), p.lines("cut.result"))
	})
}
