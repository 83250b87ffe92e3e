package main

import (
	"strings"
	"testing"
	"time"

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
		all := r.waiting.used
		for _, hours := range r.idle {
			all += hours
		}
		require.InEpsilon(t, r.waiting.hours*hosts*gpusPerHost, all, 1e-9, "each GPU hour is in use or has a cause")
		require.Equal(t, how.inOrder, r.idle[idleByLimit] == 0, how.name)
		results = append(results, r)
	}
	require.Less(t, results[3].lost, results[1].lost)
}

func TestIdle_HasTheCauseThatKeepsAJobWaiting(t *testing.T) {
	t.Parallel()
	hourOf := func(name, team string, gpus int) job {
		return job{name: name, team: team, user: team + "-user", gpus: gpus, work: time.Hour, limit: 2 * time.Hour}
	}
	long := hourOf("long", "free", 2)
	long.limit = 9 * time.Hour
	for name, c := range map[string]struct {
		trace []job
		want  idleShares
	}{
		"a large job": {[]job{hourOf("a", "free", 12), hourOf("b", "free", 8)}, idleShares{idleTooFew: 4}},
		"fragments":   {[]job{hourOf("a", "free", 5), hourOf("b", "free", 5), hourOf("c", "free", 4)}, idleShares{idleInFragments: 4, idleUnwanted: 2}},
		"a quota":     {[]job{hourOf("a", "team-0", 8), hourOf("b", "team-0", 4)}, idleShares{idleByLimit: 4, idleUnwanted: 4}},
	} {
		r, err := policies[2].replay(t.Context(), c.trace, 2, assumed{teams: 2})
		require.NoError(t, err, name)
		require.InDeltaSlice(t, c.want[:], r.idle[:], 0.1, name)
	}

	// The long job waits for the first hour, since the large one has reserved its room.
	r, err := policies[2].replay(t.Context(), []job{hourOf("a", "free", 12), hourOf("large", "free", 16), long}, 2, assumed{})
	require.NoError(t, err)
	require.InDeltaSlice(t, []float64{idleReserved: 2, idleTooFew: 2, idleUnwanted: 0}, r.idle[:], 0.1)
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
