package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// AttendedLabel marks a world that is of no use without its caller, such as that of `muster shell`.
// The leader stops it if it waits for hosts, and its owner no longer queries the queue for it.
const AttendedLabel = "muster-attended"

// IsAttended reports whether a world has AttendedLabel.
func IsAttended(w *musterv1.WorldRecord) bool {
	return slices.ContainsFunc(w.Labels, func(l *musterv1.Label) bool { return l.Key == AttendedLabel })
}
