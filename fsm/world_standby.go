package fsm

import musterv1 "muster/proto/muster/v1"

// Hosts park and wake processes by themselves, and the state has no record of them. A host without
// the feature only starts more slowly, so a world does not need it.

const featureStandby = "standby" // it knows Exec.Standby

// checkStandby refuses the settings with which no parked process could become a rank.
func checkStandby(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	why := ""
	switch {
	case !exec.GetStandby():
		return nil
	case policy == nil:
		why = "the ranks never start again: add --restart all or --restart rank"
	case exec.GetMpi() || exec.GetMpirun():
		why = "an MPI process belongs to one attempt from its start: omit --standby with --mpi and --mpirun"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.standby", "%s", why)
}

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
