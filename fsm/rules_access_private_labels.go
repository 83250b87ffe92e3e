package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The team sees the labels of a private world, except for two. sbatch keeps its options --account
// and --comment in them, whose user has not asked for a label. A caller that may not read the world
// could learn them in three ways:
//
//	from a view                         Conceal removes them
//	by guessing them in a filter        the world does not match: see mayFilter
//	from the refusal of another value   permitName refuses any value

func isPrivateLabel(l *musterv1.Label) bool {
	return l.GetKey() == accountLabel || l.GetKey() == commentLabel
}

func hasPrivateLabel(labels []*musterv1.Label) bool {
	return slices.ContainsFunc(labels, isPrivateLabel)
}

// withoutPrivateLabels returns a copy of labels without the private ones.
func withoutPrivateLabels(labels []*musterv1.Label) []*musterv1.Label {
	return slices.DeleteFunc(slices.Clone(labels), isPrivateLabel)
}
