package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Requests that hold or release a job, change its begin time, or remove its dependencies. A
// submission can bring a hold and a begin time, and a requeue can bring a hold.
//
// The name in the request selects what changes (selectToDefer):
//
//	a world without a job               that world
//	a job of roles, or a replica        the whole job, since its roles wait together
//	an array                            all its tasks, present and future
//	a task, or an array with indexes    those tasks
//	none, with release_restored         all jobs that a restore has held (rules_log_restore_holds.go)
//
// Only a world can differ from its array. So a named task that has no world yet gets one now
// (rules_job_throttle.go).
//
// Each caller that may stop a job may hold it. A hold by a caller other than the owner is an
// administrator's hold, unless that caller asks for a user's hold. The owner can neither release
// nor replace an administrator's hold. A request for a whole array skips the tasks that have one.
//
// For example, an operator holds task 5, and then the owner holds and releases the array. All tasks
// but task 5 run.
//
// Scripts in testdata: deferral_rights.txt and deferral_arrays.txt.

// deferSelection is what a request selects.
type deferSelection struct {
	name string
	// ownership has the owner and the team.
	ownership *musterv1.WorldRecord
	// job is nil for a world without a job. isWhole is false if only some of its tasks are selected.
	job     *job
	isWhole bool
	worlds  []*world
	// unborn has the positions of the selected tasks that have no world yet.
	unborn []uint32
}

// permitDefer allows a DeferRequest to the callers that may stop what it names.
func (s *State) permitDefer(r Rights, q *musterv1.DeferRequest) *musterv1.Refusal {
	verb := "change"
	switch {
	case q.GetHold() != nil:
		verb = "hold"
	case q.GetRelease() != nil:
		verb = "release"
	case q.GetReleaseRestored() != nil && s.follows(RestoresHoldJobs):
		return r.permitIf(r.hasRole(roleUser), "release jobs", roleOperator)
	}
	return rewordForJob(s.permitChangeOfName(r, verb, q.GetName()))
}

// applyDefer holds or releases a job, changes its begin time, or removes its dependencies.
func (s *State) applyDefer(q *musterv1.DeferRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if !s.follows(jobsMayBeDeferred) {
			return refuse(musterv1.Reason_REASON_UNSUPPORTED,
				"this requires rules of version 7; see 'muster cluster upgrade-check'")
		}
		if q.GetReleaseRestored() != nil && s.follows(RestoresHoldJobs) {
			return s.releaseRestored()
		}
		selected, refusal := s.selectToDefer(q.GetName(), q.GetGeneration(), q.GetTasks())
		if refusal != nil {
			return refusal
		}
		answer := &musterv1.DeferResponse{}
		switch c := q.Change.(type) {
		case *musterv1.DeferRequest_Hold:
			refusal = s.holdSelected(selected, c.Hold, answer)
		case *musterv1.DeferRequest_Release_:
			refusal = s.replaceHold(selected, nil, answer)
		case *musterv1.DeferRequest_BeginUnixMs:
			refusal = s.delaySelected(selected, c.BeginUnixMs, answer)
		case *musterv1.DeferRequest_DropDependencies_:
			refusal = s.dropDependencies(selected, answer)
		default:
			refusal = refuseField(musterv1.Reason_REASON_INVALID, "change",
				"the request has no change: set hold, release, begin_unix_ms or drop_dependencies")
		}
		if refusal != nil {
			return refusal
		}
		s.settle()
		for _, w := range selected.worlds {
			if w.places.Len() > 0 && w.rec.Stop == 0 {
				answer.Running++
			}
		}
		answer.Number = s.core.Number
		return &musterv1.Outcome{Body: &musterv1.Outcome_Defer{Defer: answer}}
	})
}

// selectToDefer returns what a name and some indexes select, by the table at the top of this file.
func (s *State) selectToDefer(name string, generation uint64, tasks []uint32) (*deferSelection, *musterv1.Outcome) {
	w := s.worlds[name]
	j := s.visibleJob(s.entry.rights, name, 0)
	p, isPart := s.partWithName(name)
	if isPart && (w != nil || s.visibleJob(s.entry.rights, p.role.job.name(), 0) != nil) {
		j = p.role.job
	}
	switch {
	case w == nil && j == nil:
		return nil, s.refuseNoWorld(name)
	case len(tasks) > 0 && (j == nil || isPart || !j.isArray()):
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "tasks", "job %s is no array, so it has no tasks", name)
	case j == nil:
		selected := &deferSelection{name: name, ownership: w.rec, worlds: []*world{w}}
		return selected, cmp.Or(checkGeneration(w.rec, generation), checkMayDefer(w.rec))
	case generation != 0 && generation != j.rec.Generation && (w == nil || generation != w.rec.Generation):
		return nil, refuseOtherGeneration(j, generation)
	case j.isEnding():
		return nil, refuseEnding(j, "change")
	}

	selected := &deferSelection{name: name, ownership: j.asWorld(), job: j}
	switch {
	case isPart && j.isArray():
		isLiving := selected.addTask(p)
		if !isLiving {
			return nil, refuse(musterv1.Reason_REASON_WORLD_ENDED, "cannot change task %s: it has ended, or is stopping", name)
		}
	case len(tasks) > 0:
		return selected, selected.addTasks(tasks)
	default:
		selected.isWhole = true
		selected.worlds = j.worlds()
	}
	return selected, nil
}

