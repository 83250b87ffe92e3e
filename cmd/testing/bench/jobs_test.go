package main

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/need"
)

// The array has more tasks than the pool has slots, so some get the keepers and the directories of
// others.
func TestJobs_RunOnceEach(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		require.NoError(t, new(jobsConfig).withAgents(ctx, c, 1, func(agents []*local.Process) error {
			for jobs, submit := range map[int]submitter{3 * jobSlots: runArray, 3: runWorlds} {
				b := batch{jobs: jobs, file: filepath.Join(t.TempDir(), "ran")}
				_, err := timeBatch(ctx, m.Cluster, submit, b)
				require.NoError(t, err)
				require.NoError(t, b.check())
			}
			require.Greater(t, cpuOfHosts(agents), cpuOf(agents[0].PID()), "the time of the keepers counts")
			return nil
		}))
	})
}

func TestJobs_CheckFindsLostAndRepeatedOnes(t *testing.T) {
	for ran, want := range map[string]string{"0\n2\n": "job 1 of 3 has run 0 times", "2\n1\n0\n2\n": "job 2 of 3 has run 2 times"} {
		b := batch{jobs: 3, file: filepath.Join(t.TempDir(), "ran")}
		require.NoError(t, os.WriteFile(b.file, []byte(ran), 0o600))
		require.EqualError(t, b.check(), want)
	}
}

func TestJobs_OfThePeers(t *testing.T) {
	need.Long(t, "test-long")
	if err := checkSlurm(); err != nil {
		t.Skip("Slurm:", err)
	}
	cfg := &jobsConfig{sizes: "5", slurm: 5, rounds: 1, only: "xargs,slurm-array,slurm-jobs"}
	require.NoError(t, cfg.run(t.Context()))
}
