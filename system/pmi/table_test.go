package pmi

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// fixture has worlds of every generation but 0. Host r runs rank r under the spawn order 10+r.
type fixture struct {
	*Table
	mu      sync.Mutex
	attempt fsm.PMIAttempt
	change  func(rank uint32, run *fsm.PMIRun)
	away    bool
	replies map[uint32][]*musterv1.PMIReply
}

func newFixture(size uint32) *fixture {
	f := &fixture{attempt: fsm.PMIAttempt{Number: 5, Size: size}, change: func(uint32, *fsm.PMIRun) {}, replies: map[uint32][]*musterv1.PMIReply{}}
	f.Table = NewTable(f)
	return f
}

func (f *fixture) PMIAttempt(generation uint64) (fsm.PMIAttempt, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.attempt, generation != 0
}

func (f *fixture) PMIRun(_ uint64, rank uint32) (run fsm.PMIRun) {
	if rank < f.attempt.Size {
		run = fsm.PMIRun{Order: 10 + uint64(rank), Host: &musterv1.ProcRef{Rank: rank}, Machine: "m"}
		f.change(rank, &run)
	}
	return run
}

func (f *fixture) Attached(*musterv1.ProcRef) bool { return !f.away }

func reportOf(rank, entered uint32, keys ...*musterv1.PMIKey) *musterv1.PMIReport {
	return &musterv1.PMIReport{
		Host: &musterv1.ProcRef{Rank: rank}, Generation: 1, Cursor: &musterv1.PMICursor{Round: entered - 1},
		Ranks: []*musterv1.PMIRank{{Rank: rank, Order: 10 + uint64(rank), Entered: entered, Keys: keys}},
	}
}

func (f *fixture) send(r *musterv1.PMIReport) *musterv1.PMIReply {
	f.Report(r, func(reply *musterv1.PMIReply) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.replies[r.Host.Rank] = append(f.replies[r.Host.Rank], reply)
	})
	return f.last(r.Host.Rank)
}

func (f *fixture) last(host uint32) *musterv1.PMIReply {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.replies[host][len(f.replies[host])-1]
}

func TestMapping(t *testing.T) {
	for want, hosts := range map[string][]uint32{
		"(vector,(0,1,3))":                 {7, 7, 7},
		"(vector,(0,2,2),(2,1,1))":         {9, 9, 4, 4, 0},
		"(vector,(0,2,1),(0,2,1))":         {3, 1, 3, 1},
		"(vector,(0,1,1),(1,1,2),(0,1,2))": {3, 1, 1, 3, 3},
	} {
		var ranks []rank
		for _, host := range hosts {
			ranks = append(ranks, rank{host: host})
		}
		require.Equal(t, want, mapping(ranks))
	}
}

func TestTable_RefusesOtherRuns(t *testing.T) {
	f := newFixture(2)
	f.send(reportOf(0, 1))
	for name, change := range map[string]func(*musterv1.PMIReport){
		"another host":     func(r *musterv1.PMIReport) { r.Host.Rank = 9 },
		"an earlier order": func(r *musterv1.PMIReport) { r.Ranks[0].Order = 3 },
		"no such rank":     func(r *musterv1.PMIReport) { r.Ranks[0].Rank = 2 },
		"no such world":    func(r *musterv1.PMIReport) { r.Generation = 0 },
		"a foreign rank":   func(r *musterv1.PMIReport) { r.Ranks = append(r.Ranks, reportOf(0, 2).Ranks...) },
	} {
		report := reportOf(1, 1)
		change(report)
		require.Equal(t, notCurrent, f.send(report).Failure, name)
		require.Len(t, f.replies[0], 1, "%s has reached the world", name)
	}
	require.EqualValues(t, 1, f.send(reportOf(1, 1)).Complete)
	require.EqualValues(t, 1, f.last(0).Complete)
}

func TestTable_BoundsKeys(t *testing.T) {
	key := &musterv1.PMIKey{Key: []byte("k"), Value: make([]byte, 959), Round: 2} // counts as 1 KiB
	fill := func(f *fixture, generation uint64, ranks uint32, kib int) (failure string) {
		keys := slices.Repeat([]*musterv1.PMIKey{key}, kib)
		for rank := range ranks {
			report := reportOf(rank, 2, keys...)
			report.Generation = generation
			failure = f.send(report).Failure
		}
		return failure
	}
	f := newFixture(100)
	require.Contains(t, fill(f, 1, 1, 1025), "rank 0 has more than 1 MiB")
	require.Contains(t, fill(f, 2, 65, 1024), "the job has more than 64 MiB")
	require.Zero(t, f.bytes)
	for generation := range uint64(8) {
		require.Empty(t, fill(f, 3+generation, 63, 1024))
	}
	require.Contains(t, fill(f, 20, 63, 1024), "the leader has no room")
	require.Contains(t, newFixture(maxRanks+1).send(reportOf(0, 1)).Failure, "more than 131072 ranks")
}

func TestTable_EndsHopelessWaits(t *testing.T) {
	ended := func(run *fsm.PMIRun) { run.Ended = true }
	for name, test := range map[string]struct {
		change  func(*fsm.PMIRun)
		entered uint32 // by rank 1
		away    bool
		after   time.Duration
		want    string
	}{
		"no init":       {ended, 0, false, 4 * time.Second, "rank 1 on m has ended without calling MPI_Init"},
		"no barrier":    {ended, 1, false, 4 * time.Second, "rank 1 on m has ended, and this rank waits for it"},
		"no session":    {ended, 0, true, 63 * time.Second, "rank 1 on m has ended"},
		"an old agent":  {func(run *fsm.PMIRun) { run.LacksPMI = true }, 0, false, time.Second, "without the feature pmi"},
		"a single rank": {func(run *fsm.PMIRun) { run.Order = 4 }, 0, false, time.Second, "use --restart all"},
		"a slow rank":   {func(*fsm.PMIRun) {}, 0, false, slowInit, "MPI_Init has waited 30s for 1 of 2 ranks, such as rank 1 on m"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(2)
				f.away, f.change = test.away, func(rank uint32, run *fsm.PMIRun) {
					if rank == 1 {
						test.change(run)
					}
				}
				go f.Run(t.Context())
				if test.entered > 0 {
					f.send(reportOf(1, test.entered))
				}
				f.send(reportOf(0, test.entered+1))
				time.Sleep(test.after - time.Millisecond)
				require.Empty(t, f.last(0).Failure)
				time.Sleep(2 * time.Millisecond)
				require.Contains(t, f.last(0).Failure+f.last(0).Warning, test.want)
			})
		})
	}
}

func TestTable_DropsTheKeysOfAnEarlierAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(1)
		go f.Run(t.Context())
		require.Len(t, f.send(reportOf(0, 2, &musterv1.PMIKey{Key: []byte("k"), Round: 2})).Keys, 1)
		f.mu.Lock()
		f.attempt.Number++
		f.mu.Unlock()
		time.Sleep(2 * checkInterval)
		synctest.Wait()
		require.Empty(t, f.attempts)
		require.Zero(t, f.bytes)
		require.Empty(t, f.send(reportOf(0, 2)).Keys)
	})
}
