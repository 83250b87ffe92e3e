package fsm

import (
	"cmp"
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// A world with requeue_at_limit does not fail at its time limit. It ends its attempt, gives up its
// hosts, and waits at the back of the queue with a fresh limit. The worlds of a job of roles do so
// together, and share one count.

// TurnOf orders worlds by their arrival in the queue. No two worlds have the same turn.
func TurnOf(w *musterv1.WorldRecord) uint64 { return cmp.Or(w.Turn, w.Generation) }

// requeue ends the attempt of a world whose time is over. It returns false if no requeue is left.
func (s *State) requeue(w *world, why string) bool {
	most := w.rec.Spec.GetRequeueAtLimit()
	if !s.follows(limitsRequeue) || w.rec.Requeues >= most {
		return false
	}
	why = fmt.Sprintf("is requeued (%d of %d): %s", w.rec.Requeues+1, most, why)
	if r := s.sharingRole(w.rec); r != nil {
		s.requeueJob(r.job, w, why)
		s.awaitPeers(w)
	}
	s.endTurn(w, "it "+why)
	return true
}

// requeueWarned is requeue for a program that has failed since its warning. Many programs save at
// that signal and exit with a code of their own.
func (s *State) requeueWarned(w *world) bool {
	c, policy := w.rec.FirstCause, w.rec.Spec.GetRestart()
	if r := s.sharingRole(w.rec); r != nil && policy == nil {
		policy = r.jobPolicy()
	}
	if w.rec.Warned == 0 || !mayFollowPeer(c, policy) || !s.requeue(w, "after the warning of its time limit, "+c.Text) {
		return false
	}
	s.clearHost(w.rec, c)
	return true
}

func (s *State) endTurn(w *world, why string) {
	s.blame(w, s.newCause(musterv1.Cause_FAULT_TIME_LIMIT, why))
	s.beginStop([]ending{{world: w, restarting: s.ranksToYield(w), allFailed: true}}, false, 0, why)
}

// takeNewTurn renews the limit and the turn of w if its attempt has ended for a requeue, and
// reports whether it has. The cause may be nil.
func (s *State) takeNewTurn(w *world, cause *musterv1.Cause) bool {
	if !s.follows(limitsRequeue) || cause.GetFault() != musterv1.Cause_FAULT_TIME_LIMIT && w.rec.Requeues >= s.jobRequeues(w.rec) {
		return false
	}
	s.core.Generation++
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Requeues, rec.Turn = max(rec.Requeues+1, s.jobRequeues(rec)), s.core.Generation
		s.keepRunTime(rec)
		rec.RanNs, rec.RunningSinceNs, rec.Warned = 0, 0, 0
	})
	return true
}

func (s *State) jobRequeues(w *musterv1.WorldRecord) uint32 {
	if r := s.sharingRole(w); r != nil {
		return r.job.rec.Requeues
	}
	return 0
}

// requeueJob counts the requeue that w begins, unless another world of j has just begun it.
func (s *State) requeueJob(j *job, w *world, why string) {
	if j.rec.Requeues > w.rec.Requeues {
		return
	}
	s.emitJob(j, 0, clip(fmt.Sprintf("queues again, since world %s %s", w.rec.World, why)))
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.Requeues++
		for _, r := range rec.Roles {
			if r.Past != nil {
				r.Past.RanNs, r.Past.Warned = 0, 0
			}
		}
	})
}

// followRequeue requeues the worlds of j that have not reached a limit of their own.
func (s *State) followRequeue(j *job) {
	if j.rec.Requeues == 0 {
		return
	}
	for _, w := range j.worlds() {
		if w.rec.Requeues >= j.rec.Requeues || w.rec.End != nil {
			continue
		}
		if w.rec.Stop != 0 && w.places.Len() == 0 { // it follows when its stop ends
			continue
		}
		switch s.awaitPeers(w); {
		case w.rec.Stop != 0:
		case w.places.Len() == 0:
			s.takeNewTurn(w, nil)
		default:
			s.endTurn(w, "it is requeued with its job, which has reached a time limit")
		}
	}
}

// awaitPeers lets w get its next hosts together with the worlds of its job that run now. A world
// without hosts comes after those, since it may never fit beside them.
func (s *State) awaitPeers(w *world) {
	switch {
	case AwaitsRegrouping(w.rec):
	case w.places.Len() > 0:
		s.setRegrouping(w, regroupLeaving)
	case w.rec.Regrouping != regroupQueued:
		s.setRegrouping(w, regroupSpare)
	}
}

func explainRequeues(r *musterv1.ExplainResponse, w *musterv1.WorldRecord) {
	if most := w.Spec.GetRequeueAtLimit(); w.Requeues < most {
		note(r, "at its time limit it goes to the back of the queue with a fresh limit; it has used %d of %s",
			w.Requeues, plural(most, "requeue"))
	} else if most > 0 {
		note(r, "it has used its %s, so it fails at its time limit", plural(most, "requeue"))
	}
}
