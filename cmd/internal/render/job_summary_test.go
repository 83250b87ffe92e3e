package render

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSummaries(t *testing.T) {
	out := &Buffer{}
	Summaries(out, &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{
		{
			Job: "a", Status: musterv1.Status_STATUS_LIVE, Gpus: 4, Ranks: 4, RanNs: int64(90 * time.Minute), TimeLimitNs: int64(day),
			Hosts: "h[1-2]", Step: new(uint64(7)), Restarts: 2,
		},
		{Job: "b", Status: musterv1.Status_STATUS_FAILED, Parts: &musterv1.JobSummary_Parts{Completed: 2, Failed: 1}, Reason: "x\x1b\ny"},
	}}, false)
	require.Equal(t, `JOB  STATUS  GPUS  RANKS/TASKS       RAN    LIMIT  WHERE OR WHY
a    Live    4     4 ranks           1h30m  1d     h[1-2]; step 7; 2 restarts
b    Failed  -     2 done, 1 failed  -      -      x  y
`, out.String())
}

func TestSummariesCSV_TextStaysText(t *testing.T) {
	for _, text := range []string{"=1+1", "+1", "-1", `@a,"b"`, "\t=1", "\r\n=1"} {
		job := &musterv1.JobSummary{
			Job: text, Owner: text, Team: text, Hosts: text, Command: text, Reason: text, Labels: []*musterv1.Label{{Key: text}},
		}
		var out strings.Builder
		require.NoError(t, SummariesCSV(&out, &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{job}}))
		rows, err := csv.NewReader(strings.NewReader(out.String())).ReadAll()
		require.NoError(t, err)
		require.Len(t, rows, 2)
		for _, cell := range rows[1] {
			require.Regexp(t, `^($|0|'.)`, cell)
		}
	}
}
