package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Requeues on request, and the other effects of WorldSpec.requeue.
//
// A requeue ends an attempt without a failure, and treats the world almost like a new submission.
// The world gives up its hosts, queues last, and gets a fresh time limit. It loses a granted
// priority above 0, and time beyond the limit of its team. It first rests for the pause of its
// policy, or at least a second, so that a program which always asks cannot keep the cluster busy.
//
// The request is refused unless the named world, or a role of the named job, has WorldSpec.requeue.
//
// The name in the request selects the worlds (findRequeued):
//
//	a world without a job, or a task   that world
//	an array                           all its tasks that have worlds
//	a job of roles, or a replica       all worlds of that job, as at a time limit
//
// Nothing changes if all those worlds only wait. Otherwise the first row that applies to each
// decides (requeueWorlds):
//
//	it is stopping at its time limit   it is requeued instead, since many programs ask only then
//	it is ending for another reason    it ends
//	it is in an episode                the episode keeps its cause, and a requeue follows it
//	it has no hosts                    it takes its new turn at once
//	otherwise                          its ranks are stopped, and their exits do not count
//
// A world with WorldSpec.requeue also gets a fresh time limit after a preemption or the fault of a
// host, since its program may begin anew. It keeps its turn then. But it gives up all its hosts,
// because the scheduler may have promised those to others for the end of the old limit.
//
// For example, such a world has used 50 min of 60. After a drain it has 60 min again. After a
// crash, a plain restart, or a start that a host has failed, it has 10.
//
// Scripts: requeue_asked.txt, requeue_jobs.txt, requeue_rights.txt and requeue_faults.txt.

// checkRequeue refuses WorldSpec.requeue unless all ranks of the world can start again.
func checkRequeue(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if !spec.GetRequeue() || spec.Restart.GetRanks() == musterv1.RestartPolicy_RANKS_ALL {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.requeue",
		"a requeue starts all ranks again: give --restart all, perhaps with --max-restarts 0")
}

// asksForRequeue reports whether a request asks for a requeue, and for nothing else.
func asksForRequeue(q *musterv1.RestartRequest) bool {
	return q.GetRequeue() && q.All && q.Exec == nil && q.Resume == nil
}

// permitRequeue allows a requeue to the callers that may change what a name means. It also allows
// a pass to name its own world, or its job unless that is an array.
func (s *State) permitRequeue(r Rights, name string) *musterv1.Refusal {
	if s.namesJobOfPass(r, name) {
		return nil
	}
	return s.permitChangeOfName(r, "requeue", name)
}

// permitChangeOfName is permitChange for a name that may also be that of a job or of one of its
// parts.
func (s *State) permitChangeOfName(r Rights, verb, name string) *musterv1.Refusal {
	refusal := s.permitChange(r, verb, name)
	if j := s.jobWithName(name); j != nil && r.seesJob(j.rec.Team, j.rec.Generation) {
		return cmp.Or(refusal, r.permitOwn(verb, j.asWorld()))
	}
	return refusal
}

// namesJobOfPass reports whether the caller is a pass, and a name means the same as its world.
func (s *State) namesJobOfPass(r Rights, name string) bool {
	if !r.isKind(musterv1.Caller_KIND_PASS) {
		return false
	}
	j := s.visibleJob(r, name, 0)
	return name == r.World || (j != nil && !j.isArray())
}

// applyRequeue requeues a world or a job. The answer counts the ranks that stop for it, so it is 0
// if the request finds nothing that runs.
func (s *State) applyRequeue(q *musterv1.RestartRequest) *musterv1.Outcome {
	worlds, j, refusal := s.findRequeued(q)
	if refusal != nil {
		return refusal
	}
	if out := s.holdForRequeue(q, worlds); out != nil {
		return out
	}
	worlds = slices.DeleteFunc(worlds, func(w *world) bool { return w.rec.End != nil && !w.mayRequeueAtEnd() })
	busy := slices.DeleteFunc(slices.Clone(worlds), s.onlyWaits)
	ranks := uint32(0)
	for _, w := range busy {
		ranks += Size(w.rec.Spec)
	}
	isRepeated := slices.ContainsFunc(busy, func(w *world) bool { return w.rec.RequeueAsked })
	why := cmp.Or(s.entry.caller, "somebody") + " asked for a requeue"
	switch {
	case j == nil: // The worlds are independent, so each that waits keeps its turn.
		s.requeueWorlds(busy, why)
	case len(busy) > 0 && !isRepeated:
		s.requeueRoles(j, worlds, why)
	}
	s.settle()
	return s.restartAnswer(ranks)
}

