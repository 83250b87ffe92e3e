package scheduler

import (
	"strings"
)

// withoutReference cuts the reference to `muster explain` from a result of whyNever.
func withoutReference(text string) string {
	text, _, _ = strings.Cut(text, "; see `muster explain")
	return text
}

// withOwnName adapts a shared text to w: a reference to `muster explain` at its end must name w.
// The members of a gang all get the same text.
func (w Waiting) withOwnName(text string) string {
	const reference = "; see `muster explain "
	start, _, hasReference := strings.Cut(text, reference)
	if !hasReference || (w.reason != nil && w.reason.together != nil) {
		return text
	}
	return start + reference + w.Record().World + "`"
}
