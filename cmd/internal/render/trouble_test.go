package render

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestSummaries_BeginWithWastedGPUs(t *testing.T) {
	t.Parallel()
	const live = musterv1.Status_STATUS_LIVE
	out := &Buffer{}
	Summaries(out, &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{
		{Job: "well", Status: live, Hosts: "a"},
		{Job: "large", Reason: "too large", Trouble: &musterv1.Trouble{Kind: musterv1.Trouble_KIND_CANNOT_START, Text: "too large"}},
		{Job: "stuck", Status: live, Hosts: "b", Trouble: &musterv1.Trouble{Kind: musterv1.Trouble_KIND_HUNG, Text: "at step 7"}},
		{Job: "private", Status: live, Hosts: "c", Slow: &musterv1.SlowRank{}, Trouble: &musterv1.Trouble{Kind: musterv1.Trouble_KIND_SLOW, Gpus: 8}},
	}}, false)
	require.Regexp(t, `\nprivate +Live .*  slow; c\nstuck +Live .*  hung: at step 7; b\nlarge .*  cannot start: too large\nwell .*  a\n$`, out.String())
}

func TestSummariesCSV_CallsNoHungJobHealthy(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	require.NoError(t, SummariesCSV(&out, &musterv1.ListJobsResponse{Jobs: []*musterv1.JobSummary{{
		Status: musterv1.Status_STATUS_LIVE, Command: "train", Reason: "all ranks are healthy",
		Trouble: &musterv1.Trouble{Kind: musterv1.Trouble_KIND_HUNG, Text: "no progress"},
	}}}))
	require.Contains(t, out.String(), ",train,no progress,")
}

func TestExplanations_BeginWithTrouble(t *testing.T) {
	t.Parallel()
	live := &musterv1.Condition{Status: musterv1.Status_STATUS_LIVE, Reason: "all ranks are healthy"}
	for text, why := range map[string]string{"at step 7": "at step 7", "": "hung"} {
		trouble := &musterv1.Trouble{Kind: musterv1.Trouble_KIND_HUNG, Text: text}
		world, job := &Buffer{}, &Buffer{}
		Explanation(world, nil, &musterv1.ExplainResponse{World: &musterv1.WorldView{Generation: 1, Condition: live, Trouble: trouble}})
		JobExplanation(job, &musterv1.JobsResponse{Jobs: []*musterv1.JobView{{Condition: live, Trouble: trouble}}}, nil)
		for _, out := range []*Buffer{world, job} {
			require.Regexp(t, `^.*: Live .*; hung\nwhy: `+why+`\n`, out.String())
		}
	}
}

func TestStatus_NamesLostHostsAndCountsThemAsNoProcs(t *testing.T) {
	t.Parallel()
	state := &musterv1.StateStatus{Procs: 2, Unhealthy: 2, Pool: &musterv1.PoolStatus{Open: 1, Lost: 1}}
	out := &Buffer{}
	Status(out, &musterv1.StatusResponse{State: state},
		&musterv1.HostView{Name: "a", Health: musterv1.Health_HEALTH_ALIVE}, &musterv1.HostView{Name: "b", Health: musterv1.Health_HEALTH_EXPIRED})
	require.Regexp(t, `Hosts: +2, 1 lost \(b\)\nProcs: +2, 1 unhealthy\n`, out.String())
}
