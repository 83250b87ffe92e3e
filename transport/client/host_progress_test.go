package client

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Changes of all ranks share a message for each report interval. A new stall, and the progress of a
// program that has exited, do not wait. While nothing changes, no message is sent.
func TestHosting_Progress(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	reach := func(number, step uint64, stall *musterv1.Stall) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ranks[number].ReportProgress(Progress{Step: step, Since: time.Now(), Stall: stall})
	}
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 7), spawn(701, 1, 7))},
		func() {
			for step := range uint64(10) {
				reach(700, step, nil)
				reach(701, step+1, nil)
				time.Sleep(time.Millisecond)
			}
		},
		func() { time.Sleep(3 * testInterval) },
		func() { reach(701, 10, &musterv1.Stall{}) },
		func() { time.Sleep(testInterval) },
		func() { reach(701, 11, nil) },
		func() { time.Sleep(testInterval) },
		func() {
			reach(700, 12, nil)
			r.exit(700, 9)
		},
	)
	require.Equal(t, []string{
		"progress [700 step=9 stalled=false] [701 step=10 stalled=false]",
		"progress [701 step=10 stalled=true]",
		"progress [701 step=11 stalled=false]",
		"progress [700 step=12 stalled=false]",
		"exited 700: 9 0",
	}, heard.all()[len(heard.all())-5:])
}

// The cluster refuses reports of more than 64 KiB.
func TestHosting_ProgressFitsInMessages(t *testing.T) {
	h := &hosting{runs: map[uint64]*Rank{}, member: &Member{}}
	for i := range uint64(4096) {
		h.runs[i+1] = &Rank{
			Number: i + 1, Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: strings.Repeat("w", 64), Rank: uint32(i)}},
			progress: &Progress{Step: i, Phase: "save", Stall: &musterv1.Stall{Stack: strings.Repeat("x", int(i%2)<<12)}},
		}
	}
	reports, now, urgent := h.progressSince(nil)
	require.True(t, urgent)
	ranks := 0
	for _, report := range reports {
		require.LessOrEqual(t, proto.Size(report), 64<<10)
		ranks += len(report.GetRanks())
	}
	require.Equal(t, 4096, ranks)
	again, _, _ := h.progressSince(now)
	require.Empty(t, again)
}

// Each new warning is sent at once, and so is the first report of rank 0, which may prevent one.
func TestRank_UrgentProgress(t *testing.T) {
	rank := func(number uint32) *Rank {
		return &Rank{Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{Rank: number}, Hang: &musterv1.HangPolicy{AfterNs: -1}}}
	}
	step := &Progress{Step: 1}
	require.True(t, rank(0).isUrgent(step, nil))
	require.False(t, rank(0).isUrgent(step, step))
	require.False(t, rank(1).isUrgent(step, nil))
	for _, warning := range []*Progress{{Unreadable: "it is no regular file"}, {NoStepSince: time.Now()}} {
		require.True(t, rank(1).isUrgent(warning, nil))
		require.False(t, rank(1).isUrgent(warning, warning))
	}
}

func TestHosting_SendsTimes(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 7))}, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ranks[700].ReportProgress(Progress{
			Step: 9, Since: time.Now(), Saving: time.Second, FirstStep: 2, FirstStepAt: time.Now().Add(-time.Minute),
		})
	})
	require.Contains(t, heard.all(), "progress [700 step=9 stalled=false] saving=1000 first=2 stepping=60000")
}

func TestProgress_ANearTimeoutIsUrgent(t *testing.T) {
	require.True(t, new(Rank).isUrgent(&Progress{NearsTimeout: true}, &Progress{}))
}
