package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/transport/client"
)

func TestRunTimes_KeepsTheFirstStepAndAllSaves(t *testing.T) {
	var times runTimes
	var last client.Progress
	for second, report := range []client.Progress{
		{Phase: "load"}, {Step: 41}, {Step: 42, Phase: "save"}, {Step: 43, Phase: "save"},
		{Step: 43, Phase: "eval"}, {Step: 1}, {Step: 2, Phase: "save"}, {Step: 3},
	} {
		report.Since = time.Unix(int64(second), 0)
		times.addTo(&report)
		times.addTo(&report) // as for a warning
		last = report
	}
	require.Equal(t, 3*time.Second, last.Saving)
	require.EqualValues(t, 41, last.FirstStep)
	require.Equal(t, time.Unix(1, 0), last.FirstStepAt)
}
