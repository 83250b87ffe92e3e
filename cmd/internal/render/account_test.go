package render

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestAccount_InEachForm(t *testing.T) {
	t.Parallel()
	const percent = 360_000
	trained := &musterv1.TimeAccount{
		TotalMs: 100 * percent, ProductiveMs: 91 * percent, SavingMs: 4 * percent, RepeatedMs: 3 * percent,
		StartingMs: percent, StuckMs: percent - 5, RestartingMs: 5,
	}
	record := &musterv1.JobSummary{Account: trained, Restarts: 2}
	require.Contains(t, written(func(t *Buffer) { HistoryRecord(t, record) }),
		"\ntime: 10h0m, of which 91 % productive; 4 % saving, 3 % repeated after 2 restarts, 1 % starting, 1 % stuck\n")

	crashed := &musterv1.TimeAccount{TotalMs: 4000, RunningMs: 1000, RestartingMs: 3000}
	require.Contains(t, sharesText(crashed, 0), "75 % stopping")
	require.Contains(t, sharesText(crashed, 1), "75 % restarting")

	mute := &musterv1.TimeAccount{TotalMs: 4000, RunningMs: 3000, WaitingMs: 1000}
	array := &musterv1.JobsResponse{Jobs: []*musterv1.JobView{{IsArray: true, Account: mute}}}
	require.Contains(t, written(func(t *Buffer) { JobExplanation(t, array, nil) }),
		"\ntime: 4s in all tasks, of which 75 % running without reported steps, 25 % waiting for hosts\n")

	var out strings.Builder
	require.NoError(t, SummariesCSV(&out, &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{{Account: mute}}}))
	require.Contains(t, out.String(), ",idle_gpus,accounted_seconds,productive_seconds,")
	require.Contains(t, out.String(), ",4.000,,0.000,0.000,0.000,0.000,0.000,1.000,3.000")

	usage := &musterv1.UsageResponse{Totals: []*musterv1.Usage{{Owner: "ada", GpuAccount: trained}}}
	require.Regexp(t, `ada +10.00 +9.10 +0.40 +0.10 +0.30 `, written(func(t *Buffer) { Usage(t, nil, usage) }))
}
