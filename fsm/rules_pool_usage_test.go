package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func TestUsage_OutlivesTheWorldWithoutFatesOfItsOwn(t *testing.T) {
	t.Parallel()
	const ranks = 600
	usageOf := func(rank uint32) *musterv1.RankUsage {
		if rank%7 == 3 || rank >= 2*maxPartRanks {
			return nil
		}
		return &musterv1.RankUsage{PeakMemoryBytes: 60<<30 + uint64(rank*7919%1000)<<20, CpuNs: 9e13 + uint64(rank*104729%1000)*1e9}
	}
	s := large(t, nil, 0, 0)
	w := hosted(s, "w", ranks, 1)
	for rank, slot := range w.members.from(0) {
		s.recs.at(slot).extras().exit.Usage = usageOf(rank)
	}
	end(s, w)
	parts := s.outcomes.from(w.rec.Generation, 0)
	for _, part := range parts {
		require.True(t, isValidPart(part))
		require.Len(t, part.Fates, 1)
		require.Less(t, len(part.Usages), 8*maxPartRanks)
	}
	require.Empty(t, parts[2].Usages)
	_, procs := allPages(t, s, &musterv1.ViewRequest{IncludeEnded: true, PageSize: 100})
	require.Len(t, procs, ranks)
	for _, p := range procs {
		require.True(t, proto.Equal(usageOf(p.Proc.Rank), p.Assignment.Exit.Usage), "rank %d", p.Proc.Rank)
	}

	late := &musterv1.Exit{Usage: &musterv1.RankUsage{PeakMemoryBytes: 1 << 20}}
	s.correctOutcome(w.rec, 3, late)
	require.True(t, proto.Equal(late.Usage, s.outcomeOf(w.rec, 3).extras().exit.Usage))
	require.True(t, proto.Equal(usageOf(4), s.outcomeOf(w.rec, 4).extras().exit.Usage))

	for _, usages := range [][]byte{{0}, append(parts[0].Usages, 0x80)} {
		damaged := proto.CloneOf(parts[0])
		damaged.Usages = usages
		require.False(t, isValidPart(damaged))
	}
}

func TestUsage_IsDroppedByVersion1(t *testing.T) {
	t.Parallel()
	s, exit := New(), &musterv1.Exit{Usage: &musterv1.RankUsage{MemoryBytes: 1, PeakMemoryBytes: 2047, CpuNs: 1_999_999}}
	s.core.MachineVersion = 1
	require.Nil(t, s.keptUsage(exit))
	s.core.MachineVersion = version2
	require.True(t, proto.Equal(&musterv1.RankUsage{PeakMemoryBytes: 1024, CpuNs: 1e6}, s.keptUsage(exit)))
}
