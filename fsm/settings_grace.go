package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// MaxGraceSetting names the setting that bounds how long worlds keep their hosts. It is absent in a
// cluster that comes from older rules, and Never where that was chosen. Neither cuts a grace.
const MaxGraceSetting = "max-grace"

// ServerMaxGrace is the max-grace of a new cluster of `muster server`, in nanoseconds.
const ServerMaxGrace = 900 * second

// MaxGrace returns the setting max-grace; ok is false if there is none.
func MaxGrace(s *musterv1.Settings) (ns int64, ok bool) {
	if s == nil || s.MaxGraceNs == nil || *s.MaxGraceNs == Never {
		return Never, false
	}
	return *s.MaxGraceNs, true
}

// GrantedGrace returns the grace of a world after its time limit, its preemption or a drain.
func GrantedGrace(w *musterv1.WorldRecord, s *musterv1.Settings) int64 {
	if most, ok := MaxGrace(s); ok && !OnlyReserved(w.Spec) {
		return min(most, w.Timeouts.GetProcTimeoutNs())
	}
	return w.Timeouts.GetProcTimeoutNs()
}
