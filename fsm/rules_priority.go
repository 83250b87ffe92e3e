package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A new priority counts from the next plan on. A preemption that was decided goes on, since its
// victim could otherwise escape by a change back and forth.

// permitSetPriority lets only administrators raise a priority above 0.
func (s *State) permitSetPriority(r Rights, q *musterv1.SetPriorityRequest) *musterv1.Refusal {
	exceeds := func(w *world) bool { return w != nil && q.GetPriority() > w.rec.Spec.GetPriority() }
	refusal, raises := s.permitChange(r, "update", q.GetName()), exceeds(s.worlds[q.GetName()])
	if j := s.jobToPrioritize(r, q); j != nil {
		refusal = s.permitChangeJob(r, &musterv1.ChangeJobRequest{Job: j.name()})
		raises = slices.ContainsFunc(j.worlds(), exceeds) ||
			slices.ContainsFunc(j.roles, func(one *role) bool { return q.Priority > one.spec().World.Priority })
	}
	return cmp.Or(refusal, r.need(q.GetPriority() <= 0 || !raises || r.IsAdmin(), "set a priority above 0", roleOperator))
}

// jobToPrioritize returns the job that a request means; nil if it means a world.
func (s *State) jobToPrioritize(r Rights, q *musterv1.SetPriorityRequest) *job {
	if w := s.worlds[q.GetName()]; w != nil && w.rec.Replica == nil {
		return nil
	}
	return s.visibleJob(r, q.GetName(), 0)
}

// applySetPriority changes the priority of a world, or of a job as a whole.
func (s *State) applySetPriority(q *musterv1.SetPriorityRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() (out *musterv1.Outcome) {
		j := s.jobToPrioritize(s.entry.rights, q)
		switch {
		case !s.follows(prioritiesChange):
			out = refuseVersion2()
		case j != nil:
			out = s.prioritizeJob(j, q)
		default:
			out = s.prioritizeWorld(s.worlds[q.GetName()], q)
		}
		answer := &musterv1.SetPriorityResponse{IsJob: j != nil, Number: s.core.Number}
		return cmp.Or(out, &musterv1.Outcome{Body: &musterv1.Outcome_SetPriority{SetPriority: answer}})
	})
}

// prioritizeWorld returns a refusal, or nil. w may be nil.
func (s *State) prioritizeWorld(w *world, q *musterv1.SetPriorityRequest) *musterv1.Outcome {
	switch {
	case w == nil:
		return s.refuseNoWorld(q.GetName())
	case w.rec.End != nil:
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "world %s is stopping: its priority cannot be changed", q.Name)
	case w.rec.Spec.GetExec() == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "name", "world %s has no program, so a priority has no effect on it", q.Name)
	case proto.Size(w.rec.Spec)+proto.Size(&musterv1.WorldSpec{Priority: q.Priority}) > MaxRequest:
		return refuse(musterv1.Reason_REASON_FULL, "cannot update world %s: its spec would be too large; submit a shorter one", q.Name)
	case w.rec.Replica != nil && !w.rec.Replica.IsTask:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "name",
			"cannot change the priority of world %s alone: it waits and restarts with its job; name job %s", q.Name, w.rec.Replica.Job)
	}
	out := checkGeneration(w.rec, q.Generation)
	if out == nil && s.setPriority(w, q.Priority) {
		s.emitWorld(w, musterv1.Event_KIND_PRIORITY, describePriority(q))
	}
	return out
}

// prioritizeJob changes the present and the future worlds of a job. It returns a refusal, or nil.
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
		return refuse(musterv1.Reason_REASON_FULL, "cannot update job %s: its spec would be too large; submit a shorter one", q.Name)
	case !proto.Equal(spec, j.rec.Spec):
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
		s.emitJob(j, 0, describePriority(q))
	}
	for _, w := range j.worlds() {
		s.setPriority(w, q.Priority)
	}
	return nil
}

func describePriority(q *musterv1.SetPriorityRequest) string {
	return fmt.Sprintf("its priority is %d now", q.Priority)
}

// setPriority reports whether w had another priority.
func (s *State) setPriority(w *world, priority int32) bool {
	if w.rec.Spec.Priority == priority {
		return false
	}
	_, waits := s.pool.waiting.Delete(w) // that index is ordered by priority
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Priority = priority })
	if waits {
		s.pool.waiting.Set(w)
	}
	return true
}
