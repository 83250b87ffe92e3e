package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplay_WaitingForSavesLosesLess(t *testing.T) {
	t.Parallel()
	const hosts = 10
	trace := defaults.newTrace(1, 200, hosts*gpusPerHost, 2)
	var results []replayed
	for _, how := range policies {
		r, err := how.replay(t.Context(), trace, hosts, defaults)
		require.NoError(t, err)
		require.Greater(t, r.completed, len(trace)*9/10, how.name)
		require.Equal(t, how.inOrder, r.preemptions == 0, how.name)
		require.InDelta(t, 0.65, r.arriving.used/r.arriving.hours/(hosts*gpusPerHost), 0.35, how.name)
		results = append(results, r)
	}
	require.Less(t, results[3].lost, results[1].lost)
}

func TestScheduler_PrintsEachFigure(t *testing.T) {
	t.Parallel()
	cfg, out := &schedulerConfig{seed: 1, jobs: 20, hosts: 10, changes: 10, load: 1, pools: "20", assumed: defaults}, &strings.Builder{}
	require.NoError(t, cfg.printDecisions(t.Context(), out))
	require.NoError(t, cfg.printReplays(t.Context(), out))
	require.Regexp(t, `(?m)^20( +[0-9.-]+){4}$`, out.String())
	require.Regexp(t, `(?m)^preemptions( +\d+){4}$`, out.String())
}

func TestPlacement_TimesEachKindOfEntry(t *testing.T) {
	t.Parallel()
	took := measurePlacement(60, 100)
	require.Len(t, took.hosts, 100)
	require.Len(t, took.created, 5)
	require.NotEmpty(t, took.placed)
}