// findRequeued returns the worlds that a request selects, or a refusal. together is their job if
// they must leave and return together.
func (s *State) findRequeued(q *musterv1.RestartRequest) (_ []*world, together *job, _ *musterv1.Outcome) {
	name := q.World
	rights := s.entry.rights
	w := s.worlds[name]
	j := s.visibleJob(rights, name, q.Generation)
	p, isPart := s.visiblePart(rights, name)
	switch {
	case w != nil:
		if out := cmp.Or(checkGeneration(w.rec, q.Generation), checkWorldMayRequeue(w)); out != nil {
			return nil, nil, out
		}
		if r := s.roleInWorldLikeJob(w.rec); r != nil {
			return r.job.worlds(), r.job, nil
		}
		return []*world{w}, nil, nil
	case j != nil && j.isEnding():
		return nil, nil, refuseEnding(j, "requeue")
	case j != nil && !slices.ContainsFunc(j.roles, (*role).acceptsRequeue):
		return nil, nil, refuseRequeue(name)
	case j != nil && j.isArray():
		return j.worlds(), nil, nil
	case j != nil:
		return j.worlds(), j, nil
	case !isPart || !p.awaitsTurn():
		return nil, nil, s.refuseNoWorld(name)
	case !p.role.acceptsRequeue():
		return nil, nil, refuseRequeue(name)
	}
	return nil, nil, nil // The task or replica waits for its world.
}

func (r *role) acceptsRequeue() bool { return r.spec().World.Requeue }

// checkWorldMayRequeue refuses a request that names w, unless w accepts it and can still run again.
func checkWorldMayRequeue(w *world) *musterv1.Outcome {
	switch {
	case !w.rec.Spec.GetRequeue():
		return refuseRequeue(w.rec.World)
	case w.rec.End != nil && !w.mayRequeueAtEnd():
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING,
			"cannot requeue job %s: it is stopping; when it has ended, 'muster again' repeats it", w.rec.World)
	}
	return nil
}

func refuseRequeue(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "requeue",
		"cannot requeue job %s: it was submitted without --requeue; submit it again with that flag", name)
}

// mayRequeueAtEnd reports whether a request can still requeue w, which is ending. It can if only
// the time limit ends w.
func (w *world) mayRequeueAtEnd() bool {
	endsAtLimit := whoseFault(w.rec.FirstCause) == theTimeLimit && !w.rec.EndAsked
	return endsAtLimit && w.rec.Spec.GetRequeue()
}

// onlyWaits reports whether w neither runs nor stops a program.
func (s *State) onlyWaits(w *world) bool {
	return w.rec.Stop == 0 && (w.places.Len() == 0 || s.runsNothing(w))
}

// requeueRoles requeues the worlds of a job of roles, which then get their hosts together.
func (s *State) requeueRoles(j *job, worlds []*world, why string) {
	s.emitJob(j, 0, "queues again, since "+why)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for _, r := range rec.Roles {
			forgetTimeOfRole(r.Past)
		}
	})
	for _, w := range worlds {
		s.regroupForRequeue(w)
	}
	s.requeueWorlds(worlds, why)
}

// requeueWorlds begins the requeue of some worlds, by the table at the top of this file.
func (s *State) requeueWorlds(worlds []*world, why string) {
	cause := s.newCause(musterv1.Cause_FAULT_REQUEST, why)
	cause.Caller = s.entry.caller
	var endings []ending
	for _, w := range worlds {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.RequeueAsked = true })
		switch {
		case w.rec.End != nil:
			s.setFirstCause(w, cause)
			s.decideEpisodeAnew(w, why)
		case w.rec.Stop != 0:
			s.widenEpisode(w) // The world takes its new turn in nextAttempt.
		case w.places.Len() == 0:
			s.takeNewTurn(w, nil)
		default:
			s.setFirstCause(w, cause)
			endings = append(endings, ending{world: w, restarting: s.ranksToYield(w), allFailed: true})
		}
	}
	if len(endings) > 0 {
		s.stopRanks(endings, why)
	}
}

