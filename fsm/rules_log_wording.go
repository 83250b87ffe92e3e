package fsm

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file rewords the sentences of the rules. Only it and rules_log_stored_texts.go search them.

// cutStderrPrefix removes the mark of the error file from Started.log_file_error.
func cutStderrPrefix(why string) (rest string, found bool) {
	return strings.CutPrefix(why, stderrPrefix)
}

// describeUnreadable returns the rest of a sentence that begins with "rank 3 on b".
func (s *State) describeUnreadable(p *musterv1.Progress) string {
	if strings.HasPrefix(p.Unreadable, "its host cannot store ") && s.follows(progressBlamesHost) {
		return "cannot report its progress, so no hang is detected: " + p.Unreadable
	}
	return fmt.Sprintf("has a progress file that cannot be read, so no hang is detected: %s; "+
		"write STEP, STEP PHASE or PHASE to $MUSTER_PROGRESS, such as 120 or 120 save", p.Unreadable)
}

// isFailureQuoting reports whether a condition is a failure whose reason quotes a cause, which may
// be nil. A summary then shows that cause in place of the longer reason.
func isFailureQuoting(c *musterv1.Condition, cause *musterv1.Cause) bool {
	hasFailed := c.Status == musterv1.Status_STATUS_FAILED
	return hasFailed && cause.GetText() != "" && strings.Contains(c.Reason, cause.Text)
}

// withCorrectedReason returns a copy of a condition whose reason quotes the corrected cause instead
// of the old cause. The condition may be nil.
func withCorrectedReason(condition *musterv1.Condition, old, corrected *musterv1.Cause) *musterv1.Condition {
	condition = proto.CloneOf(condition)
	if condition != nil && !strings.Contains(condition.Reason, corrected.Text) {
		condition.Reason = clip(strings.Replace(condition.Reason, old.Text, corrected.Text, 1))
	}
	return condition
}

// rewordForJob changes the refusal of a rule about worlds so that it speaks of a job. The refusal
// may be nil.
func rewordForJob(refusal *musterv1.Refusal) *musterv1.Refusal {
	if refusal != nil {
		refusal.Message = strings.Replace(refusal.Message, " world ", " job ", 1)
	}
	return refusal
}

// phrasesOnRights are the further words of refusals for lack of rights. Each has a space, so it is
// no part of a name.
var phrasesOnRights = strings.NewReplacer(
	"own worlds; ask", "own jobs; ask", "read worlds", "read jobs", "into worlds", "into jobs", "upload of a world", "upload of a job",
	"you created it", "you submitted it", "root; create it again", "root; submit it again",
)

// rewordLackOfRights changes a refusal such as "cannot stop world x: …", which may be nil.
func (s *State) rewordLackOfRights(refusal *musterv1.Refusal) *musterv1.Refusal {
	if refusal == nil || !s.follows(textsSpeakOfJobs) {
		return refusal
	}
	action, rest, namesWorld := strings.Cut(refusal.Message, " world ")
	followsName := strings.Contains(action, ":") || strings.HasSuffix(action, " job")
	isForMember := action == "cannot join" || action == "cannot reserve"
	if namesWorld && !followsName && !isForMember {
		refusal.Message = action + " job " + rest
	}
	refusal.Message = phrasesOnRights.Replace(refusal.Message)
	return refusal
}

// withoutJobName rewords a refusal for a job that was never created, and so has no name.
func withoutJobName(message, name string) string {
	return strings.NewReplacer("job "+name+" ", "the job ", "world "+name+" ", "the job ").Replace(message)
}
