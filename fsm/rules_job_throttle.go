package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file decides which tasks of an array have worlds, and which of those may ask for hosts.
//
// A task is active if it has a world that has hosts or may ask for some. At most Array.at_once
// tasks are active, and none while the array awaits other jobs. An array usually keeps that limit
// by creating no further worlds. But it can have more worlds than that:
//
//   - The limit was lowered after the worlds were created.
//   - A request has named a task before its turn, which creates its world (createTasksEarly).
//   - A held task was released, after another had taken its turn.
//
// The array then defers its last waiting worlds (Deferral.by_array). It stops no task for its
// limit. When there is room again, the waiting task with the lowest index is next, whether it has a
// world or not. Tasks with a hold or a begin time are skipped, and use none of the limit.
//
// For example, tasks 0 and 1 run, tasks 2 to 9 wait as worlds, and the limit becomes 1. Tasks 2 to
// 9 are deferred. Task 2 asks for hosts again when both 0 and 1 have ended.
//
// See deferral_throttle.txt in testdata.

// maxQueuedTasks is how many tasks of an array ask for hosts at a time. The scheduler places that
// many in one pass.
const maxQueuedTasks = 64

// queueNextTasks lets the waiting tasks ask for hosts in the order of their indexes, as far as the
// limits allow. It creates their worlds where necessary.
func (s *State) queueNextTasks(r *role) {
	s.deferSurplusTasks(r)
	for s.mayQueueTask(r) {
		position, ok := r.nextWaiting()
		if !ok {
			break
		}
		admitted := s.admitTaskBefore(r, position)
		if admitted {
			continue
		}
		created := s.createReplica(r, position, 0)
		if !created {
			return
		}
	}
	for admitted := true; admitted; {
		admitted = s.admitTaskBefore(r, r.size)
	}
}

// mayQueueTask reports whether an array may have another world.
func (s *State) mayQueueTask(r *role) bool {
	switch {
	case r.worlds.Len() == 0: // A living array has a world, even if it is deferred.
		return true
	case r.job.rec.Deferral != nil || r.askingTasks() >= maxQueuedTasks || r.activeTasks() >= r.maxActiveTasks():
		return false
	case len(s.worlds)+s.jobs.footprint.worlds >= maxWorlds/2 && r.activeTasks() > 0:
		// The footprint of the array guarantees one world. Further worlds leave half of the table of
		// worlds to others.
		return false
	}
	return s.checkMemberShare(hostedRanks(r.spec().World)) == nil
}

// activeTasks counts the worlds of an array that have hosts, or may ask for some.
func (r *role) activeTasks() int { return r.worlds.Len() - r.deferred.Len() }

// askingTasks counts the worlds of an array that have no hosts, and ask for some.
func (r *role) askingTasks() int { return r.queued.Len() - r.deferred.Len() }

// maxActiveTasks returns the present limit of an array.
func (r *role) maxActiveTasks() int {
	atOnce := r.job.rec.Spec.Array.AtOnce
	switch {
	case r.job.awaitsOthers():
		return 0
	case atOnce == 0:
		return MaxTasks
	}
	return int(atOnce)
}

// deferSurplusTasks defers the last waiting tasks of an array while too many are active.
func (s *State) deferSurplusTasks(r *role) {
	surplus := min(r.activeTasks()-r.maxActiveTasks(), r.askingTasks())
	if surplus <= 0 || !s.follows(arrayLimitsDeferTasks) {
		return
	}
	asking := slices.DeleteFunc(r.queued.Keys(), r.deferred.Contains)
	for _, position := range asking[len(asking)-surplus:] {
		w, _ := r.worlds.Get(position)
		s.changeDeferral(w, func(d *musterv1.Deferral) { d.ByArray = true })
	}
}

// admitTaskBefore lets the first task that only its array defers ask for hosts, if there is room
// and that task comes before a position. It reports whether it did.
func (s *State) admitTaskBefore(r *role, position uint32) bool {
	first, ok := r.limited.Min()
	if !ok || first >= position || r.activeTasks() >= r.maxActiveTasks() {
		return false
	}
	w, _ := r.worlds.Get(first)
	return s.changeDeferral(w, func(d *musterv1.Deferral) { d.ByArray = false })
}

// createTasksEarly creates the worlds of tasks that await their turn, so that a request can change
// them singly. It creates none if the tables lack room for them all.
func (s *State) createTasksEarly(j *job, positions []uint32) (created []*world, _ *musterv1.Outcome) {
	rights := s.entry.rights
	s.entry.rights = s.rightsOfJob(j)
	defer func() { s.entry.rights = rights }()

	r, n := j.roles[0], len(positions)
	isTableHalfFull := len(s.worlds)+s.jobs.footprint.worlds+n > maxWorlds/2
	if isTableHalfFull || s.checkMoreWorlds(n) != nil || s.checkMemberShare(n*hostedRanks(r.spec().World)) != nil {
		return nil, refuse(musterv1.Reason_REASON_FULL,
			"cannot change single tasks of job %s: too many jobs and tasks wait; change the whole array", j.name())
	}
	for _, position := range positions {
		ok := s.createReplica(r, position, 0)
		if !ok {
			return nil, refuseEnding(j, "change")
		}
		w, _ := r.worlds.Get(position)
		created = append(created, w)
	}
	return created, nil
}

// settleEarlyTasks handles the worlds of an array that still awaits other jobs. They ask for no
// hosts, and they end if a dependency has failed the array.
func (s *State) settleEarlyTasks(j *job) {
	switch {
	case !j.awaitsOthers() || !j.hasWorlds():
	case j.isEnding():
		s.stopJob(j, j.rec.End, 0)
	default:
		s.deferSurplusTasks(j.roles[0])
	}
}

// deferralOfWaitingTasks returns what keeps the waiting tasks of an array from asking for hosts. It
// returns nil if no task waits, or if one asks or is about to.
func (r *role) deferralOfWaitingTasks() *musterv1.Deferral {
	unborn := int(r.size-r.tally.all()) - r.worlds.Len()
	switch {
	case r.askingTasks() > 0:
		return nil
	case unborn > 0 && r.job.rec.Deferral != nil:
		return r.job.rec.Deferral
	case (unborn > 0 || r.limited.Len() > 0) && r.activeTasks() >= r.maxActiveTasks():
		return &musterv1.Deferral{ByArray: true}
	case unborn > 0 || r.deferred.Len() == 0:
		return nil
	}
	position, _ := r.deferred.Min()
	first, _ := r.worlds.Get(position)
	return first.rec.Deferral
}
