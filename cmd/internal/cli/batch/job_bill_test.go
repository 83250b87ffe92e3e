package batch

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// endedRow returns the row of a world in the history that ran for 15 s since its last requeue.
func endedRow(bill *musterv1.Bill) *jobRow {
	return rowOfSummary(&musterv1.JobSummary{
		Kind: musterv1.JobSummary_KIND_WORLD, Status: musterv1.Status_STATUS_COMPLETED, OnlyHistory: true,
		Ranks: 2, StartedUnixMs: 1000, EndedUnixMs: 100_000, Bill: bill,
		Batch:     &musterv1.BatchRecord{RankMilliCpus: 500, RankMemoryBytes: 1 << 30},
		LatestRun: &musterv1.LatestRun{Attempt: 1, RanNs: int64(15 * time.Second)},
	}, time.UnixMilli(200_000))
}

func TestBill_CPUTimesCoverTheSameAttempts(t *testing.T) {
	r := endedRow(&musterv1.Bill{
		Roles: []*musterv1.Bill_Role{{Granted: &musterv1.Bill_Amount{Ranks: 1, MilliCpus: 2000}}},
		Attempts: []*musterv1.Bill_Attempt{
			{Number: 1, HeldMs: 60_000, GrantedCpuMs: 480_000, UsedCpuMs: 400_000, Requeued: true},
			{Number: 2, HeldMs: 10_000, GrantedCpuMs: 40_000, UsedCpuMs: 3000, LacksCpuTime: true},
			{Number: 3, HeldMs: 5000, GrantedCpuMs: 10_000, UsedCpuMs: 9000},
		},
	})
	require.Equal(t, 2, r.cpus())
	require.Equal(t, 50*time.Second, r.cpuTime(), "each size counts for its own time")
	require.Equal(t, 12*time.Second, r.usedCPU())
	used, granted := r.measuredCPU()
	require.Equal(t, 9*time.Second, used)
	require.Equal(t, 10*time.Second, granted.Round(time.Millisecond))
}

func TestBill_PeakMemoryCountsAgainstItsRole(t *testing.T) {
	r := endedRow(&musterv1.Bill{Roles: []*musterv1.Bill_Role{
		{Granted: &musterv1.Bill_Amount{Ranks: 1, MemoryBytes: 100}, PeakMemoryBytes: 90},
		{Granted: &musterv1.Bill_Amount{Ranks: 3, MemoryBytes: 3000}, PeakMemoryBytes: 700},
	}})
	require.EqualValues(t, 1000, r.memoryOfPeakRank())
}

func TestBill_OlderJobShowsItsRequest(t *testing.T) {
	r := endedRow(nil)
	require.Equal(t, resources{cpus: 2, memory: 2 << 30}, r.granted())
	require.Equal(t, 30*time.Second, r.cpuTime())
	require.False(t, r.knowsUsedCPU())
}
