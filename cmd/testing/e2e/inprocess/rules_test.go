package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// TestRules_MoveToTheScheduler: under rules of version 1 the state places worlds, and the
// scheduler's calls are refused. Worlds that run, restart and wait go on when the rules move.
func TestRules_MoveToTheScheduler(t *testing.T) {
	log := &tap{}
	log.version1.Store(true)
	Bubble(t, func(cfg *node.Config) {
		log.configure(cfg)
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.UnrequestedDevices, cfg.Settings.MinRunNs, cfg.Settings.PreemptWaitNs = "", 0, 0
	}, func(t *testing.T, c *Cluster) {
		cl, h := c.Client(), JoinGPUHost(t, c, "a")
		CreateGang(t, cl, "runs", 2, 2, nil)
		CreateGang(t, cl, "restarts", 2, 2, func(u *musterv1.UpsertWorldRequest) {
			u.Spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1}
			u.Spec.Restart.PauseNs, u.Spec.Restart.MaxPauseNs = 10e9, 10e9
		})
		CreateGang(t, cl, "first", 2, 2, nil)
		second, err := cl.Cluster().UpsertWorld(Soon(t), program("second"))
		require.NoError(t, err)
		require.Equal(t, Pending, second.Condition.Status)
		require.Contains(t, second.Note, "waits for 1 of 1 hosts")
		require.NotContains(t, whyWaiting(t, cl, "second"), "in the queue")
		c.AwaitStatus("restarts", Live)
		c.RequireConverged()

		changes := []proto.Message{job("new", 1), &musterv1.SetTeamRequest{Team: "red"}, &musterv1.SetTimeLimitRequest{World: "runs"}}
		for _, m := range c.Members {
			for _, q := range append(changes, readPool...) {
				err := call(t, c.Conn(m), q)
				require.Equal(t, musterv1.Reason_REASON_UNSUPPORTED, Reason(err), "%T: %v", q, err)
			}
		}
		_, err = cl.Cluster().Queue(Soon(t), &musterv1.QueueRequest{})
		require.ErrorContains(t, err, "rules of version 2")
		_, err = cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "min-run"}}})
		require.ErrorContains(t, err, "the setting min-run requires rules of version 2")
		time.Sleep(3 * time.Second) // all nodes have registered their versions
		h.Runs("restarts")[0].Exited(&musterv1.Exit{Code: 1})
		c.Eventually("the pause", func() bool { return c.World("restarts").PausedUntilNs != 0 })
		require.Zero(t, log.decisions.Load())

		log.version1.Store(false)
		c.ReplaceLeader()
		require.Equal(t, []string{"1 first", "2 second"}, turns(queueOf(t, cl)))
		require.Equal(t, musterv1.Status_STATUS_RESTARTING, c.Status("restarts"))
		c.AwaitStatus("restarts", Live)
		require.Len(t, h.Runs("restarts"), 4)
		require.Len(t, h.Runs("runs"), 2)
		require.Equal(t, Live, c.Status("runs"))
		usage, err := cl.Cluster().Usage(Soon(t), &musterv1.UsageRequest{})
		require.NoError(t, err)
		require.InDelta(t, 4*10_000, usage.Totals[0].SlotMs, 4*2000, "it counts from the move")

		StopWorld(t, cl, "runs")
		c.AwaitStatus("first", Live)
		require.False(t, h.Runs("first")[0].Order.OnlyDevices, "it sees all GPUs, as it would have before")
		require.Equal(t, Pending, c.Status("second"))
		StopWorld(t, cl, "first")
		submit(t, cl, "new", 1) // the host has declared its features again
		c.AwaitStatus("new", Live)
		c.AwaitStatus("second", Live)
		c.RequireConverged()
	})
}
