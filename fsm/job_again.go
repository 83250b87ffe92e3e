package fsm

import (
	"cmp"

	musterv1 "muster/proto/muster/v1"
)

// runJobAgain replaces an ended job by its next generation, which has the same spec and owner. Its
// dependencies mean the jobs that have their names now, so a failed chain can be repeated in order.
func (s *State) runJobAgain(j *job) *musterv1.Outcome {
	switch {
	case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return s.refusePhase()
	case !j.hasEnded():
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again: it is %s; wait for its end, or cancel it",
			j.name(), StatusName(j.rec.Condition.Status))
	}
	if refusal := s.entry.rights.permitPriorities(j.rec.Spec); refusal != nil { // it was granted for one run
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	own, spec, signed := s.entry.rights, j.rec.Spec, j.asWorld()
	signed.Unprivileged = j.rec.Unprivileged || own.Role == roleUser && signed.UnixUser == ""
	s.entry.rights.Team = j.rec.Team
	defer func() { s.entry.rights = own }()
	awaited, failure, out := s.findDependencies(spec)
	if out = cmp.Or(out, s.checkRetry(j), s.checkJobNames(spec, j, true), s.checkJobRoom(j.rec.Team, nil, spec)); out != nil {
		return out
	}
	if failure != "" {
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again before its dependency: %s",
			j.name(), clipTo(failure, maxText/2))
	}
	s.holdEnvironment(signed.Spec)
	s.dropJob(j, "was replaced")
	s.createJob(spec, signed, awaited, "")
	return nil
}
