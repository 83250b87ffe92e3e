package fsm

import (
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file words the stored texts that reach a person who has submitted a job. That person reads
// "job" and "rank", and needs to know nothing of worlds, places and procs.
//
// Older rules have stored these texts in other words, so both forms are needed:
//
//	the forms differ               the rule calls
//	only in "world" and "proc"     jobText, refuseJob or refuseJobField, with the older form
//	in more than that              reworded, with both forms
//
// Only a format is changed, never its arguments. So a name or a reason from a user stays as it is.
// Refusals for lack of rights reach the digest too. Authorize rewords them all in one place.
//
// A view and a text of version 4 have one form, and say "job" themselves. Texts for members that
// join by themselves keep the word "world".

// jobWords replaces words in a format. The first pair protects the name of a command.
var jobWords = strings.NewReplacer("muster world", "muster world", "world", "job", "procs", "ranks")

// jobText is fmt.Sprintf for a stored text that speaks of a job.
func (s *State) jobText(format string, args ...any) string {
	if !s.follows(textsSpeakOfJobs) {
		return fmt.Sprintf(format, args...)
	}
	return fmt.Sprintf(jobWords.Replace(format), args...)
}

// refuseJob is refuse for a refusal that speaks of a job.
func (s *State) refuseJob(reason musterv1.Reason, format string, args ...any) *musterv1.Outcome {
	return s.refuseJobField(reason, "", format, args...)
}

// refuseJobField is refuseField for a refusal that speaks of a job.
func (s *State) refuseJobField(reason musterv1.Reason, field, format string, args ...any) *musterv1.Outcome {
	return refuseField(reason, field, "%s", s.jobText(format, args...))
}

// reworded returns the form of a stored text, or of its format, that the present rules use.
func (s *State) reworded(older, present string) string {
	if !s.follows(textsSpeakOfJobs) {
		return older
	}
	return present
}
