package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// checkConfirmed returns an error if a stop has ended at its deadline, and not because its procs
// have. It warns of procs on lost hosts, for which there is nothing more to wait for.
func checkConfirmed(stop *musterv1.ViewStopResponse, warnings io.Writer) error {
	if lost := procsWith(stop, fsm.OutcomeHostGone); lost != "" {
		parse.Warn(warnings, "the end of "+lost+" is not confirmed: on a host that is only cut off, programs run until it returns")
	}
	if silent := procsWith(stop, fsm.OutcomeNoAnswer); silent != "" {
		return timeoutError("the stop has timed out: " + silent + " did not answer and may still run; look at the machines in 'muster ps'")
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

// checkDrained is checkConfirmed for the stop of a drain, once its host has no places.
func checkDrained(ctx context.Context, cluster *client.Cluster, now *musterv1.HostsResponse, operation uint64, warnings io.Writer) error {
	if operation == 0 {
		return nil
	}
	for _, h := range now.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_EXPIRED || h.GetHealth() == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			parse.Warn(warnings, "host "+h.GetName()+" is lost: if it is only cut off, its programs run until it returns")
			return nil
		}
	}
	stop, err := cluster.ViewStop(ctx, operation)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // its worlds have moved, for which they wait until the host answers or is lost
	}
	return errors.Join(err, checkConfirmed(stop, warnings))
}
