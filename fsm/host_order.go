package fsm

import (
	"cmp"
	"strings"
)

// OrderLabel is a label of hosts that are reserved for a world. They get its places in the order of
// this number, and otherwise in that of their names. It is no field of the request, so that a
// client can also give it to a cluster with rules of version 1, which ignores it.
const OrderLabel = "muster-order"

// compareOrderLabels compares the decimal numbers of two hosts. A host without one comes first.
func compareOrderLabels(a, b *host) int {
	x, y := a.orderLabel(), b.orderLabel()
	return cmp.Or(cmp.Compare(len(x), len(y)), strings.Compare(x, y))
}

func (h *host) orderLabel() string {
	for _, label := range h.labels {
		if label.GetKey() == OrderLabel {
			return label.GetValue()
		}
	}
	return ""
}
