package system

import (
	"strings"
)

// withoutReference cuts the reference to `muster explain` from a text of the scheduler.
func withoutReference(why string) string {
	why, _, _ = strings.Cut(why, "; see `muster explain")
	return why
}

// withoutAdvice returns the first clause of a text of the scheduler.
func withoutAdvice(why string) string {
	why, _, _ = strings.Cut(why, ";")
	return why
}

// withoutCannotRun cuts the introduction from a result of WhyJobCannotRun.
func withoutCannotRun(note string) string { return strings.TrimPrefix(note, cannotRun) }
