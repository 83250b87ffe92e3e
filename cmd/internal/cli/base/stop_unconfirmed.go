package base

import (
	"fmt"
	"io"
	"strings"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// CheckConfirmed returns an error if a stop reached its deadline before all its procs answered.
// Procs on lost hosts cause only a warning, since waiting longer would not help.
func CheckConfirmed(stop *musterv1.ViewStopResponse, warnings io.Writer) error {
	if lost := procsWith(stop, fsm.OutcomeHostGone); lost != "" {
		parse.Warn(warnings, "the end of "+lost+" is not confirmed: if a host is only disconnected, "+
			"its programs keep running until it reconnects")
	}
	if silent := procsWith(stop, fsm.OutcomeNoAnswer); silent != "" {
		return TimeoutError("the stop has timed out: " + silent + " did not answer and may still run; look at the machines in 'muster ps'")
	}
	return nil
}

// procsWith lists the procs of a stop that have the given outcome, or returns "" if none has.
func procsWith(stop *musterv1.ViewStopResponse, outcome string) string {
	const maxListed = 5
	var names []string
	for _, target := range stop.GetTargets() {
		if target.GetOutcome() == outcome {
			names = append(names, fmt.Sprintf("%s/%d", target.GetProc().GetWorld(), target.GetProc().GetRank()))
		}
	}
	if len(names) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), len(names)-maxListed)
	}
	return strings.Join(names, ", ")
}
