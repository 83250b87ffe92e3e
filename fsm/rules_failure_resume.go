package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Resuming: a program has saved a checkpoint, and asks for the next attempt of its own world.
//
// An exit code could not say that, since a peer that loses the rank may fail first. So the program
// sends a restart of all ranks with RestartRequest.resume before it exits. It is the only change of
// a world that a pass permits. A pass ends with its run, so a late request cannot end a later
// attempt.
//
// The request is a plain restart, in which the time limit keeps counting. With fresh_time it is a
// requeue as at the time limit instead, if the world runs and has a requeue left. So a program gets
// no more time than --requeue-at-limit allows. The other roles of its job are requeued with it.
//
// For example, a world has a limit of 60 min and one requeue, and asks for fresh time after each
// 50 min. Attempt 2 has 60 min, and attempt 3 only the remaining 10. A request during an episode
// brings no fresh time, and one for a world that is ending is refused.
//
// Script: restart_resume.txt.

// resumesOwnWorld reports whether a rank asks to resume its own world, and for nothing else.
func (s *State) resumesOwnWorld(r Rights, q *musterv1.RestartRequest) bool {
	isOwnWorld := r.isKind(musterv1.Caller_KIND_PASS) && r.World == q.GetWorld()
	onlyResumes := q.GetResume() != nil && q.GetAll() && q.GetExec() == nil
	return s.follows(programsMayResume) && isOwnWorld && onlyResumes
}

// requeueToResume requeues w if a request asks for fresh time, and reports whether it did. w must
// not be in an episode.
func (s *State) requeueToResume(w *world, q *musterv1.RestartRequest) bool {
	runs := w.rec.RunningSinceNs != 0
	if !s.follows(programsMayResume) || !q.GetResume().GetFreshTime() || !runs {
		return false
	}
	requeued := s.requeue(w, cmp.Or(s.entry.caller, "its program")+" asked for a fresh time limit")
	if requeued && w.rec.FirstCause != nil && s.follows(factsHaveCodes) {
		cause := proto.CloneOf(w.rec.FirstCause)
		cause.Detail = s.detail(musterv1.Detail_CODE_FRESH_TIME)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FirstCause = cause })
	}
	return requeued
}
