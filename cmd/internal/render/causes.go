package render

import (
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// causeText returns why a member is unhealthy.
func causeText(proc *musterv1.ProcView) string {
	if proc.GetCause() != "" || len(proc.GetFailedActors()) == 0 {
		return proc.GetCause()
	}
	first := proc.GetFailedActors()[0]
	return fmt.Sprintf("%s[%d]: %s", first.GetActor(), first.GetPid(), first.GetCause())
}

// CauseSentence returns the first cause of a world's failure, without the program's last lines,
// which LastLines returns.
func CauseSentence(cause *musterv1.Cause) string {
	rank := fmt.Sprintf("rank %d", cause.GetRank())
	if cause.GetMachine() != "" {
		rank += " on " + OneLine(cause.GetMachine())
	}
	exit := cause.GetExit()
	switch {
	case cause.GetGpu() != nil:
		return gpuCauseSentence(cause)
	case exit.GetFailure() != "" || exit == nil:
		return OneLine(cause.GetText())
	case exit.GetSignal() != 0:
		return rank + " was ended by " + codeText(exit) + quotedVerdict(cause)
	}
	return fmt.Sprintf("%s exited with code %d", rank, exit.GetCode()) + quotedVerdict(cause)
}

// isStallWithoutRank reports whether a world stalled and no single rank was blamed. The last lines
// of such a cause are the stack of an arbitrary rank.
func isStallWithoutRank(cause *musterv1.Cause) bool {
	isStall := cause.GetDetail().GetCode() == musterv1.Detail_CODE_STALLED || saysStalled(cause)
	return isStall && cause.GetMachine() == ""
}

// mayBeOfRank reports whether a cause names the rank of ref. A stall without a rank names no rank.
func mayBeOfRank(cause *musterv1.Cause, ref *musterv1.ProcRef) bool {
	return cause.GetRank() == ref.GetRank() && !isStallWithoutRank(cause)
}

// lastOutput writes a cause's last lines, if any. prefix precedes the rank's number in the heading.
func lastOutput(t *Buffer, prefix string, cause *musterv1.Cause) {
	heading := fmt.Sprint("Last output of ", prefix, cause.GetRank())
	if isStallWithoutRank(cause) {
		heading = "Stack of one of its ranks"
	}
	if lines := LastLines(cause.GetExit()); lines != "" {
		t.Line("\n%s:\n%s", heading, strings.TrimSuffix(lines, "\n"))
	}
}

// LastLines returns the last output of a program, each line indented and terminated.
func LastLines(exit *musterv1.Exit) string {
	var text strings.Builder
	for line := range strings.Lines(exit.GetLastLines()) {
		line = strings.TrimRight(line, "\r\n")
		if line == "" {
			text.WriteString("  |\n")
			continue
		}
		text.WriteString("  | " + OneLine(line) + "\n")
	}
	return text.String()
}
