package process

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/client"
)

// Both trainings note each step in DIR/RANK.steps, and end when DIR/finish exists. They save after
// their first step, and when they are preempted. Then they wait, so that no load makes them lose a
// step.
const (
	// shellTraining only has the progress file. Files end its saves, and its handler of SIGTERM.
	shellTraining = `cd $DIR; step=$(cat checkpoint 2>/dev/null || echo 0)
await() { until [ -e $1 ]; do sleep 0.05; done; }
save() { echo $step save >$MUSTER_PROGRESS; touch saves-until-$1; await $1; echo $step >checkpoint; echo $step >$MUSTER_PROGRESS; }
trap 'touch asked; await stopped; exit 0' TERM
until [ -e finish ]; do
	sleep 0.05; step=$((step + 1)); echo $step >>$RANK.steps
	if [ $step = 1 ]; then save began
	elif [ -e "$MUSTER_PREEMPTED" ]; then save saved; while [ -e "$MUSTER_PREEMPTED" ]; do sleep 0.05; done
	else echo $step >$MUSTER_PROGRESS
	fi
done`
	// pythonTraining saves in less time than its agent needs to notice.
	pythonTraining = `
import os, pathlib, time, muster
os.chdir(os.environ["DIR"])
checkpoint = pathlib.Path(f"{muster.rank()}.checkpoint")
step = int(checkpoint.read_text()) if checkpoint.exists() else 0
while not os.path.exists("finish"):
    time.sleep(0.05 + 0.1 * muster.rank())
    step += 1
    with open(f"{muster.rank()}.steps", "a") as steps:
        print(step, file=steps)
    muster.progress(step)
    if (told := muster.preempted()) or step == 1:
        with muster.phase("save"), muster.phase("upload"):
            checkpoint.write_text(str(step))
        while told and muster.preempted():
            time.sleep(0.05)
`
)

// victim is a preemptible training on a host with two slots.
type victim struct {
	c     *Cluster
	dir   string
	ranks int
}

// preemptionFlags leave only a save as the reason for a stop.
var preemptionFlags = []string{"--min-run", "1s", "--preempt-wait", "1h"}

func (c *Cluster) victim(t *testing.T, ranks int, script string, flags ...string) victim {
	return victim{c, c.create(t, "tune", ranks, script, append([]string{"--preemptible", "--grace", "5m"}, flags...)...), ranks}
}

// readWords returns none if the file does not exist.
func readWords(dir, name string) []string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.Fields(string(text))
}

func (v victim) steps(rank int) []string { return readWords(v.dir, strconv.Itoa(rank)+".steps") }

func (v victim) awaitFile(name string) {
	v.c.t.Helper()
	v.c.Eventually("the file "+name, func() bool {
		_, err := os.Stat(filepath.Join(v.dir, name))
		return err == nil
	})
}

// awaitReport waits until the cluster has the step that rank 0 has reached by now.
func (v victim) awaitReport(t *testing.T) {
	t.Helper()
	step := uint64(len(v.steps(0)))
	v.c.Eventually("a report of the step", func() bool {
		world, _ := v.c.client.Cluster().WaitWorld(t.Context(), "tune", 0, client.UntilLive)
		return world.GetStep() >= step
	})
}

// preempt creates a world that needs the whole pool, well after the first save of the victim.
func (v victim) preempt(t *testing.T) {
	t.Helper()
	for rank := range v.ranks {
		v.c.Eventually("ten steps", func() bool { return len(v.steps(rank)) >= 10 })
	}
	v.awaitReport(t)
	v.c.create(t, "urgent", 2, "true", "--priority", "1")
}

// requireResumed requires that the urgent world runs, and that the victim then goes on without
// repeating a step.
func (v victim) requireResumed(t *testing.T) {
	t.Helper()
	v.c.wait(t, 0, "urgent", "completed")
	for rank := range v.ranks {
		before := len(v.steps(rank))
		v.c.Eventually("another step", func() bool { return len(v.steps(rank)) > before })
	}
	touch(t, v.dir, "finish")
	v.c.wait(t, 0, "tune", "completed")
	world, err := v.c.client.Cluster().WaitWorld(t.Context(), "tune", 0, client.UntilCompleted)
	require.NoError(t, err)
	require.EqualValues(t, 2, world.GetAttempt())
	require.Zero(t, world.GetRestarts(), "a preemption uses no restart")
	for rank := range v.ranks {
		for i, step := range v.steps(rank) {
			require.Equal(t, strconv.Itoa(i+1), step, "rank %d", rank)
		}
	}
}

func TestPreempt_LosesNoStep(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install python3", need.DebianPython, "-c", "pass")
	source, err := filepath.Abs("../../../../deploy/python")
	require.NoError(t, err)
	c := New(t, preemptionFlags...)
	agent, _ := startHost(t, c, "a")
	v := c.victim(t, 2, "exec "+need.DebianPython+` -B -c "$PROGRAM"`, "--env", "PROGRAM="+pythonTraining, "--env", "PYTHONPATH="+source)
	v.preempt(t)
	v.requireResumed(t)
	require.Zero(t, agent.Stop())
}

// One leader dies while the victim saves, and the next one while it stops.
func TestPreempt_LeadersAreKilled(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, preemptionFlags...)
	agent, _ := startHost(t, c, "a")
	v := c.victim(t, 1, shellTraining)
	v.awaitFile("saves-until-began")
	v.awaitReport(t)
	touch(t, v.dir, "began")
	v.preempt(t)
	v.awaitFile("saves-until-saved")

	first := c.Leader()
	first.Kill()
	first.Start()
	c.WaitReady()
	require.NoFileExists(t, filepath.Join(v.dir, "asked"), "it was stopped in the middle of its save")
	touch(t, v.dir, "saved")
	v.awaitFile("asked")

	c.Leader().Kill()
	touch(t, v.dir, "stopped")
	v.requireResumed(t)
	require.Zero(t, agent.Stop())
}

// A preemption is withdrawn while the agent is away. The next agent tells the program.
func TestPreempt_IsWithdrawn(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, preemptionFlags...)
	agent, _ := startHost(t, c, "a")
	v := c.victim(t, 1, `cd $DIR; echo >>$MUSTER_PROGRESS.saves; sleep 1; seq 10 >0.steps; echo 10 >$MUSTER_PROGRESS
until [ -e "$MUSTER_PREEMPTED" ]; do sleep 0.05; done; touch told
while [ -e "$MUSTER_PREEMPTED" ]; do sleep 0.05; done`)
	v.preempt(t)
	v.awaitFile("told")
	agent.Kill()
	c.must("world", "stop", "urgent")
	agent.Again()
	c.wait(t, 0, "tune", "completed")
	require.NotContains(t, c.history("tune"), "attempt 2")
	require.Zero(t, agent.Stop())
}
