package agent

import (
	"time"

	"muster/transport/client"
)

// runTimes records a program's first step and its time spent saving, for the job's accounting. The
// cluster gets only the latest progress with each report, and could derive neither.
//
// The time between two polls belongs to the phase at the first of them. So a save that is shorter
// than a poll counts as a whole poll or not at all, which is right on average.
type runTimes struct {
	firstStep   uint64
	firstStepAt time.Time
	saving      time.Duration // the total time in the save phase, until the last progress
	at          time.Time     // when the program last made progress
	isSaving    bool          // the program has been saving since the last progress
}

// addTo counts the progress in a report, and adds the results to that report.
func (t *runTimes) addTo(report *client.Progress) {
	if report.Since.After(t.at) { // Since can move backwards when a stall of collectives ends
		if t.isSaving {
			t.saving += report.Since.Sub(t.at)
		}
		t.at = report.Since
	}
	t.isSaving = report.Phase == client.PhaseSave
	if t.firstStep == 0 && report.Step > 0 {
		t.firstStep, t.firstStepAt = report.Step, report.Since
	}
	report.Saving = t.saving
	report.FirstStep = t.firstStep
	report.FirstStepAt = t.firstStepAt
}
