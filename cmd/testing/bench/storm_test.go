package main

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/e2e/process"
	"muster/cmd/testing/need"
)

func TestStorm_LosesOnlyTheDeadHost(t *testing.T) {
	need.Long(t, "test-long")
	cfg := &stormConfig{busy: 30, slots: 2, interval: time.Second, lease: 10 * time.Second, election: 2 * time.Second}
	require.NoError(t, cluster.Run(t.Context(), process.Binary(t), 2*time.Minute, func(ctx context.Context, c *cluster.Cluster) error {
		r, err := cfg.measure(ctx, c, stormPool{hosts: 40, clients: 8})
		require.NoError(t, err)
		require.Zero(t, r.expired)
		require.Positive(t, r.elections)
		require.Positive(t, r.back)
		require.Positive(t, r.successor)
		require.GreaterOrEqual(t, r.cost.calls, 39.0, "a session for each host that lives")
		require.Positive(t, r.cost.hostsCPU)
		return nil
	}))
}

func TestStorm_ParsesPools(t *testing.T) {
	pools, err := parsePools("16,64/8")
	require.NoError(t, err)
	require.Equal(t, []stormPool{{16, 16}, {64, 8}}, pools)
	for _, bad := range []string{"", "1", "8/0", "8/9", "8/", "many", "8,"} {
		_, err := parsePools(bad)
		require.ErrorContains(t, err, "is no pool", bad)
	}
}
