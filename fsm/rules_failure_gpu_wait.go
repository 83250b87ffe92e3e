package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// The wait for a late Xid. The kernel may log the fault of a GPU seconds after the crash that it
// has caused, and no correction revives a world that has ended. So a world whose ranks have all
// ended may stay Stopping, with its hosts, until 5 s after its crash. The first row that applies
// decides:
//
//	the world                                                       waits
//	restarts, was asked to end, or ends for anything but a crash    no
//	has no watched GPU of the pool, nor has its job of roles        no
//	would restart its job by ending                                 no
//	would run again after the fault of a GPU, or its job would      yes
//	is a task whose failure may let its array give up               yes
//	otherwise                                                       no
//
// Within that time, rules_failure_blame_gpus.go corrects the cause as in any episode. Dependants
// see only the final end. A stop ends the wait at once, and the world is Failed as after any crash.
// Nor does the wait outlast the leave-by time of the world (rules_world_stop_deadline.go).
//
// An array that may give up starts no task meanwhile, or else it would run tasks beyond max_failed.
// They may get hosts, but no orders. Its tasks that have run before still restart.
//
// The wait has no record of its own. It is a stop operation without open targets, whose deadline
// is 5 s after the cause. So it outlasts a restore, and gets the grace of a new leader.
//
// For example, a batch job crashes at 20 s, and its other node has ended at 22 s. An Xid until 25 s
// lets it run again. Had that node taken until 26 s, the job would have ended without a wait.
//
// The stories in rules_failure_gpu_wait_test.go show these rules.

// xidWaitNs is how long after its crash a world may wait for an Xid.
const xidWaitNs = 5 * second

func endOfXidWait(rec *musterv1.WorldRecord) int64 { return rec.FirstCause.GetAtNs() + xidWaitNs }

// isFailing reports whether w is to end as Failed.
func (w *world) isFailing() bool { return w.rec.End.GetStatus() == musterv1.Status_STATUS_FAILED }

// awaitsXid reports whether w is in its wait. w may have ended.
func (s *State) awaitsXid(w *world) bool {
	if !s.follows(crashesAwaitXids) || !w.isFailing() || s.byGeneration[w.rec.Generation] != w {
		return false
	}
	op := s.stops[w.rec.Stop]
	return op != nil && op.openInAll == 0 && op.rec.DeadlineNs == endOfXidWait(w.rec)
}

// awaitXid begins or continues the wait of w.
func (s *State) awaitXid(w *world) {
	if !s.awaitsXid(w) {
		op := s.stops[w.rec.Stop]
		s.moveStopDeadline(op, endOfXidWait(w.rec), op.rec.ProcTimeoutNs)
		s.worldChanged(w)
		s.cutStop(w)
	}
}

// reconsiderXidWait lets w be settled if it waits, since no end of a rank will cause that.
func (s *State) reconsiderXidWait(w *world) {
	if s.awaitsXid(w) {
		s.touch(w)
	}
}

// shouldAwaitXid applies the table at the top of this file to a world that could end now.
func (s *State) shouldAwaitXid(w *world) bool {
	if !s.follows(crashesAwaitXids) || !s.hasTimeForXid(w) || !s.endsForCrash(w) {
		return false
	}
	isOfOtherWorld := func(t *musterv1.StopTarget) bool { return t.Proc.GetWorld() != w.rec.World }
	if slices.ContainsFunc(s.stops[w.rec.Stop].targets, isOfOtherWorld) {
		return false // The wait would move the deadline of those worlds, too.
	}
	if r := s.roleInWorldLikeJob(w.rec); r != nil {
		return s.mayXidSaveReplica(r, w)
	}
	return s.holdsWatchedGPU(w) && (w.rec.Spec.GetRestart() != nil || s.mayEndArray(w))
}

// hasTimeForXid reports whether the crash of w is recent, and w may still keep its hosts.
func (s *State) hasTimeForXid(w *world) bool {
	now := s.core.ClockNs
	mustLeave := w.rec.LeaveByNs != 0 && now > w.rec.LeaveByNs
	return !mustLeave && now <= s.withGrace(endOfXidWait(w.rec))
}

