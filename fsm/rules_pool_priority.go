package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A request can change the priority in a spec without a restart. Its name selects one of these:
//
//	a world without a job   that world changes
//	a job                   all its present and future worlds change
//	a task of an array      the world of that task changes
//	a replica of a role     the request is refused, since the world waits and restarts with its job
//
// A caller that may change the world or job may lower its priority, or raise it up to 0. Only an
// administrator may raise it above 0, or an owner within an allowance
// (rules_pool_user_allowances.go).
//
// The scheduler uses the new priority from its next plan on. A preemption that was decided goes on,
// since its victim could otherwise escape by changing its priority back and forth.
//
// The script is testdata/priority.txt.

// permitSetPriority refuses a caller that may not change the world or job. It also refuses to raise
// a priority beyond what the caller may choose.
func (s *State) permitSetPriority(r Rights, q *musterv1.SetPriorityRequest) *musterv1.Refusal {
	priority := q.GetPriority()
	var refusal *musterv1.Refusal
	var raises bool
	var rec *musterv1.WorldRecord
	if j := s.jobToPrioritize(r, q); j != nil {
		refusal = s.permitChangeJob(r, &musterv1.ChangeJobRequest{Job: j.name()})
		raises = j.hasPriorityBelow(priority)
		rec = j.asWorld()
	} else {
		refusal = s.permitChange(r, "update", q.GetName())
		raises = s.worlds[q.GetName()].hasPriorityBelow(priority)
		rec = s.latestRecord(q.GetName())
	}
	if refusal != nil || !raises {
		return refusal
	}
	return s.permitPriority(r, rec.GetTeam(), rec.GetOwner(), priority)
}

// jobToPrioritize returns the job that a request names, if the caller may read it. Otherwise it
// returns nil, and the request is for a world.
func (s *State) jobToPrioritize(r Rights, q *musterv1.SetPriorityRequest) *job {
	if w := s.worlds[q.GetName()]; w != nil && w.rec.Replica == nil {
		return nil
	}
	return s.visibleJob(r, q.GetName(), 0)
}

// hasPriorityBelow reports whether a world or a role of j has a priority below the given one.
func (j *job) hasPriorityBelow(priority int32) bool {
	return slices.ContainsFunc(j.worlds(), func(w *world) bool { return w.hasPriorityBelow(priority) }) ||
		slices.ContainsFunc(j.roles, func(r *role) bool { return r.spec().World.Priority < priority })
}

// hasPriorityBelow reports whether w has a priority below the given one. It returns false if w is
// nil.
func (w *world) hasPriorityBelow(priority int32) bool {
	return w != nil && w.rec.Spec.GetPriority() < priority
}

// applySetPriority changes the priority of a world, or of a job as a whole.
func (s *State) applySetPriority(q *musterv1.SetPriorityRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		j := s.jobToPrioritize(s.entry.rights, q)
		var refusal *musterv1.Outcome
		switch {
		case !s.follows(prioritiesChange):
			refusal = refuseVersion2()
		case j != nil:
			refusal = s.prioritizeJob(j, q)
		default:
			refusal = s.prioritizeWorld(s.worlds[q.GetName()], q)
		}
		if refusal != nil {
			return refusal
		}
		answer := &musterv1.SetPriorityResponse{IsJob: j != nil, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_SetPriority{SetPriority: answer}}
	})
}

// prioritizeJob changes the priority of the present and the future worlds of a job. It returns a
// refusal, or nil.
func (s *State) prioritizeJob(j *job, q *musterv1.SetPriorityRequest) *musterv1.Outcome {
	spec := proto.CloneOf(j.rec.Spec)
	for _, role := range spec.Roles {
		role.World.Priority = q.Priority
	}
	switch {
	case q.Generation != 0 && q.Generation != j.rec.Generation:
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "job %s is generation %d now, not %d; check it first",
			q.Name, j.rec.Generation, q.Generation)
	case j.isEnding():
		return refuseEnding(j, "update")
	case proto.Size(spec) > MaxRequest || ValidateJob(spec) != nil:
		return refuse(musterv1.Reason_REASON_FULL,
			"cannot update job %s: its spec would be too large; submit a shorter one", q.Name)
	}
	s.noteAllowanceOfJob(j, q.Priority)
	if !proto.Equal(spec, j.rec.Spec) {
		s.notePriorityOfJob(j, q.Priority)
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
		s.emitJob(j, 0, describePriority(q))
	}
	// A task may have a priority of its own, even if the spec of the job has not changed.
	for _, w := range j.worlds() {
		if s.entry.rights.IsAdmin() { // the change counts for the job as a whole
			s.setRestsOnAllowance(w, j.rec.PriorityByAllowance)
		} else {
			s.noteAllowanceOfWorld(w, q.Priority)
		}
		s.setPriority(w, q.Priority)
	}
	s.noteOrderOfTasks(j.roles[0]) // an array has only this role
	return nil
}

