package fsm

import musterv1 "muster/proto/muster/v1"

// Hosts park and wake processes by themselves, and the state has no record of them. A host without
// the feature only starts more slowly, so a world does not need it.

const featureStandby = "standby" // it knows Exec.Standby

// explainStandby notes the first host of w that parks no processes.
func (s *State) explainStandby(r *musterv1.ExplainResponse, w *world) {
	if !w.rec.Spec.GetExec().GetStandby() {
		return
	}
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		if h.lacks(featureStandby) {
			note(r, "its ranks on %s start cold, since that agent lacks the feature %s; upgrade it, or use --needs %[2]s", h.name, featureStandby)
			return false
		}
		return place < explainStep
	})
}