// endsForCrash reports whether w ends only because of a crash that a GPU could explain.
func (s *State) endsForCrash(w *world) bool {
	cause := w.rec.FirstCause
	isProvokedFault := cause.GetGpu() != nil && cause.Exit == nil
	isCrash := mayFollowPeer(cause, nil) && !isStall(cause) && !isProvokedFault
	return isCrash && s.isEpisodeDecidedByCause(w)
}

// holdsWatchedGPU reports whether w has a GPU whose agent would report a fault. Reserved hosts do
// not count, since the faults of their GPUs spare no restart.
func (s *State) holdsWatchedGPU(w *world) bool {
	for _, p := range w.places.Values() {
		h := s.hostAt(p.Host)
		isWatched := func(device string) bool { return h.gpu(device) != nil }
		if !h.isReserved() && slices.ContainsFunc(p.Devices, isWatched) {
			return true
		}
	}
	return false
}

// Jobs of roles.

// mayXidSaveReplica reports whether w, a replica of r, runs again only if a GPU takes the blame.
// That may be a GPU of another world, since the exit of a peer can arrive before the crash.
func (s *State) mayXidSaveReplica(r *role, w *world) bool {
	isLoss := !r.canSpare(r.countFailingWith(w))
	isSavedBy := func(holder *role) bool {
		jobRestarts := isLoss && (r.restartsJob() || holder.restartsJob())
		runsAgain := jobRestarts || w.rec.Spec.GetRestart() != nil
		return runsAgain && slices.ContainsFunc(holder.worlds.Values(), s.holdsWatchedGPU)
	}
	if !slices.ContainsFunc(r.job.roles, isSavedBy) {
		return false
	}
	return !isLoss || !s.wouldRestartJob(w)
}

// countFailingWith counts the failing worlds of r, and w even if the index lacks it so far.
func (r *role) countFailingWith(w *world) uint32 {
	position, _ := r.positionOf(w.rec.Replica.Number)
	if _, isIndexed := r.failing.Get(position); isIndexed {
		return uint32(r.failing.Len())
	}
	return uint32(r.failing.Len()) + 1
}

// wouldRestartJob reports whether the job of w would restart after the loss of w.
func (s *State) wouldRestartJob(w *world) bool {
	loss := s.troubleOf(w.rec)
	first, policy := s.firstTrouble(loss)
	return s.afterLoss(first, loss, policy, "") == nil
}

// Arrays.

// mayEndArray reports whether w is a task whose failure may keep other tasks from completing.
func (s *State) mayEndArray(w *world) bool {
	r, _ := s.roleOf(w.rec)
	if r == nil {
		return false
	}
	isLastTask := r.tally.all()+1 == r.size
	return !isLastTask && r.givesUpAfter(r.countFailingWith(w))
}

// givesUpAfter reports whether r is the role of an array that gives up after n more failures.
func (r *role) givesUpAfter(n uint32) bool {
	maxFailed := r.job.rec.Spec.Array.GetMaxFailed()
	return maxFailed > 0 && r.tally.ownFailures()+n >= maxFailed
}

// holdsTasks reports whether r is the role of an array that may give up when a wait is over.
func (s *State) holdsTasks(r *role) bool {
	return r.givesUpAfter(uint32(r.failing.Len())) && slices.ContainsFunc(r.failing.Values(), s.awaitsXid)
}

// isHeldByArray reports whether w is a task that has not started, and must not start at present.
func (s *State) isHeldByArray(w *world) bool {
	r, _ := s.roleOf(w.rec)
	if r == nil || w.rec.Attempt > 1 || !s.holdsTasks(r) {
		return false
	}
	return s.mayStartAnew(w) || s.onlyAwaitsImage(w)
}

// followFailures ends the waits in j that have lost their reason, now that a failure has become
// final or void. An array starts the tasks that it has held.
func (s *State) followFailures(j *job) {
	for _, r := range j.roles {
		hasChanged := r.failuresChanged
		r.failuresChanged = false
		hasLimit := j.rec.Spec.Array.GetMaxFailed() > 0
		if !hasChanged || !s.follows(crashesAwaitXids) || (j.isArray() && !hasLimit) {
			continue
		}
		for _, w := range r.worlds.Values() {
			s.reconsiderXidWait(w)
			if hasLimit && w.rec.Attempt == 1 && !w.rec.Condition.WasLive {
				s.scheduleSpawns(w)
			}
		}
	}
}
