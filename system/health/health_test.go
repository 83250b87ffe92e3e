package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

type deadlines map[uint64]int64

func (d deadlines) Deadline(t fsm.Timer) (int64, bool) {
	at, ok := d[t.ID]
	return at, ok
}

// TestCheck: an extended timer moves to its new deadline, an obsolete one is dropped, and an
// expired one is returned and retried.
func TestCheck(t *testing.T) {
	timers := []fsm.Timer{{ID: 1, AtNs: 10}, {ID: 2, AtNs: 20}, {ID: 3, AtNs: 30}, {ID: 4, AtNs: 40}}
	expired, again := Check(100, timers, deadlines{1: 150, 2: 99, 4: 100})
	require.Equal(t, []fsm.Timer{{ID: 2, AtNs: 20}}, expired)
	require.Equal(t, []fsm.Timer{{ID: 1, AtNs: 150}, {ID: 2, AtNs: 100 + retryNs}, {ID: 4, AtNs: 100}}, again)
}

func TestIndex_Due(t *testing.T) {
	x := NewIndex()
	x.Add(fsm.Timer{ID: 2, AtNs: 20}, fsm.Timer{ID: 1, AtNs: 10}, fsm.Timer{ID: 3, AtNs: 30})
	x.Add(fsm.Timer{ID: 1, AtNs: 10})
	require.Equal(t, 3, x.Len(), "equal timers count once")
	require.Empty(t, x.Due(10), "a deadline must have passed")
	require.Equal(t, []fsm.Timer{{ID: 1, AtNs: 10}, {ID: 2, AtNs: 20}}, x.Due(30))
	require.Equal(t, 1, x.Len())
}

func TestIndex_Rounds(t *testing.T) {
	x := NewIndex()
	for i := range uint64(MaxRound + 10) {
		x.Add(fsm.Timer{ID: i, AtNs: int64(i)})
	}
	require.Len(t, x.Due(1<<40), MaxRound)
	require.Len(t, x.Due(1<<40), 10)
}

func BenchmarkLazyRearm(b *testing.B) {
	x := NewIndex()
	for i := range uint64(1_000_000) {
		x.Add(fsm.Timer{ID: i, AtNs: int64(i)})
	}
	x.Len()
	now := int64(0)
	for b.Loop() {
		t, _ := x.tree.DeleteMin()
		now = t.AtNs
		t.AtNs = now + 1_000_000
		x.tree.ReplaceOrInsert(t)
	}
}

func TestIndex_Before(t *testing.T) {
	x := NewIndex()
	x.Add(fsm.Timer{AtNs: 20})
	require.Len(t, x.Before(21), 1)
	ready := x.Before(20)
	x.Add(fsm.Timer{AtNs: 30})
	require.Empty(t, ready)
	x.Add(fsm.Timer{AtNs: 19})
	require.Len(t, ready, 1)
}
