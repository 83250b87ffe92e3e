package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Jobs of an hour arrive twice as fast as one host runs them, so the waits keep growing. The
// history predicts them once the first job has ended.
func TestForecasts_AreScoredForBothKindsOfLimits(t *testing.T) {
	t.Parallel()
	trace := filepath.Join(t.TempDir(), "trace.csv")
	const rows = "submission_time,duration,num_gpu\n0,3600,8\n4000,3600,8\n5800,3600,8\n7500,3600,8\n9400,3600,8\n"
	require.NoError(t, os.WriteFile(trace, []byte(rows), 0o600))
	cfg := &schedulerConfig{seed: 1, hosts: 1, trace: trace, forecastEvery: 1, assumed: assumed{limited: 1}}
	out := &strings.Builder{}
	require.NoError(t, cfg.printForecasts(t.Context(), out))
	require.Regexp(t, `(?m)^jobs with a forecast +3 +3$`, out.String())
	require.Regexp(t, `(?m)^the expected start is near, % +100 +100$`, out.String())
	require.Regexp(t, `(?m)^the late start is near, % +\d+ +0$`, out.String())
	require.Regexp(t, `(?m)^the median of recent waits is near, % +\d+ +\d+$`, out.String())
}
