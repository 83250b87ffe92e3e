package render

import (
	"cmp"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// troubleWord names the kind of some trouble, which may be nil.
func troubleWord(trouble *musterv1.Trouble) string {
	switch trouble.GetKind() {
	case musterv1.Trouble_KIND_UNSPECIFIED:
		return ""
	case musterv1.Trouble_KIND_HUNG:
		return "hung"
	case musterv1.Trouble_KIND_IDLE:
		return "idle GPUs"
	case musterv1.Trouble_KIND_CRASH_LOOP:
		return "keeps restarting"
	case musterv1.Trouble_KIND_SLOW:
		return "slow"
	case musterv1.Trouble_KIND_CANNOT_START:
		return "cannot start"
	case musterv1.Trouble_KIND_DRAIN:
		return "drain planned"
	}
	return "needs its owner" // a kind of newer servers
}

// troubleText returns the kind, and the finding unless that is concealed.
func troubleText(trouble *musterv1.Trouble) string {
	return joinGiven(": ", troubleWord(trouble), trouble.GetText())
}

// troubleSuffix ends the first line of an explanation.
func troubleSuffix(trouble *musterv1.Trouble) string {
	return textIf(trouble != nil, "; "+troubleWord(trouble))
}

// troubledFirst returns the jobs that need their owners, by the GPUs that they waste and then by
// their kind. The others follow in their order.
func troubledFirst(jobs []*musterv1.JobSummary) []*musterv1.JobSummary {
	var troubled, others []*musterv1.JobSummary
	for _, job := range jobs {
		if job.Trouble != nil {
			troubled = append(troubled, job)
		} else {
			others = append(others, job)
		}
	}
	slices.SortStableFunc(troubled, func(a, b *musterv1.JobSummary) int {
		return cmp.Or(cmp.Compare(b.Trouble.Gpus, a.Trouble.Gpus), cmp.Compare(a.Trouble.Kind, b.Trouble.Kind))
	})
	return append(troubled, others...)
}
