package process

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Two worlds on one host see disjoint GPUs, and a third one sees none.
func TestResources_GPUsAreDisjoint(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	agent, _ := startHost(t, c, "a", "--slots", "6", "--devices", "g0,g1,g2,g3,g4", "--check", "true", "--cpus", "7", "--memory", "64M",
		"--one-gpu-list=false")
	sees := func(world string, flags ...string) []string {
		flags = append(flags, "--env", "CUDA_VISIBLE_DEVICES=g0,g2", "--env", "HIP_VISIBLE_DEVICES=g4")
		dir := c.create(t, world, 2, `echo "[$CUDA_VISIBLE_DEVICES] [$HIP_VISIBLE_DEVICES] $OMP_NUM_THREADS" >$DIR/$RANK
exec sleep 1000`, flags...)
		c.Eventually("the ranks of "+world, func() bool { return len(readWords(dir, "0")) == 3 && len(readWords(dir, "1")) == 3 })
		require.Equal(t, readWords(dir, "0"), readWords(dir, "1"), "the ranks of a place see the same")
		return readWords(dir, "0")
	}
	require.Equal(t, []string{"[g0,g1]", "[g0,g1]", "3"}, sees("first", "--gpus", "1", "--cpus", "3", "--memory", "32M"))
	require.Equal(t, []string{"[g2,g3]", "[g2,g3]", "1"}, sees("second", "--gpus", "1"))
	require.Equal(t, []string{"[]", "[]", "1"}, sees("third"))
	for _, world := range []string{"first", "second", "third"} {
		c.wait(t, 0, world, "live") // no rank has stopped another one for its GPUs
	}
	require.Zero(t, agent.Stop())
}

// The ranks of a place share their GPUs, so one that starts again must not displace the others.
func TestResources_RankRestartsAlone(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	agent, _ := startHost(t, c, "a", "--devices", "g0,g1", "--check", "true")
	dir := c.create(t, "w", 2, `echo $MUSTER_ATTEMPT >>$DIR/$RANK
if [ $RANK$MUSTER_ATTEMPT = 11 ]; then until [ -s $DIR/0 ]; do sleep 0.05; done; exit 1; fi
exec sleep 1000`, "--gpus", "1", "--restart", "rank", "--backoff", "10ms")
	c.Eventually("the second run of rank 1", func() bool { return len(readWords(dir, "1")) == 2 })
	c.wait(t, 0, "w", "live")
	require.NotContains(t, agent.Log(), "is asked to end")
	require.Equal(t, []string{"1"}, readWords(dir, "0"))
	require.Zero(t, agent.Stop())
}

// A node with too few GPUs ends a job that waits for it, but none that runs.
func TestResources_SmallNodeEndsTheJob(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	start := func(j *slurmJob, node int, gpus string) *Program {
		return j.startCommand(node, "CUDA_VISIBLE_DEVICES="+gpus, Binary(j.t), "run", "-n", "2", "--gpus", "1", "--",
			"sh", "-c", "echo ready; exec sleep 1000")
	}
	refuse := func(j *slurmJob) {
		small := start(j, 2, "0")
		require.Equal(j.t, 1, small.Ended(), small.Log())
		require.Contains(j.t, small.Log(), "this machine has too few GPUs")
	}
	t.Run("waits", func(t *testing.T) {
		t.Parallel()
		j := newSlurmJob(t, 2)
		first := start(j, 1, "0,1")
		requireText(t, first, "waiting for 1 of 2 nodes", 1)
		refuse(j)
		require.Equal(t, 1, first.Ended(), first.Log())
		require.Contains(t, first.Log(), "node 127.0.0.2 has too few GPUs: -n 2 with --gpus 1 needs 2, and it offers 1")
	})
	t.Run("is late", func(t *testing.T) {
		t.Parallel()
		c := New(t)
		run := func(gpus string) *Program {
			return startBinary(t, "env", "node-"+gpus, "CUDA_VISIBLE_DEVICES="+gpus, Binary(t), "run", "--servers", c.Addresses(),
				"--world", "w", "--nnodes", "2", "-n", "2", "--gpus", "1", "--", "true")
		}
		require.Equal(t, 1, run("0").Ended())
		late := run("0,1")
		require.Equal(t, 1, late.Ended())
		require.Contains(t, late.Log(), "has too few GPUs")
	})
	t.Run("runs", func(t *testing.T) {
		t.Parallel()
		j := newSlurmJob(t, 2)
		first, second := start(j, 1, "0,1"), start(j, 2, "2,3")
		requireText(t, second, "ready", 2)
		refuse(j)
		require.Equal(t, 143, second.Stop(), second.Log())
		require.Equal(t, 1, first.Ended())
		require.NotContains(t, first.Log(), "too few GPUs")
	})
}

func TestResources_TimeLimit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	agent, _ := startHost(t, c, "a", "--slots", "3")
	c.create(t, "short", 1, "exec sleep 1000", "--time", "1s", "--restart", "all")
	dir := c.create(t, "long", 2, `exec >>$DIR/$RANK; trap 'echo USR1' USR1; trap 'echo USR2' USR2; echo ready
while :; do sleep 0.05; done`, "--time", "2h", "--warn", "USR1@1h")
	await := func(word string) {
		c.Eventually(word, func() bool {
			return slices.Contains(readWords(dir, "0"), word) && slices.Contains(readWords(dir, "1"), word)
		})
	}
	await("ready")
	c.must("world", "update", "long", "--time", "1h1s")
	await("USR1")
	require.Contains(t, c.wait(t, 1, "short", "completed"), "time limit")

	// Each new session repeats the warning.
	c.Leader().Kill()
	c.Leader()
	agent.Kill()
	agent.Again()
	c.joined(agent)
	c.Eventually("the signal to arrive", func() bool {
		code, _, _ := c.Muster("world", "signal", "long", "USR2")
		return code == 0
	})
	await("USR2")
	for _, rank := range []string{"0", "1"} {
		require.Equal(t, 1, strings.Count(strings.Join(readWords(dir, rank), " "), "USR1"), "rank %s", rank)
	}
	require.Zero(t, agent.Stop())
}
