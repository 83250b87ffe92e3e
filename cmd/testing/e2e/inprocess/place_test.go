package inprocess

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// failures are the ways in which a leader is lost. Each returns a function that brings it back.
var failures = map[string]func(*Cluster, *Member) (mend func()){
	"killed": func(c *Cluster, m *Member) func() {
		c.Kill(m)
		return func() { c.Heal(); c.Start(m) }
	},
	"cut off": func(c *Cluster, m *Member) func() {
		c.Isolate(m)
		return c.Heal
	},
}

// TestPlace_LeaderFailsBeforeTheCommit: the world starts once, whether the next leader inherits the
// decision or makes its own. Its creator gets an answer.
func TestPlace_LeaderFailsBeforeTheCommit(t *testing.T) {
	for how, fail := range failures {
		for _, inherited := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, inherited %t", how, inherited), func(t *testing.T) {
				log := &tap{}
				Bubble(t, log.configure, func(t *testing.T, c *Cluster) {
					cl, a, b, leader := c.Client(), JoinGPUHost(t, c, "a"), JoinGPUHost(t, c, "b"), c.Leader()
					planned, answer := make(chan struct{}), make(chan error, 1)
					log.atPlace(func(node string) bool {
						if inherited && node == leader.Name {
							return false
						}
						c.Network.Isolate(leader.Address)
						close(planned)
						return true
					})
					go func() {
						_, err := cl.Cluster().UpsertWorld(Soon(t), job("w", 4))
						answer <- err
					}()
					<-planned
					mend := fail(c, leader)
					require.NoError(t, <-answer)
					c.AwaitStatus("w", Live)
					require.Equal(t, inherited, c.Leader().Node.System().Stats().Placed == 0)

					mend()
					c.RequireConverged()
					submit(t, cl, "next", 4)
					c.AwaitStatus("next", Live)
					require.Len(t, append(a.Runs("w"), b.Runs("w")...), 4)
					require.EqualValues(t, 1, c.World("w").Attempt)
				})
			})
		}
	}
}

// TestPlace_RestoreOfAnUndecidedWorld: the file is from between a plan and its commit. The world
// gets hosts again once it is released, and its earlier programs give up their GPUs.
func TestPlace_RestoreOfAnUndecidedWorld(t *testing.T) {
	log := &tap{}
	Bubble(t, log.configure, func(t *testing.T, c *Cluster) {
		cl, h, leader := c.Client(), JoinGPUHost(t, c, "a"), c.Leader().Node
		files := make(chan []byte, 1)
		log.atPlace(func(string) bool {
			leader.Read(func(s node.StateAt) {
				file, _ := fsmtest.Encode(s.State) // the restore would fail
				files <- file
			})
			return true
		})
		submit(t, cl, "w", 4)
		c.AwaitStatus("w", Live)

		require.NoError(t, restore(Soon(t), cl, <-files))
		require.Equal(t, Pending, c.Status("w"))
		all := &musterv1.DeferRequest_ReleaseRestored_{ReleaseRestored: &musterv1.DeferRequest_ReleaseRestored{}}
		released, err := cl.Cluster().Defer(Soon(t), &musterv1.DeferRequest{Change: all})
		require.NoError(t, err)
		require.EqualValues(t, 1, released.Released)
		c.AwaitStatus("w", Live)
		spawned, stopped := h.Counts()
		require.Len(t, spawned, 4)
		for rank, n := range spawned {
			require.Equal(t, 1, n-stopped[rank], "programs of rank %d", rank)
		}
		require.EqualValues(t, 4, c.World("w").Gpus)
		require.Equal(t, Pending, submit(t, cl, "next", 1).Condition.Status)
		c.RequireConverged()
	})
}

// TestPlace_WaitsForAStagedRestore: the scheduler proposes nothing while a restore is in progress,
// and resumes by itself when that is given up.
func TestPlace_WaitsForAStagedRestore(t *testing.T) {
	log := &tap{}
	Bubble(t, func(cfg *node.Config) { log.configure(cfg); quickPreemption(cfg) }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		JoinGPUHost(t, c, "a")
		submit(t, cl, "victim", 4, preemptible)
		submit(t, cl, "urgent", 4, priority(1))
		file, err := fsm.NewFileReader(bytes.NewReader(saved(t, c)))
		require.NoError(t, err)
		begin := &musterv1.RestoreBegin{Meta: &musterv1.RequestMeta{Id: Sixteen("restore")}, Header: file.Header()}
		out, err := c.Leader().Node.System().Propose(Soon(t), &musterv1.Command{
			Caller: rootCaller, Body: &musterv1.Command_RestoreBegin{RestoreBegin: begin},
		})
		require.NoError(t, err)
		require.Nil(t, out.GetRefusal())
		c.RequireConverged()

		written := log.decisions.Load()
		time.Sleep(2 * minRun)
		require.Equal(t, written, log.decisions.Load())
		require.Equal(t, []string{"1 urgent"}, turns(queueOf(t, cl)))
		c.AwaitStatus("urgent", Live)
	})
}
