package process

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
)

// jobs counts the jobs of this process, so that each has an id of its own.
var jobs atomic.Int32

// slurmJob starts a job on nodes of one machine as srun does. Each node has a loopback address as
// its name.
type slurmJob struct {
	t     *testing.T
	id    int
	nodes int
	flags []string
}

func newSlurmJob(t *testing.T, nodes int, flags ...string) *slurmJob {
	return &slurmJob{t, 10*os.Getpid() + int(jobs.Add(1)), nodes, flags}
}

// start starts the process of one node, 1 to j.nodes.
func (j *slurmJob) start(node int, script string, flags ...string) *Program {
	j.t.Helper()
	args := append([]string{Binary(j.t), "run", "-n", "2"}, append(j.flags, flags...)...)
	return j.startCommand(node, append(args, "--", "sh", "-c", script)...)
}

// startCommand starts any command as srun does on a node.
func (j *slurmJob) startCommand(node int, command ...string) *Program {
	j.t.Helper()
	environment := []string{
		"-u", "MUSTER_SERVERS", fmt.Sprintf("SLURM_JOB_ID=%d", j.id), fmt.Sprintf("SLURM_JOB_NODELIST=127.0.0.[1-%d]", j.nodes),
		"SLURM_STEP_ID=0", fmt.Sprintf("SLURMD_NODENAME=127.0.0.%d", node),
	}
	return startBinary(j.t, "env", fmt.Sprintf("node-%d", node), append(environment, command...)...)
}

func (j *slurmJob) startAll(script string) (all []*Program) {
	j.t.Helper()
	for node := range j.nodes {
		all = append(all, j.start(node+1, script))
	}
	return all
}

func requireText(t *testing.T, p *Program, text string, count int) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Count(p.Log(), text) >= count }, patience, 10*time.Millisecond, "%s: no %q", p.name, text)
}

// TestRun_Heads: several nodes need no cluster but the one that their job brings.
func TestRun_Heads(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	t.Run("completes", func(t *testing.T) {
		text := ""
		for _, p := range newSlurmJob(t, 4).startAll(`echo "rank $RANK of $WORLD_SIZE in $MUSTER_WORLD"`) {
			require.Zero(t, p.Ended(), p.Log())
			text += p.Log()
		}
		for rank := range 8 {
			require.Regexp(t, fmt.Sprintf(`(?m)^\[%d\] rank %d of 8 in job-\d+$`, rank, rank), text)
		}
	})
	t.Run("one after the other", func(t *testing.T) {
		const loop = `for i in 1 2 3; do "$0" run -- echo "run $i" || exit; done`
		j := newSlurmJob(t, 4)
		var all []*Program
		for node := range j.nodes {
			all = append(all, j.startCommand(node+1, "sh", "-c", loop, Binary(t)))
		}
		for _, p := range all {
			require.Zero(t, p.Ended(), p.Log())
			require.Contains(t, p.Log(), "run 3")
		}
	})
	t.Run("in a permanent cluster", func(t *testing.T) {
		for _, p := range newSlurmJob(t, 2, "--servers", New(t).Addresses()).startAll(`echo "rank $RANK of $WORLD_SIZE"`) {
			require.Zero(t, p.Ended(), p.Log())
			require.Regexp(t, `rank \d of 4`, p.Log())
		}
	})
	t.Run("without Slurm", func(t *testing.T) {
		var all []*Program
		addresses, err := scratch.FreeAddresses(3)
		require.NoError(t, err)
		heads := strings.Join(addresses, ",")
		for i := range 4 {
			all = append(all, Start(t, fmt.Sprintf("process-%d", i), "run", "--nnodes", "4", "--head", heads, "--", "sh", "-c", "exit 0"))
		}
		for _, p := range all {
			require.Zero(t, p.Ended(), p.Log())
		}
	})
	t.Run("one rank fails", func(t *testing.T) {
		for _, p := range newSlurmJob(t, 3).startAll("test $RANK != 3 || exit 9; sleep 1000") {
			require.Equal(t, 9, p.Ended(), p.Log())
			require.Contains(t, p.Log(), "rank 3 on 127.0.0.")
		}
	})
}