// prioritizeWorld changes the priority of w, which may be nil. It returns a refusal, or nil.
func (s *State) prioritizeWorld(w *world, q *musterv1.SetPriorityRequest) *musterv1.Outcome {
	switch {
	case w == nil:
		return s.refuseNoWorld(q.GetName())
	case w.rec.End != nil:
		return s.refuseJob(musterv1.Reason_REASON_WORLD_STOPPING,
			"world %s is stopping: its priority cannot be changed", q.Name)
	case w.rec.Spec.GetExec() == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "name",
			"world %s has no program, so a priority has no effect on it", q.Name)
	case proto.Size(w.rec.Spec)+proto.Size(&musterv1.WorldSpec{Priority: q.Priority}) > MaxRequest:
		return s.refuseJob(musterv1.Reason_REASON_FULL,
			"cannot update world %s: its spec would be too large; submit a shorter one", q.Name)
	case w.rec.Replica != nil && !w.rec.Replica.IsTask:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "name",
			"cannot change the priority of %s alone: it waits and restarts with its job; name job %s",
			s.reworded("world ", "")+q.Name, w.rec.Replica.Job)
	}
	if out := checkGeneration(w.rec, q.Generation); out != nil {
		return out
	}
	s.noteAllowanceOfWorld(w, q.Priority)
	changed := s.setPriority(w, q.Priority)
	if changed {
		s.emitWorld(w, musterv1.Event_KIND_PRIORITY, describePriority(q))
		r, _ := s.roleOf(w.rec)
		s.noteOrderOfTasks(r)
	}
	return nil
}

// noteAllowanceOfWorld is called before a request sets the priority of w. It notes whether that
// priority will rest on an allowance.
func (s *State) noteAllowanceOfWorld(w *world, priority int32) {
	s.setRestsOnAllowance(w, s.restsOnAllowanceAfter(w.rec.PriorityByAllowance, w.rec.Spec.Priority, priority))
}

func (s *State) setRestsOnAllowance(w *world, rests bool) {
	if rests != w.rec.PriorityByAllowance {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PriorityByAllowance = rests })
	}
}

// noteAllowanceOfJob is noteAllowanceOfWorld for the future worlds of j.
func (s *State) noteAllowanceOfJob(j *job, priority int32) {
	rests := slices.ContainsFunc(j.roles, func(r *role) bool {
		return s.restsOnAllowanceAfter(j.rec.PriorityByAllowance, r.spec().World.Priority, priority)
	})
	if rests != j.rec.PriorityByAllowance {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.PriorityByAllowance = rests })
	}
}

// setPriority stores the priority of w and the owner's choice, and reports whether the priority has
// changed.
func (s *State) setPriority(w *world, priority int32) bool {
	if w.rec.Spec.Priority == priority {
		return false
	}
	s.noteChoice(w, func(chosen *musterv1.WorldRecord_Submitted) {
		chosen.Priority = chosenPriority(chosen.Priority, w.rec.Spec.Priority, priority)
	})
	s.storePriority(w, priority)
	return true
}

func (s *State) storePriority(w *world, priority int32) {
	// The index of waiting worlds is ordered by priority, so w leaves it during the change.
	_, waits := s.pool.waiting.Delete(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Priority = priority })
	if waits {
		s.pool.waiting.Set(w)
	}
}

// describePriority returns the text of the event about a new priority.
func describePriority(q *musterv1.SetPriorityRequest) string {
	return fmt.Sprintf("its priority is %d now", q.Priority)
}
