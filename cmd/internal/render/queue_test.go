package render

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestQueue_EndsWithTheScoreOfItsForecasts(t *testing.T) {
	const score = "\n3 of 8 recent forecasts came within a factor of two, or ten minutes, of the real wait"
	text := func(queue *musterv1.QueueResponse) string {
		var b Buffer
		Queue(&b, queue, QueueFilter{})
		return b.String()
	}
	row := &musterv1.QueuedWorld{World: "next", Forecast: &musterv1.Forecast{StartUnixMs: 1}}
	status := &musterv1.ForecastStatus{Scored: 8, Near: 3}
	queued := &musterv1.QueueResponse{Worlds: []*musterv1.QueuedWorld{row}, ForecastStatus: status}
	require.Contains(t, text(queued), score+".\n")
	require.Contains(t, text(&musterv1.QueueResponse{Deferred: queued.Worlds, ForecastStatus: status}), score+".\n")
	status.ShowsLate = true
	require.Contains(t, text(queued), score+", so these times assume that all jobs use their whole time limit.\n")
	row.Forecast = nil
	require.NotContains(t, text(queued), "forecast")
}

func TestStart_NamesTheNextPartOfAJobThatRuns(t *testing.T) {
	forecast := &musterv1.Forecast{StartUnixMs: time.Hour.Milliseconds()}
	job := &musterv1.JobSummary{Kind: musterv1.JobSummary_KIND_ARRAY, Forecast: forecast, Parts: &musterv1.JobSummary_Parts{Waiting: 9}}
	require.Regexp(t, "^starts about 01:00", whereOrWhy(job, 0))
	job.Parts.Running = 1
	require.Regexp(t, "^next task starts about 01:00", whereOrWhy(job, 0))

	var b Buffer
	view := &musterv1.JobView{Forecast: forecast, Roles: []*musterv1.RoleView{{Completed: 1}, {Waiting: 1}}, Spec: &musterv1.JobSpec{}}
	JobExplanation(&b, &musterv1.JobsResponse{Jobs: []*musterv1.JobView{view}}, nil)
	require.Contains(t, b.String(), "\nnext replica starts: about 01:00")
}

func TestStart_AtTheBeginTimeHasNoCondition(t *testing.T) {
	atMs := 2 * time.Hour.Milliseconds()
	forecast := &musterv1.Forecast{StartUnixMs: atMs, LateUnixMs: atMs}
	require.Regexp(t, "^about 02:00( UTC)?$", forecastText(WithBegin(forecast, atMs-1), 0))
	require.Regexp(t, "^about 02:00( UTC)? if all jobs", forecastText(WithBegin(forecast, atMs/2), 0))
}
