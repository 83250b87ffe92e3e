package base

import (
	"fmt"
	"io"
	"strings"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// CheckConfirmed returns an error if a stop has ended at its deadline, and not because its procs
// have. It warns of procs on lost hosts, for which there is nothing more to wait for.
func CheckConfirmed(stop *musterv1.ViewStopResponse, warnings io.Writer) error {
	if lost := procsWith(stop, fsm.OutcomeHostGone); lost != "" {
		parse.Warn(warnings, "the end of "+lost+" is not confirmed: on a host that is only cut off, programs run until it returns")
	}
	if silent := procsWith(stop, fsm.OutcomeNoAnswer); silent != "" {
		return TimeoutError("the stop has timed out: " + silent + " did not answer and may still run; look at the machines in 'muster ps'")
	}
	return nil
}

// procsWith names the first procs of a stop with an outcome; empty if there is none.
func procsWith(stop *musterv1.ViewStopResponse, outcome string) string {
	const most = 5
	var names []string
	for _, target := range stop.GetTargets() {
		if target.GetOutcome() == outcome {
			names = append(names, fmt.Sprintf("%s/%d", target.GetProc().GetWorld(), target.GetProc().GetRank()))
		}
	}
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
