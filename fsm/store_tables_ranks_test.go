package fsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestRankTable checks lookups and walks after random changes of low, scattered and very high
// ranks. The dense part must stay in proportion to the members.
func TestRankTable(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			r, most := &rankTable{}, 0
			have := map[uint32]Slot{}
			limit := []uint32{100, 1000, 1 << 23}[seed%3]
			var drawn []uint32
			frozen, then := r.freeze(), maps.Clone(have)
			for i := range 4000 {
				if i%50 == 0 {
					require.Equal(t, then, maps.Collect(frozen.from(0)), "a frozen copy has changed")
					frozen, then = r.freeze(), maps.Clone(have)
				}
				rank := rng.Uint32N(limit)
				drawn = append(drawn, rank)
				if rng.IntN(3) == 0 {
					rank = drawn[rng.IntN(len(drawn))]
					r.drop(rank)
					delete(have, rank)
				} else {
					r.set(rank, Slot(i))
					have[rank] = Slot(i)
				}
				most = max(most, r.len())
				require.LessOrEqual(t, len(r.dense), denseShare*most+denseMin)
			}
			require.NoError(t, r.check())
			require.Equal(t, len(have), r.len())
			for _, first := range []uint32{0, limit / 2, limit} {
				walked := []uint32{}
				for rank, slot := range r.from(first) {
					require.Equal(t, have[rank], slot)
					walked = append(walked, rank)
				}
				require.Equal(t, slices.DeleteFunc(append([]uint32{}, slices.Sorted(maps.Keys(have))...), func(rank uint32) bool { return rank < first }), walked)
			}
			for _, rank := range append(drawn, limit) {
				want, present := have[rank]
				slot, ok := r.at(rank)
				require.Equal(t, present, ok, "%d", rank)
				if present {
					require.Equal(t, want, slot, "%d", rank)
				}
			}
			if limit <= 1000 {
				require.NotEmpty(t, r.dense)
			}
		})
	}
}

// TestRankTable_Descending checks that all ranks become dense if the highest joins first.
func TestRankTable_Descending(t *testing.T) {
	const n = 1000
	r := &rankTable{}
	for rank := range uint32(n) {
		r.set(n-1-rank, Slot(rank))
		require.LessOrEqual(t, len(r.dense), denseShare*r.len()+denseMin)
	}
	require.Zero(t, r.sparse.Len())
	require.Len(t, r.dense, n)
	require.NoError(t, r.check())
}

// TestRankTable_Ascending checks that ranks which join in order become dense at once, unless the
// dense part would be too long or there are sparse ranks before them.
func TestRankTable_Ascending(t *testing.T) {
	r := &rankTable{}
	for rank := range uint32(1000) {
		r.set(rank, Slot(rank))
		require.Zero(t, r.sparse.Len())
	}
	require.NoError(t, r.check())
	for rank := range uint32(1000) {
		r.drop(rank)
	}
	r.set(1000, 1)
	require.Equal(t, 1, r.sparse.Len(), "a dense part of a thousand ranks would have one member")
	require.Len(t, r.dense, 1000)

	r = &rankTable{}
	for i, rank := range []uint32{200, 70, 90} {
		r.set(rank, Slot(i))
	}
	for rank := range uint32(300) {
		r.set(rank, Slot(rank))
		require.NoError(t, r.check(), "%d", rank)
	}
	require.Zero(t, r.sparse.Len())
	require.Equal(t, 300, r.len())
}

// TestRankTable_ChangesDuringWalk checks that a walk yields every rank once, in order, although
// members are replaced and the current one is dropped.
func TestRankTable_ChangesDuringWalk(t *testing.T) {
	r := &rankTable{}
	have := []uint32{0, 1, 63, 64, 70, 90, 95, 300, 1 << 20, 1<<24 - 1}
	for i := range have { // the highest first, so that two of the sparse ranks could be dense
		r.set(have[len(have)-1-i], Slot(i))
	}
	_, sparse := r.sparse.Get(90)
	require.True(t, sparse)
	require.Less(t, 95, denseShare*r.len()+denseMin)
	var walked []uint32
	for rank, slot := range r.from(0) {
		require.Equal(t, Slot(len(have)-1-len(walked)), slot)
		walked = append(walked, rank)
		if _, sparse := r.sparse.Get(rank); !sparse {
			continue
		}
		for _, other := range have[len(walked)-1:] {
			slot, ok := r.at(other)
			require.True(t, ok)
			r.set(other, slot)
		}
		r.drop(rank)
	}
	require.Equal(t, have, walked)
	left := 0
	for rank := range r.from(0) {
		left++
		r.drop(rank)
	}
	require.Equal(t, 5, left, "the dense ranks")
	require.Zero(t, r.len())
}
