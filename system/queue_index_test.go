package system

import (
	"context"
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// longQueue returns a pool in which w0 runs, and w1 to wN wait.
func longQueue(t testing.TB, n int) *gpuPool {
	p := newGPUPool(t, 1)
	p.Manual = true
	for i := range n + 1 {
		p.Create("red", "ann", gpuWorld(fmt.Sprint("w", i), 8))
	}
	p.Settle()
	p.replan()
	return p
}

// replan publishes a plan that no reader has used yet.
func (p *gpuPool) replan() {
	p.leader.planner.publish(scheduler.Plan(p.Copy, p.State.ClockNs()), math.MaxUint64)
}

// listPage takes the steps of the server for one page.
func (p *gpuPool) listPage(ctx context.Context, token string) *musterv1.ListJobsResponse {
	list, _ := fsm.NewJobList(&musterv1.ListJobsRequest{PageToken: token}, 0)
	read := fsm.StepReader(func(step func(*fsm.State)) error { return p.term.sys.Read(ctx, true, step) })
	require.NoError(p.t, read.ListJobs(fsm.AllRights(), list))
	p.term.sys.ExplainJobs(ctx, list.Queued)
	page := list.Answer()
	p.term.sys.MarkTroubleContext(ctx, page.Jobs...)
	return page
}

func TestListing_CostsLittleForEachWaitingJob(t *testing.T) {
	const jobs = 1000
	p := longQueue(t, jobs)
	locks := 0
	p.term.duringRead = func() { locks++ }
	require.Equal(t, "8 GPUs are needed, and none is free", p.listPage(t.Context(), "").Jobs[jobs].Reason)
	require.Less(t, locks, 10)
	require.Less(t, testing.AllocsPerRun(3, func() { p.listPage(t.Context(), "") }), 4.0*jobs)
}

func TestListing_OfOneJobVisitsNoOther(t *testing.T) {
	p := longQueue(t, 20)
	plan := p.leader.planner.latest()
	p.leader.indexQueue(plan)
	clear(plan.Queue[:9]) // a visit of these panics
	clear(plan.Queue[11:])

	q := &musterv1.QueueRequest{Worlds: []string{"w11", "w10", "w0", "w10", "none"}, PageSize: 1}
	for from, want := range map[int]struct{ world, token string }{0: {"w10", "10"}, 10: {"w11", ""}} {
		page, err := p.term.sys.Queue(t.Context(), fsm.AllRights(), q, from)
		require.NoError(t, err)
		require.Equal(t, want.world, page.Worlds[0].World)
		require.Equal(t, want.token, page.NextPageToken)
	}
	job := &musterv1.JobSummary{Generation: p.State.Generation("w10")}
	p.term.sys.ExplainJobs(t.Context(), map[uint64]*musterv1.JobSummary{job.Generation: job})
	p.term.sys.MarkTrouble(job)
	require.Equal(t, "8 GPUs are needed, and none is free", job.Reason)
	note, _ := p.term.sys.ExplainTurn(t.Context(), job.Generation)
	require.Contains(t, note, "number 10 of 20")
}

func TestListing_StopsWhenItsCallerHasGone(t *testing.T) {
	p := longQueue(t, 1)
	p.Create("red", "ann", gpuWorld("huge", 16))
	p.Settle()
	p.replan()
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := p.term.sys.Queue(gone, fsm.AllRights(), &musterv1.QueueRequest{}, 0)
	require.ErrorIs(t, err, context.Canceled)
	whole, cut := p.listPage(t.Context(), "").Jobs[2], p.listPage(gone, "").Jobs[2]
	require.NotNil(t, whole.Trouble)
	require.Nil(t, cut.Trouble)
	require.NotEqual(t, whole.Reason, cut.Reason)
}

// BenchmarkListing builds and encodes 10,000 waiting jobs, as the first reader of a plan.
func BenchmarkListing(b *testing.B) {
	p := longQueue(b, 10_000)
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		p.replan()
		b.StartTimer()
		for token, more := "", true; more; more = token != "" {
			page := p.listPage(b.Context(), token)
			_, _ = proto.Marshal(page)
			token = page.NextPageToken
		}
	}
}