// TestRun_HeadIsKilled: the others end with the reason, whatever the lost node was.
func TestRun_HeadIsKilled(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	t.Run("the leader of three", func(t *testing.T) {
		t.Parallel()
		all := newSlurmJob(t, 4, "--eviction", "1s").startAll(`echo "ready $MUSTER_SERVERS"; sleep 1000`)
		for _, p := range all {
			requireText(t, p, "ready", 2)
		}
		servers := regexp.MustCompile(`ready (\S+)`).FindStringSubmatch(all[3].Log())[1]
		var leader []string
		require.Eventually(t, func() bool { // a rank prints before the cluster knows of its start
			_, worlds, _ := muster(t, servers, []string{"world", "list"})
			_, status, _ := muster(t, servers, []string{"status"})
			leader = regexp.MustCompile(`(?m)^Leader: +head(\d)-`).FindStringSubmatch(status)
			return leader != nil && strings.Contains(worlds, " Live ")
		}, patience, 100*time.Millisecond)
		lost := int(leader[1][0] - '1')
		all[lost].Kill()
		for i, p := range all {
			if i != lost {
				require.Equal(t, 93, p.Ended(), p.Log())
				require.Contains(t, p.Log(), fmt.Sprintf("127.0.0.%d", lost+1))
				require.NotContains(t, p.Log(), "no server")
			}
		}
	})
	t.Run("the only one", func(t *testing.T) {
		t.Parallel()
		all := newSlurmJob(t, 2, "--eviction", "1s", "--timeout", "4s").startAll("echo ready; sleep 1000")
		for _, p := range all {
			requireText(t, p, "ready", 2)
		}
		all[0].Kill()
		require.Equal(t, 3, all[1].Ended(), all[1].Log())
		require.Contains(t, all[1].Log(), "its nodes were lost")
	})
}

// A job with restarts still has the place of its lost node when the spare one arrives.
func TestRun_TakesASpareNode(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	addresses, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	// A node that is lost before the head knows of its rank's start causes no restart.
	const script = `"$0" world wait "$MUSTER_WORLD" --for live >/dev/null && echo ready; sleep 1000`
	start := func(name string) *Program {
		return Start(t, name, "run", "--nnodes", "2", "-n", "1", "--head", addresses[0], "--restart", "all",
			"--", "sh", "-c", script, Binary(t))
	}
	head := start("head")
	requireText(t, head, "waiting for 1 of 2 nodes", 1)
	lost := start("lost")
	requireText(t, lost, "ready", 1)
	lost.Kill()
	requireText(t, head, "its host was lost", 1)
	requireText(t, start("spare"), "ready", 1)
	requireText(t, head, "ready", 2)
}

// TestRun_NodesThatDoNotFit: a job names the nodes that it waits for, and each node learns why it
// has no part.
func TestRun_NodesThatDoNotFit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, missing := range []int{3, 4} { // a head, and another node
		t.Run(fmt.Sprintf("node %d is late", missing), func(t *testing.T) {
			t.Parallel()
			j := newSlurmJob(t, 4)
			var all []*Program
			for node := 1; node <= 4; node++ {
				if node != missing {
					all = append(all, j.start(node, "exit 0"))
				}
			}
			for _, p := range all {
				requireText(t, p, fmt.Sprintf("waiting for 1 of 4 nodes: 127.0.0.%d: ", missing), 1)
			}
			for _, p := range append(all, j.start(missing, "exit 0")) {
				require.Zero(t, p.Ended(), p.Log())
			}
		})
	}
	t.Run("one is refused, and one is surplus", func(t *testing.T) {
		t.Parallel()
		j := newSlurmJob(t, 2)
		first := j.start(1, "echo ready; sleep 1000")
		requireText(t, first, "waiting for 1 of 2 nodes", 1)
		refused := j.start(2, "another program")
		require.Equal(t, 1, refused.Ended(), refused.Log())
		requireText(t, first, "127.0.0.2 was refused: ", 1)
		second := j.start(2, "echo ready; sleep 1000")
		requireText(t, second, "ready", 2)
		surplus := j.start(2, "echo ready; sleep 1000")
		require.Equal(t, 1, surplus.Ended())
		require.Contains(t, surplus.Log(), "this node is surplus")
		require.Equal(t, 143, second.Stop())
		require.Equal(t, 1, first.Ended())
	})
	t.Run("another job has the port", func(t *testing.T) {
		t.Parallel()
		addresses, err := scratch.FreeAddresses(1)
		require.NoError(t, err)
		heads := addresses[0]
		first := Start(t, "first", "run", "--nnodes", "2", "--head", heads, "--world", "first", "--", "sleep", "1000")
		requireText(t, first, "waiting for 1 of 2 nodes", 1)
		second := Start(t, "second", "run", "--nnodes", "2", "--head", heads, "--world", "second", "--", "sleep", "1000")
		require.Equal(t, 1, second.Ended())
		require.Contains(t, second.Log(), heads+" does not belong to this job")
		require.Equal(t, 143, first.Stop())
	})
}