// checkMayDefer refuses a world that will never ask for hosts.
func checkMayDefer(rec *musterv1.WorldRecord) *musterv1.Outcome {
	switch {
	case rec.End != nil:
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "cannot change job %s: it is stopping", rec.World)
	case rec.Spec.GetExec() == nil:
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot hold or delay world %s: it has no program, so its processes start by themselves", rec.World)
	}
	return nil
}

// addTasks selects the tasks with some indexes. It skips those that have ended.
func (selected *deferSelection) addTasks(indexes []uint32) *musterv1.Outcome {
	if len(indexes) > MaxNamedWorlds {
		return refuseField(musterv1.Reason_REASON_INVALID, "tasks", "%d tasks: name at most %d, or the whole array",
			len(indexes), MaxNamedWorlds)
	}
	r := selected.job.roles[0]
	for _, index := range slices.Compact(slices.Sorted(slices.Values(indexes))) {
		position, isTask := r.positionOf(index)
		if !isTask {
			return refuseField(musterv1.Reason_REASON_NOT_FOUND, "tasks", "array %s has no task %d", selected.name, index)
		}
		selected.addTask(jobPart{r, position})
	}
	return nil
}

// addTask selects a task, unless it has ended or is stopping for good. It reports whether it did.
func (selected *deferSelection) addTask(p jobPart) bool {
	w, hasWorld := p.role.worlds.Get(p.position)
	switch {
	case hasWorld && w.rec.End == nil:
		selected.worlds = append(selected.worlds, w)
	case p.awaitsTurn():
		selected.unborn = append(selected.unborn, p.position)
	default:
		return false
	}
	return true
}

// holdSelected gives the selected worlds the hold that the caller asks for.
func (s *State) holdSelected(selected *deferSelection, asked *musterv1.Hold, answer *musterv1.DeferResponse) *musterv1.Outcome {
	asked = cmp.Or(asked, &musterv1.Hold{})
	return s.replaceHold(selected, s.entry.rights.signHold(asked, selected.ownership.Owner), answer)
}

// signHold returns the hold that the caller gets for a job of some owner. asked may be nil.
func (r Rights) signHold(asked *musterv1.Hold, owner string) *musterv1.Hold {
	if asked == nil {
		return nil
	}
	// Omits ByRestore: only a restore sets it.
	hold := &musterv1.Hold{Kind: musterv1.Hold_KIND_USER, Reason: clipTo(asked.Reason, MaxHoldReason), Holder: r.owner()}
	isForOther := asked.Kind == musterv1.Hold_KIND_UNSPECIFIED && r.owner() != owner
	switch {
	case r.isKind(musterv1.Caller_KIND_PASS): // A rank requeues its own job.
		hold.Holder = owner
	case r.Role == roleOperator && (isForOther || asked.Kind == musterv1.Hold_KIND_ADMIN):
		hold.Kind = musterv1.Hold_KIND_ADMIN
	}
	return hold
}

// mayLiftHold reports whether a caller that may change a job of some owner may also release or
// replace the hold in d. d may be nil.
func (r Rights) mayLiftHold(d *musterv1.Deferral, owner string) bool {
	if d.GetHold().GetKind() != musterv1.Hold_KIND_ADMIN || r.IsAdmin() {
		return true
	}
	return r.Role == roleOperator && (r.owner() != owner || r.owner() == d.Hold.Holder)
}

// replaceHold gives the selected worlds a hold, or releases them if hold is nil.
func (s *State) replaceHold(selected *deferSelection, hold *musterv1.Hold, answer *musterv1.DeferResponse) *musterv1.Outcome {
	isProtected := func(d *musterv1.Deferral) bool { return !s.entry.rights.mayLiftHold(d, selected.ownership.Owner) }
	hasProtectedHold := func(w *world) bool { return isProtected(w.rec.Deferral) }
	verb, text := "release", "is released"
	if hold != nil {
		verb, text = "hold", describeHold(hold)
	}

	var protected *musterv1.Hold
	if i := slices.IndexFunc(selected.worlds, hasProtectedHold); i >= 0 && !selected.isWhole {
		protected = selected.worlds[i].rec.Deferral.Hold
	}
	replacesHoldOfJob := selected.isWhole || len(selected.unborn) > 0
	if replacesHoldOfJob && isProtected(selected.job.rec.Deferral) {
		protected = selected.job.rec.Deferral.Hold
	}
	if protected != nil {
		return refuse(musterv1.Reason_REASON_NOT_ALLOWED, "cannot %s job %s: %s has held it; ask an operator to release it",
			verb, selected.name, cmp.Or(protected.Holder, "an operator"))
	}

	all := len(selected.worlds)
	selected.worlds = slices.DeleteFunc(selected.worlds, hasProtectedHold)
	answer.Kept = uint32(all - len(selected.worlds))
	return s.deferSelected(selected, func(d *musterv1.Deferral) { d.Hold = hold }, text, answer)
}

