package process

import (
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/client"
)

const (
	trainRanks = 4
	trainSteps = 80
	// trainPatience is longer than patience because PyTorch starts slowly on a busy machine.
	trainPatience = 3 * time.Minute
)

// training is a world that runs deploy/examples/train or the like, two ranks on each host.
type training struct {
	c     *Cluster
	world string
	dir   string // has the output of each rank, over all its runs
}

var builtTrain = sync.OnceValues(func() (string, error) {
	path := filepath.Join(binaryDir, "train")
	return path, build(path, "muster/deploy/examples/train")
})

// trainScript returns a script that runs the example in Go for three seconds.
func trainScript(t *testing.T) string { return slowTrainScript(t, 40*time.Millisecond) }

func slowTrainScript(t *testing.T, pause time.Duration) string {
	t.Helper()
	Binary(t) // creates binaryDir
	program, err := builtTrain()
	require.NoError(t, err)
	return trainWith(fmt.Sprintf("%s -pause %v", program, pause))
}

// trainWith returns a script that runs an example, with its output below DIR.
func trainWith(command string) string {
	return fmt.Sprintf("exec %s -steps %d -every 10 -checkpoint $DIR/checkpoint >> $DIR/$RANK.log 2>&1", command, trainSteps)
}

// train starts a training and waits for its first checkpoint.
func (c *Cluster) train(t *testing.T, world, script string, flags ...string) *training {
	t.Helper()
	w := &training{c: c, world: world, dir: c.create(t, world, trainRanks, script, flags...)}
	t.Cleanup(func() {
		if t.Failed() {
			out := c.history(world)
			t.Log(out)
		}
	})
	w.eventually(t, "saved step", 1)
	return w
}

// eventually waits until rank 0 has printed a text so many times.
func (w *training) eventually(t *testing.T, text string, times int) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Count(w.log(0), text) >= times }, trainPatience, 20*time.Millisecond, "rank 0 has not printed %q", text)
}

func (w *training) log(rank int) string {
	text, _ := os.ReadFile(filepath.Join(w.dir, fmt.Sprintf("%d.log", rank))) // not there yet
	return string(text)
}

var trainProcess = regexp.MustCompile(`starts after step \d+ as process (\d+)`)

// pid returns the process that a rank has run last.
func (w *training) pid(t *testing.T, rank int) int {
	t.Helper()
	var pid int
	require.Eventually(t, func() bool {
		found := trainProcess.FindAllStringSubmatch(w.log(rank), -1)
		if len(found) > 0 {
			pid, _ = strconv.Atoi(found[len(found)-1][1]) // digits
		}
		return pid != 0
	}, patience, 20*time.Millisecond)
	return pid
}

func (w *training) signal(t *testing.T, rank int, signal syscall.Signal) {
	t.Helper()
	require.NoError(t, syscall.Kill(w.pid(t, rank), signal))
}

var startsAfter = regexp.MustCompile(`starts after step (\d+)|saved step (\d+)`)

// requireDone waits for the end of a training. Each rank must have run once in each attempt, and
// have the result of a training without failures. No attempt may have lost a checkpoint.
func (w *training) requireDone(t *testing.T, attempts, restarts uint32) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), trainPatience)
	defer cancel()
	view, err := w.c.client.Cluster().WaitWorld(ctx, w.world, 0, client.UntilCompleted)
	require.NoError(t, err)
	require.Equal(t, attempts, view.GetAttempt(), "attempts")
	require.Equal(t, restarts, view.GetRestarts(), "restarts that count")
	mean := (trainRanks + 1) / 2. * (1 - math.Pow(0.99, trainSteps))
	for rank := range trainRanks {
		log := w.log(rank)
		require.Equal(t, int(attempts), strings.Count(log, "starts after step"), "runs of rank %d:\n%s", rank, log)
		require.Contains(t, log, fmt.Sprintf("rank %d is done after step %d: mean %.9f\n", rank, trainSteps, mean))
	}
	saved := 0
	for _, found := range startsAfter.FindAllStringSubmatch(w.log(0), -1) {
		step, err := strconv.Atoi(found[1] + found[2])
		require.NoError(t, err)
		require.GreaterOrEqual(t, step, saved, "a checkpoint was lost:\n%s", w.log(0))
		saved = step
	}
}

