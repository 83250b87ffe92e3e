package main

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/need"
)

func TestSbatch_MeasuresBoth(t *testing.T) {
	need.Long(t, "test-long")
	cfg := &sbatchConfig{rounds: 2, megabytes: 4, jobs: 100, ofMuster: timings{}, ofSlurm: timings{}}
	run(t, func(ctx context.Context, c *cluster.Cluster, m *members.Client) {
		require.NoError(t, cfg.measureMuster(ctx, c, m))
	})
	require.Less(t, cfg.printingTraffic, int64(cfg.megabytes*1e6), "the output of a step passes through the servers")
	if err := checkSlurm(); err != nil {
		t.Skip("Slurm:", err)
	}
	require.NoError(t, local.Run(t.Context(), sbatchLimit, cfg.measureSlurm))
	cfg.print()
}
