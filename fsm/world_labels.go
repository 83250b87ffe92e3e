package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

func (w *world) labels() []*musterv1.Label {
	if w == nil {
		return nil
	}
	return w.rec.Labels
}

// withLabels returns the labels that a world has together with the added ones, sorted by key.
func withLabels(world string, have, added []*musterv1.Label) ([]*musterv1.Label, *musterv1.Outcome) {
	labels := slices.Clone(have)
	for _, l := range added {
		i, found := slices.BinarySearchFunc(labels, l.Key, func(have *musterv1.Label, key string) int { return cmp.Compare(have.Key, key) })
		if found && labels[i].Value != l.Value {
			return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "labels",
				"label %q of world %s is %q already: labels can be added, not changed", l.Key, world, labels[i].Value)
		}
		if !found {
			labels = slices.Insert(labels, i, l)
		}
	}
	size := 0
	for _, l := range labels {
		size += len(l.Key) + len(l.Value)
	}
	if size > id.MaxLabelBytes || !fitLabels(labels) {
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "labels", "world %s would have %d labels of %d bytes: at most %d of %d bytes",
			world, len(labels), size, id.MaxLabels, id.MaxLabelBytes)
	}
	return labels, nil
}
