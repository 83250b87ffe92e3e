package fsm

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file finds the facts that older rules and agents have told only in words, which their logs
// and records still have. rules_log_details.go has the codes that replace those words.

// saysNotNeeded is how older rules recognize CODE_NOT_NEEDED. The reason of a stop can mislead it.
func saysNotNeeded(end *musterv1.Condition) bool {
	return strings.HasPrefix(end.Reason, "it waited for a failure of ")
}

// withGuessedDetail returns the condition of an array or a job of roles, with the detail that older
// rules did not store. If such a job has failed, its reason does not begin with a user's words.
func withGuessedDetail(c *musterv1.Condition) *musterv1.Condition {
	if c.Detail != nil || c.Status != musterv1.Status_STATUS_FAILED || !saysNotNeeded(c) {
		return c
	}
	c = proto.CloneOf(c)
	c.Detail = &musterv1.Detail{Code: musterv1.Detail_CODE_NOT_NEEDED}
	return c
}

// saysStalled stands in for CODE_STALLED. c may be nil.
func saysStalled(c *musterv1.Cause) bool { return c.GetExit().GetFailure() == stallFailure }

// saysOutOfMemory stands in for Exit.out_of_memory.
func saysOutOfMemory(failure string) bool { return strings.HasPrefix(failure, outOfMemory) }

// reportedFailure returns the failure of an exit, also if withoutPrivateFailure has moved it.
// So the result may be private. exit may be nil.
func reportedFailure(exit *musterv1.Exit) string {
	if exit.GetFailure() != privateReason {
		return exit.GetFailure()
	}
	lastLine := exit.LastLines[strings.LastIndexByte(exit.LastLines, '\n')+1:]
	return strings.TrimPrefix(lastLine, "muster: ")
}

// hasLogFileNote reports whether the present attempt of a world has its note on a log file.
func hasLogFileNote(rec *musterv1.WorldRecord) bool {
	if rec.LogFileNoteAttempt != nil {
		return rec.GetLogFileNoteAttempt() == rec.Attempt
	}
	return strings.HasPrefix(rec.LogFileNote, fmt.Sprintf("in attempt %d, ", rec.Attempt))
}
