package health

import (
	"fmt"
	"math/rand/v2"
	"runtime"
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

// BenchmarkIndex takes due timers from an index and adds them again one lease later, as the leader
// does for members that report. An operation is one timer.
func BenchmarkIndex(b *testing.B) {
	for _, timers := range []int64{1000, 1_000_000} {
		b.Run(fmt.Sprintf("timers=%d/leases=equal", timers), func(b *testing.B) { benchmarkIndex(b, timers, 1) })
		b.Run(fmt.Sprintf("timers=%d/leases=mixed", timers), func(b *testing.B) { benchmarkIndex(b, timers, timers/2) })
	}
}

func benchmarkIndex(b *testing.B, timers, spreadNs int64) {
	const roundNs = 100
	rng := rand.New(rand.NewPCG(1, 1))
	empty := liveHeap()
	x := NewIndex()
	for i := range timers {
		x.Add(fsm.Timer{ID: uint64(i), AtNs: rng.Int64N(timers)})
	}
	x.Len()
	nowNs := int64(0)
	rearm := func(n int) {
		for n > 0 {
			nowNs += roundNs
			due := x.Due(nowNs)
			for i := range due {
				due[i].AtNs += timers + rng.Int64N(spreadNs)
			}
			x.Add(due...)
			n -= len(due)
		}
	}
	rearm(int(timers)) // the tree takes its lasting shape
	b.ReportAllocs()
	b.ResetTimer()
	rearm(b.N)
	b.StopTimer()
	b.ReportMetric((liveHeap()-empty)/float64(x.Len()), "heap-B/timer")
}

func liveHeap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}