// delaySelected sets the begin time of the selected worlds. It delays only the tasks of an array
// that wait, so a running task that is requeued later starts again at once.
func (s *State) delaySelected(selected *deferSelection, unixMs int64, answer *musterv1.DeferResponse) *musterv1.Outcome {
	if out := checkBeginTime("begin_unix_ms", unixMs); out != nil {
		return out
	}
	unixMs = s.futureOrNone(unixMs)
	text := "has another begin time now"
	if unixMs == 0 {
		text = "has no begin time now"
	}
	delayed := *selected
	if unixMs != 0 && selected.job != nil && selected.job.isArray() {
		hasHosts := func(w *world) bool { return w.places.Len() > 0 }
		delayed.worlds = slices.DeleteFunc(slices.Clone(selected.worlds), hasHosts)
	}
	return s.deferSelected(&delayed, func(d *musterv1.Deferral) { d.BeginUnixMs = unixMs }, text, answer)
}

func checkBeginTime(field string, unixMs int64) *musterv1.Outcome {
	if isSpanUpTo(unixMs, maxBeginUnixMs) {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_INVALID, field, "the begin time is out of range: give one from 1970 to 2254")
}

// deferSelected applies a change to the selected worlds and their job. text is that of the event.
func (s *State) deferSelected(
	selected *deferSelection, change deferralChange, text string, answer *musterv1.DeferResponse,
) *musterv1.Outcome {
	j := selected.job
	if len(selected.unborn) > 0 && !proto.Equal(change.appliedTo(j.rec.Deferral), j.rec.Deferral) {
		created, refusal := s.createTasksEarly(j, selected.unborn)
		if refusal != nil {
			return refusal
		}
		selected.worlds = append(selected.worlds, created...)
	}
	if selected.isWhole {
		answer.Changed = s.changeDeferralOfJob(j, change)
	}
	for _, w := range selected.worlds {
		changed := s.changeDeferral(w, change)
		answer.Changed = answer.Changed || changed
		if changed && !selected.isWhole {
			s.emitWorld(w, musterv1.Event_KIND_DEFERRAL, "it "+text)
		}
	}
	if selected.isWhole && answer.Changed {
		s.emitJob(j, 0, text)
	}
	return nil
}

// dropDependencies lets the selected job start without waiting for other jobs. The spec loses them
// too, so `again` does not wait either.
func (s *State) dropDependencies(selected *deferSelection, answer *musterv1.DeferResponse) *musterv1.Outcome {
	j := selected.job
	switch {
	case j != nil && !selected.isWhole:
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot remove the dependencies of single tasks: they belong to the array; name job %s", j.name())
	case j == nil || !j.awaitsOthers():
		return nil
	}
	s.removeDependent(j)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.Spec.After, rec.Awaited = nil, nil
		rec.Spec.AfterNamesakes, rec.AwaitsNamesakes, rec.AwaitedNamesake = false, false, 0
	})
	s.emitJob(j, 0, "no longer waits for other jobs")
	s.touchJob(j)
	answer.Changed = true
	return nil
}

// Submissions and requeues.

// deferralOfSubmission returns the deferral of a new world or job of the caller, or a refusal. It
// returns nil if the submission asks for none.
func (s *State) deferralOfSubmission(asked *musterv1.Deferral) (*musterv1.Deferral, *musterv1.Outcome) {
	if asked == nil || !s.follows(jobsMayBeDeferred) {
		return nil, nil
	}
	rights := s.entry.rights
	submit := deferralChange(func(d *musterv1.Deferral) {
		d.Hold = rights.signHold(asked.Hold, rights.owner())
		d.BeginUnixMs = s.futureOrNone(asked.BeginUnixMs)
	})
	return submit.appliedTo(nil), checkBeginTime("deferral.begin_unix_ms", asked.BeginUnixMs)
}

// holdForRequeue applies RestartRequest.hold, if there is one. worlds are those that are requeued.
func (s *State) holdForRequeue(q *musterv1.RestartRequest, worlds []*world) *musterv1.Outcome {
	if q.Hold == nil || !s.follows(jobsMayBeDeferred) {
		return nil
	}
	// A requeue can revive a world that is stopping at its time limit, which selectToDefer refuses.
	if w := s.worlds[q.World]; w != nil && len(worlds) == 1 && (w.rec.Replica == nil || w.rec.Replica.IsTask) {
		return s.holdSelected(&deferSelection{name: q.World, ownership: w.rec, worlds: worlds}, q.Hold, &musterv1.DeferResponse{})
	}
	selected, refusal := s.selectToDefer(q.World, 0, nil)
	if refusal != nil {
		return refusal
	}
	return s.holdSelected(selected, q.Hold, &musterv1.DeferResponse{})
}
