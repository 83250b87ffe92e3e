package fsm

import musterv1 "muster/proto/muster/v1"

const featureSSH = "ssh" // it knows ExecSpawn.Ssh, and its owner allows exec

// checkSSH refuses an SSH server beside a rank of w, which may be nil, if waiting does not help.
// Callers recognize that by the field.
func (s *State) checkSSH(w *world, q *musterv1.ExecRecord) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	switch {
	case !q.GetSsh():
		return nil
	case !s.follows(execServesSSH):
		return refuseVersion2()
	case w == nil || q.GetRank() >= Size(w.rec.Spec):
		return nil
	case w.rec.Spec.GetExec() == nil && w.places.Len() == 0:
		return refuseField(contradicts, "ssh", "no host runs world %s: it has no program", w.rec.World)
	}
	switch h := s.hostOf(w, q.GetRank()); {
	case h == nil || !h.lacks(featureSSH):
		return nil
	case h.lacks(featureExec):
		return refuseField(contradicts, "ssh", "host %s refuses exec and SSH, as with --no-exec or an older release: run the job with --needs ssh", h.name)
	default:
		return refuseField(contradicts, "ssh", "the agent of host %s is too old for SSH: upgrade it, or run the job with --needs ssh", h.name)
	}
}

// SSHTarget is ExecTarget for an SSH server. An older agent would start a shell instead.
func (s *State) SSHTarget(generation uint64, rank uint32) ExecTarget {
	return s.targetWith(featureSSH, generation, rank)
}
