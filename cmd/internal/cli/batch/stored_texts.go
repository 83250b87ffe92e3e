package batch

import (
	"regexp"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The records that rules before version 5 have left in the history say only in words why a job has
// failed. Stored words never change, so they are safe to match.

// endOfProgram matches the cluster's words for an exit. A reason may also quote the program's
// output, but only after those words, so the first match is the cluster's.
var endOfProgram = regexp.MustCompile(`exited with code|was ended by|out of memory`)

// guessFailure stands in for the field failure of such a record.
func guessFailure(code uint32, reason string) musterv1.Failure {
	const maxSignal = 64
	switch words := endOfProgram.FindString(reason); {
	case strings.HasPrefix(reason, "it waited for "):
		return musterv1.Failure_FAILURE_DEPENDENCY
	case words == "exited with code": // the code is the program's own
	case words == "out of memory":
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case code == fsm.ExitTimeLimit:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case code == fsm.ExitHostFault:
		return musterv1.Failure_FAILURE_HOST
	case code > signalCodeBase && code <= signalCodeBase+maxSignal:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}
