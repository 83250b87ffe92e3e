package migrate

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// TestFitSettings_AcceptsAllEarlierOnes draws settings by the rules of the earlier release.
func TestFitSettings_AcceptsAllEarlierOnes(t *testing.T) {
	const most = int64(10 * 365 * 24 * time.Hour)
	rng := rand.New(rand.NewPCG(1, 2))
	between := func(least, most int64) int64 { return least + rng.Int64N(most-least+1)>>rng.IntN(60) }
	for range 10_000 {
		lease := between(3e9, most-1)
		timeouts := &musterv1.Timeouts{
			LeaseNs: lease, ReportIntervalNs: between(1, lease/2), DeliveryNs: between(lease, most),
			StartNs: between(1, most), EvictionNs: between(1, most), ProcTimeoutNs: between(1, most),
		}
		s := &musterv1.Settings{
			Timeouts: timeouts, GraceNs: lease - 2*timeouts.ReportIntervalNs, OrphanStop: true, OrphanNs: lease + timeouts.EvictionNs,
			StopMarginNs: between(0, most), RequestWindowNs: between(1, most), RetentionNs: between(0, most), BrakePercent: 1,
			RequestTableSize: uint32(between(1, 1<<20)), EndedWorlds: uint32(between(0, 1<<20)), BrakeMinimum: rng.Uint32(),
			Events: uint32(between(1, 1<<20)), WorldEvents: uint32(between(1, 1<<20)),
		}
		if rng.IntN(4) == 0 {
			timeouts.EvictionNs = fsm.Never
		}
		never := timeouts.EvictionNs == fsm.Never
		fsm.FitSettings(s)
		require.NoError(t, fsm.ValidateSettings(s))
		require.Equal(t, never, timeouts.EvictionNs == fsm.Never)
	}
}

// changed converts the saved cluster after a change of what was read. byName has its living worlds.
func changed(t *testing.T, change func(*state)) *state {
	s, err := read(bytes.NewReader(savedCluster(t)), 1<<20)
	require.NoError(t, err)
	change(s)
	_, err = s.convert()
	require.NoError(t, err)
	return s
}

func (s *state) addAgent(w *world, key, machine string, labels ...*musterv1.Label) {
	w.add(&musterv1.ProcRecord{
		Proc: &musterv1.ProcRef{World: w.World, Role: musterv1.Role_ROLE_HOST, Rank: uint32(len(w.hosts)), Incarnation: s.draw()},
		Key:  key, Machine: machine, Labels: labels, Health: musterv1.Health_HEALTH_ALIVE, Timeouts: w.Timeouts,
	})
}

func TestHosts_OnePerAgent(t *testing.T) {
	s := changed(t, func(s *state) {
		s.addAgent(s.byName["empty"], "a", "box", &musterv1.Label{Key: "b"})
		s.addAgent(s.byName["empty"], "b", "box-2")
		s.addAgent(s.byName["grid"], "c", "box")
		s.addAgent(s.byName["grid"], "", "")
		s.addAgent(s.byName["lobby"], "a", "box", &musterv1.Label{Key: "a"}, &musterv1.Label{Key: "b"})
	})
	var hosts []string
	for _, h := range s.hosts {
		hosts = append(hosts, fmt.Sprint(h.member.Machine, " ", len(h.spec.Worlds), len(h.member.Labels)))
	}
	require.Equal(t, []string{"box 2 2", "box-2 1 0", "box-3 1 0", "host 1 0", "node-a 1 1"}, hosts)
	require.Contains(t, s.report.Changes, `a host on the machine "box" has the name box-3, since each host needs its own`)
}

// TestLargeWorld_Ends: its failed ranks and its events exceed the present limits.
func TestLargeWorld_Ends(t *testing.T) {
	const ranks = 30_000
	s := changed(t, func(s *state) {
		w := s.byName["train"]
		w.Spec.Shape.Dims, w.procs = []uint32{ranks}, nil
		var even []uint32
		for rank := range uint32(ranks) {
			exit := &musterv1.Exit{Code: 1, LastLines: fmt.Sprint(rank, strings.Repeat("x", 4000))}
			w.add(&musterv1.ProcRecord{
				Proc: id.Worker("train", rank).Ref(s.draw()), Health: musterv1.Health_HEALTH_FAILED, Timeouts: w.Timeouts,
				Assignment: &musterv1.Assignment{State: musterv1.Assignment_STATE_ENDED, Order: 1, Exit: exit},
			})
			even = append(even, 2*rank)
		}
		s.events[0].Ranks = id.AppendRuns(nil, even)
		s.byName["queued"].Spec.Shape.Dims = []uint32{id.MaxProcs}
	})
	kept := 0
	for _, part := range s.outcomes {
		kept += len(part.FateIndexes)
	}
	require.Equal(t, ranks, kept)
	require.EqualValues(t, ranks-maxEventRanks/2, s.events[0].MoreRanks)
	require.Equal(t, []string{"queued", "train"}, s.report.Ended)
}