// widenEpisode also stops the ranks that a partial restart has spared, since w will lose its hosts.
func (s *State) widenEpisode(w *world) {
	op := s.stops[w.rec.Stop]
	isPartial := w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED
	if !s.follows(requeuesStopSparedRanks) || !isPartial || op.rec.Done {
		return
	}
	ranks := s.ranksToYield(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Restarting = ranks })
	s.targetSparedRanks(op, w)
}

// pauseOfRequeue returns the least pause before the next attempt of a world, in nanoseconds.
func pauseOfRequeue(rec *musterv1.WorldRecord) int64 {
	if !rec.RequeueAsked {
		return 0
	}
	return max(rec.Spec.GetRestart().GetPauseNs(), second)
}

// withdrawGrants takes from a requeued world what its owner could not submit today: a granted
// priority above 0, and time beyond the limit of the team. A program could keep those for ever.
func (s *State) withdrawGrants(w *world) {
	if priority := w.rec.Spec.GetPriority(); priority > 0 {
		s.setPriority(w, min(priority, s.submittedPriority(w.rec)))
	}
	spec := w.rec.Spec
	if spec.GetExec() == nil || s.checkTeamTime("", w.rec.Team, spec, spec.TimeLimitNs) == nil {
		return
	}
	limit := s.limitsOf(w.rec.Team).GetMaxTimeNs()
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec.TimeLimitNs = limit
		if limit <= rec.Spec.Warn.GetBeforeNs() {
			rec.Spec.Warn = nil
		}
	})
	s.emitWorld(w, musterv1.Event_KIND_TIME_LIMIT,
		fmt.Sprintf("its time limit is %v now, the longest that its team may submit", nanoseconds(limit)))
}

// submittedPriority returns the priority that the owner has chosen for a world or its role.
func (s *State) submittedPriority(rec *musterv1.WorldRecord) int32 {
	if r, _ := s.roleOf(rec); r != nil {
		return s.jobSpecToRepeat(r.job).Roles[r.index].World.Priority
	}
	return submittedOf(rec).Priority
}

// Fresh time after an interruption.

// earnsFreshTime reports whether the attempt after a cause gets a fresh time limit. The cause may
// be nil.
func earnsFreshTime(spec *musterv1.WorldSpec, cause *musterv1.Cause) bool {
	wasInterrupted := LosesRoom(cause) || cause.GetFault() == musterv1.Cause_FAULT_PREEMPTION
	return spec.GetRequeue() && wasInterrupted
}

// renewTimeLimit gives w its whole time limit and its warning again, if a cause earns that. It
// reports whether w has a limit that now ends later.
func (s *State) renewTimeLimit(w *world, cause *musterv1.Cause) bool {
	if w == nil || w.rec.End != nil || !earnsFreshTime(w.rec.Spec, cause) {
		return false
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		s.keepRunTime(rec)
		rec.RanNs = 0
		rec.Warned = 0
		if rec.RunningSinceNs != 0 {
			rec.RunningSinceNs = nonZero(s.core.ClockNs)
		}
	})
	s.armTimeLimit(w)
	return w.rec.Spec.TimeLimitNs != 0
}

// renewTimeOfRoles is renewTimeLimit for the next worlds of a job. The caller stores rec.
func renewTimeOfRoles(rec *musterv1.JobRecord, cause *musterv1.Cause) {
	for i, role := range rec.Spec.Roles {
		if earnsFreshTime(role.World, cause) {
			forgetTimeOfRole(rec.Roles[i].Past)
		}
	}
}

// forgetTimeOfRole resets the time and the warning that a role hands on to its next worlds. past
// belongs to a record that the caller stores, and may be nil.
func forgetTimeOfRole(past *musterv1.JobRecord_Past) {
	if past != nil {
		past.RanNs = 0
		past.Warned = 0
	}
}
