package main

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/failover"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/bench/flood"
	"muster/cmd/testing/bench/heal"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == rackCommand {
		main()
		return
	}
	os.Exit(process.Main(m))
}

// run calls test with three servers and a client of the leader.
func run(t *testing.T, test func(ctx context.Context, c *cluster.Cluster, m *members.Client)) {
	require.NoError(t, cluster.Run(t.Context(), process.Binary(t), 2*time.Minute, func(ctx context.Context, c *cluster.Cluster) error {
		c.Flags = []string{"--election-timeout", "3s"} // a load generator ends at an election, which a busy machine may cause
		require.NoError(t, c.Start(ctx))
		m, err := members.Dial(ctx, c.Root())
		require.NoError(t, err)
		test(ctx, c, m)
		return nil
	}))
}

func TestMembers_LeaveNothingBehind(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		callers := load.Callers{Number: 8, Duration: 300 * time.Millisecond}
		joins, err := m.Joins(ctx, callers)
		require.NoError(t, err)
		require.Positive(t, joins.Operations)
		for _, watch := range []func(context.Context, load.Callers) (load.Result, error){m.WatchLeader, m.WatchFollowers} {
			watches, err := watch(ctx, callers)
			require.NoError(t, err)
			require.Positive(t, watches.Operations)
		}
		require.NoError(t, m.Close())
		view, err := c.Client.Cluster().ViewAll(ctx, &musterv1.ViewRequest{IncludeEnded: true})
		require.NoError(t, err)
		require.Empty(t, view.GetWorlds())
	})
}

// A report only counts if the log has it, however few members a message names.
func TestReports_AreLogged(t *testing.T) {
	need.RealTime(t)
	run(t, func(ctx context.Context, _ *cluster.Cluster, m *members.Client) {
		const sessions, procs = 8, 16
		result, err := members.Reports(procs, 5)(m, ctx, load.Callers{Number: sessions, Duration: 4 * time.Second})
		require.NoError(t, err)
		ended := time.Now()
		require.Positive(t, result.Operations)
		require.Zero(t, result.Operations%procs)
		view, err := m.Cluster.ViewAll(ctx, &musterv1.ViewRequest{})
		require.NoError(t, err)
		reported := 0
		for _, w := range view.GetWorlds() {
			for _, p := range w.GetProcs() {
				reported++
				require.Less(t, time.Duration(p.GetReportAgeNs())-time.Since(ended), 3*time.Second)
			}
		}
		require.Equal(t, sessions*procs, reported)
		require.NoError(t, m.Disconnect())
	})
}

// A fleet of 300 procs loses 30, and the benchmark sees each of them expire after its lease.
func TestFleet_CountsTheDead(t *testing.T) {
	need.RealTime(t)
	cfg := &scaleConfig{sessions: 6, interval: 500 * time.Millisecond, lease: 4 * time.Second, duration: 2 * time.Second, die: 0.1}
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		s, err := cfg.fleet(ctx, c, m, 300)
		require.NoError(t, err)
		require.Zero(t, s.wrong)
		require.Positive(t, s.reports.PerSecond)
		require.Positive(t, s.expiry.P50)
		require.NoError(t, s.saveAndRestore(ctx, c, m))
		require.NoError(t, s.replaceServers(ctx, c))
		require.NoError(t, m.Disconnect())
	})
}

func TestBackup_MeasuresEachCommand(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	cfg := &backupConfig{mib: 2, procs: 10, store: "boltdb", binary: process.Binary(t)}
	cfg.serverFlags = []string{"--election-timeout", "3s"} // An election ends a restore.
	result, fileBytes, err := cfg.measure(t.Context())
	require.NoError(t, err)
	require.Greater(t, fileBytes, int64(1<<20))
	require.Positive(t, result.SaveSeconds)
	require.Positive(t, result.RestoreSeconds)
}

func TestOverload_EachFloodMakesValidCalls(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		scene, err := newFloodScene(ctx, c, 10)
		require.NoError(t, err)
		for _, kind := range floodKinds {
			call, err := connectFlood(ctx, flood.Plan{Kind: kind.name, Servers: c.Addresses, Tokens: scene.sources[0].tokens}, 0)
			require.NoError(t, err)
			require.NoError(t, call(ctx), kind.name)
		}
		require.NoError(t, m.Disconnect())
	})
}

func TestHosts_RunEveryRank(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	cfg := &hostsConfig{hosts: 20, slots: 4, connections: 2, duration: time.Second, restart: true}
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		used, err := cfg.measurePool(ctx, c)
		require.NoError(t, err)
		require.Positive(t, used.cores)
		require.NoError(t, m.Disconnect())
	})
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		took, err := measureStarts(ctx, c, m, 2)
		require.NoError(t, err)
		require.Len(t, took.reported, 2)
		require.Positive(t, took.ran[1])
		require.NoError(t, m.Disconnect())
	})
}

// Each function also fails if a rank is missing, runs twice, or if its world restarts once more.
func TestHeal_MeasuresEachFailure(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for name, measure := range map[string]func(context.Context, string, int) (heal.Result, error){
		"rank": heal.Rank, "host": heal.Host, "leader": heal.Leader, "stopped": heal.Stopped,
	} {
		t.Run(name, func(t *testing.T) {
			r, err := measure(t.Context(), process.Binary(t), 1)
			require.NoError(t, err)
			require.Equal(t, 1, r.Rounds)
			require.NotZero(t, r.P50)
		})
	}
}

func TestHeal_MeasuresTraining(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "install python3-torch", "python3", "-c", "import torch.distributed.run")
	for name, measure := range map[string]func(context.Context, string, int) (heal.Result, error){
		"muster": heal.Training, "torchrun": heal.TrainingTorchrun, "import": heal.ImportTorch,
		"standby": heal.TrainingStandby,
	} {
		t.Run(name, func(t *testing.T) {
			r, err := measure(t.Context(), process.Binary(t), 1)
			require.NoError(t, err)
			require.Equal(t, r.Hung == 0, r.P50 > 0, "a round has a time unless it hung")
		})
	}
}

func TestLeaderChange_CostsOnlyTime(t *testing.T) {
	need.RealTime(t)
	for mode, changes := range map[string]int{"kill": 1, "transfer": 1, "rolling": 3} {
		t.Run(mode, func(t *testing.T) {
			r, err := failover.Run(t.Context(), failover.Config{Muster: process.Binary(t), Mode: mode, Trials: 1, Progress: t.Output()})
			require.NoError(t, err)
			require.NoError(t, r.Err())
			require.Equal(t, changes, r.Changes)
			require.Positive(t, r.Writes)
		})
	}
}
