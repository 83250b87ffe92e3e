package render

import (
	"errors"
	"strconv"

	musterv1 "muster/proto/muster/v1"
)

func StopTable(t *Buffer, answer *musterv1.StopResponse) {
	var rows [][]string
	for _, world := range answer.GetWorlds() {
		operation := ""
		if world.GetOperation() != 0 {
			operation = strconv.FormatUint(world.GetOperation(), 10)
		}
		rows = append(rows, []string{world.GetWorld(), EnumText(world.GetResult(), "RESULT_"), operation})
	}
	t.Table("JOB RESULT OPERATION", rows)
}

// NoJobError is the error for a job that an answer lacks. Advice may be empty.
type NoJobError struct{ Name, Advice string }

func (e NoJobError) Error() string { return joinGiven("; ", "there is no job "+e.Name, e.Advice) }

// UnknownWorlds returns an error that names the worlds of a stop request that do not exist, or nil.
// The request still stops the worlds that do exist.
func UnknownWorlds(answer *musterv1.StopResponse) error {
	var errs []error
	for _, world := range answer.GetWorlds() {
		if world.GetResult() == musterv1.WorldStop_RESULT_UNKNOWN {
			errs = append(errs, NoJobError{Name: world.GetWorld()})
		}
	}
	return errors.Join(errs...)
}

// OutcomeTable lists how the members that a stop operation concerns have ended.
func OutcomeTable(t *Buffer, stop *musterv1.ViewStopResponse) {
	var rows [][]string
	for _, target := range stop.GetTargets() {
		outcome := target.GetOutcome()
		switch {
		case outcome != "" || target.GetDone(): // Show the outcome as reported.
		case target.GetAccepted():
			outcome = "stopping"
		default:
			outcome = "not notified yet"
		}
		rows = append(rows, []string{procText(target.GetProc()), outcome})
	}
	if len(rows) > 0 {
		t.Line("")
		t.Table("RANK OUTCOME", rows)
	}
}