// TestHeal_RanksAndLeader: a training finishes with the right result, whichever process fails.
func TestHeal_RanksAndLeader(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	healRanksAndLeader(t, trainScript(t), "2s")
}

func healRanksAndLeader(t *testing.T, script, hangAfter string) {
	c := New(t, quickElections)
	a, _ := startHost(t, c, "machine-a")
	b, _ := startHost(t, c, "machine-b")
	c.joined(a, b)
	for _, test := range []struct {
		name               string
		fail               func(t *testing.T, w *training)
		attempts, restarts uint32
		cause              string
	}{
		{"rank-killed", func(t *testing.T, w *training) { w.signal(t, 3, syscall.SIGKILL) }, 2, 1, "Restarting: rank 3 on machine-b was ended by SIGKILL"},
		{"rank-stopped", func(t *testing.T, w *training) { w.signal(t, 1, syscall.SIGSTOP) }, 2, 1, "rank 1 on machine-a has made no progress for"},
		{"leader-killed", func(_ *testing.T, _ *training) { c.Leader().Kill() }, 1, 0, ""},
		{"rank-and-leader-killed", func(t *testing.T, w *training) {
			leader := c.Leader()
			w.signal(t, 0, syscall.SIGKILL)
			leader.Kill()
		}, 2, 1, "Restarting: rank 0 on machine-a was ended by SIGKILL"},
	} {
		t.Run(test.name, func(t *testing.T) {
			defer func() {
				for _, s := range c.Servers {
					if !s.Running() {
						s.Start()
					}
				}
				c.WaitReady()
			}()
			w := c.train(t, test.name, script, "--restart", "all", "--backoff", "0s", "--hang-after", hangAfter, "--on-hang", "restart")
			test.fail(t, w)
			w.requireDone(t, test.attempts, test.restarts)
			out := c.history(w.world)
			require.Regexp(t, test.cause, out)
		})
	}
	require.Zero(t, a.Stop())
	require.Zero(t, b.Stop())
}

// killMachine kills all that runs on a machine: its agent, the ranks and their keepers.
func killMachine(t *testing.T, agent *Program, ranks ...int) {
	t.Helper()
	var keepers []int // first, since the end of one rank ends the others
	for _, pid := range ranks {
		keeper := parent(t, pid)
		require.NoError(t, syscall.Kill(keeper, syscall.SIGSTOP)) // or it would end with its rank
		keepers = append(keepers, keeper)
	}
	agent.Kill()
	for i, pid := range ranks {
		require.NoError(t, syscall.Kill(keepers[i], syscall.SIGKILL))
		_ = syscall.Kill(pid, syscall.SIGKILL) // the end of its keeper may have ended it
	}
}

// TestHeal_Host: a machine dies in the middle of a training, and a spare one takes its ranks. That
// does not count as a restart. The machine returns, and runs nothing twice.
func TestHeal_Host(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	healHost(t, trainScript(t))
}

func healHost(t *testing.T, script string) {
	c := New(t)
	a, _ := startHost(t, c, "machine-a")
	b, _ := startHost(t, c, "machine-b")
	spare, _ := startHost(t, c, "machine-c")
	c.joined(a, b, spare)
	w := c.train(t, "w", script, "--restart", "all", "--max-restarts", "1", "--backoff", "0s")
	killMachine(t, a, w.pid(t, 0), w.pid(t, 1))
	w.eventually(t, "starts after step", 2)
	a.Again()
	c.joined(a)
	w.requireDone(t, 2, 0)
	out := c.history("w")
	require.Contains(t, out, "rank 0 started: on machine-c")
	require.Contains(t, out, "host machine-a was lost")
	for _, host := range []*Program{a, b, spare} {
		require.Zero(t, host.Stop())
	}
}

// TestHeal_Agent: an agent is away for longer than its lease, but within --replace-after. Its ranks
// are left alone, although there is a spare host.
func TestHeal_Agent(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	a, _ := startHost(t, c, "machine-a")
	b, _ := startHost(t, c, "machine-b")
	spare, _ := startHost(t, c, "machine-c")
	c.joined(a, b, spare)
	w := c.train(t, "w", slowTrainScript(t, 200*time.Millisecond), "--restart", "all", "--backoff", "0s", "--replace-after", "1m")
	a.Kill()
	c.lost("machine-a")
	a.Again()
	c.joined(a)
	w.requireDone(t, 1, 0)
	for _, host := range []*Program{a, b, spare} {
		require.Zero(t, host.Stop())
	}
}

// TestHeal_PyTorch: the same with PyTorch, which takes seconds to start.
func TestHeal_PyTorch(t *testing.T) {
	need.Long(t, "test-long")
	python := "python3"
	if exec.Command(python, "-c", "import torch").Run() != nil {
		python = need.DebianPython
	}
	need.Command(t, "install python3-torch", python, "-c", "import torch")
	program, err := filepath.Abs("../../../../deploy/examples/pytorch/train.py")
	require.NoError(t, err)
	script := trainWith(python + " " + program + " -pause 0.04")
	t.Run("ranks and leader", func(t *testing.T) { healRanksAndLeader(t, script, "10s") }) // it also ends slowly
	t.Run("host", func(t *testing.T) { healHost(t, script) })
}

// TestHeal_NoPolicy: without a restart policy, a world fails soon after it has lost a host, and the
// reason names the host.
func TestHeal_NoPolicy(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	script := trainScript(t)
	for name, script := range map[string]string{
		"notices": script, // the other ranks exit with 1, long before the cluster knows of the lost host
		"waits":   `echo "starts after step 0 as process $$, saved step 0" > $DIR/$RANK.log; exec sleep 1000`,
	} {
		t.Run(name, func(t *testing.T) {
			dies, _ := startHost(t, c, "machine-"+name)
			other, _ := startHost(t, c, "other-"+name)
			c.joined(dies, other)
			w := c.train(t, name, script, "--replace-after", "500ms")
			c.wait(t, 0, name, "live")
			killMachine(t, dies, w.pid(t, 0), w.pid(t, 1))
			killed := time.Now()
			require.Contains(t, c.wait(t, 1, name, "completed"), "host machine-"+name+" was lost")
			require.Less(t, time.Since(killed), 20*time.Second, "--replace-after has no effect") // the default is 30s
			require.Zero(t, other.Stop())
		})
	}
}

// TestHeal_Run: `muster run` has the same policies. Its exit code tells scripts whether a machine
// was at fault.
func TestHeal_Run(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	script := trainScript(t)
	run := func(t *testing.T, world string, flags ...string) (w *training, nodes [2]*Program) {
		w = &training{c: c, world: world, dir: t.TempDir()}
		for i := range nodes {
			args := append([]string{"run", "--servers", c.Addresses(), "--nnodes", "2", "-n", "2", "--world", world, "--env", "DIR=" + w.dir}, flags...)
			nodes[i] = Start(t, fmt.Sprintf("%s-%d", world, i), append(args, "--", "sh", "-c", script)...)
		}
		w.eventually(t, "saved step", 1)
		return w, nodes
	}
	t.Run("a rank is killed", func(t *testing.T) {
		w, nodes := run(t, "heals", "--restart", "all", "--backoff", "0s")
		w.signal(t, 1, syscall.SIGKILL)
		for _, node := range nodes {
			require.Zero(t, node.Ended(), node.Log())
		}
		w.requireDone(t, 2, 1)
	})
	t.Run("a machine is lost", func(t *testing.T) {
		_, nodes := run(t, "fails")
		nodes[0].Kill()
		require.Equal(t, 93, nodes[1].Ended(), nodes[1].Log())
	})
}
