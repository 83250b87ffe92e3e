package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file decides what a job does next. A job has no timer. It is touched when a request changes
// it, or when one of its worlds changes, and it is settled after those worlds (see settle).
//
// A job has roles, and each replica of a role runs as a world. An array has one role, whose
// replicas are called tasks. A world restarts its ranks by its own policy, and the job leaves it
// alone meanwhile. Only the end of the world gives the replica an outcome: completed, failed or
// stopped. Only a restart of the job or a request lets a replica with an outcome run again. A world
// that its job has dismissed, for example in order to restart or to shrink, leaves no outcome.
//
// In a job of roles, each role needs min_replicas replicas that have neither failed nor been
// stopped. By default it needs all. A loss is the end of a world that leaves its role with too few.
// A role is complete if all its replicas have outcomes, and it does not have too few. When a
// replica ends, the first case that applies decides (settleRoles, handleLoss):
//
//	every primary role is complete   The job completes, or fails if none of their replicas has
//	                                 completed. By default all roles are primary.
//	there is no loss                 The job goes on, and does not replace the replica. Roles that
//	                                 have waited for a completion may start (rules_job_start.go).
//	the world was stopped            The job is stopped, unless a drain has stopped the world.
//	the world failed or was drained  The job restarts if the role's job_restarts allows that, and
//	                                 else fails.
//
// The last row has exceptions (rules_job_restart.go). Earlier trouble in another world may take the
// blame, and then that role pays (firstTrouble). Only the program's fault uses up job_restarts. A
// world that ends at its time limit, or with a code of its own give_up_on, fails the job despite
// job_restarts (forbidsRestart), unless that earlier trouble was a host's fault.
//
// A restart leaves complete roles alone. All replicas of the other roles run again, even completed
// and stopped ones (resetRoles). But a job whose roles ask for no restarts may still restart after
// the fault of a host (outlivesHosts). Then completed and stopped replicas keep their outcomes.
//
// For example, a role has 3 replicas and needs 2. The first that fails is not replaced. If a caller
// then stops the second, the job is Stopped. If the second fails instead, job_restarts decides, and
// a restart runs all 3.
//
// The tasks of an array are independent, and an array never restarts. When a task ends, the first
// case that applies decides (settleArray):
//
//	every task has an outcome        The array completes if all have completed. If any task has
//	                                 failed or was stopped, the array fails.
//	max_failed tasks have failed     The array fails. Stopped tasks do not count, nor do those
//	                                 that the machine has failed (rules_failure_fault.go).
//	otherwise                        The next tasks get worlds (rules_job_throttle.go).
//
// A job that completes, fails or is stopped is Stopping until its remaining worlds have ended.
// stopJob stops them, and its argument 0 gives each world its own timeout. Their replicas count as
// stopped, unless a world was failing already. So does any replica or task still without a world.
//
// A job that is ending or restarting ignores further losses of replicas. But while the worlds of a
// failing job end, a lost host, a GPU or a late crash can still take the blame, and turn the
// failure into a restart (rules_failure_blame_jobs.go). Once it is settled, a living job either has
// worlds, or waits for its dependencies or namesakes and has none but deferred tasks.
//
// See jobs_roles.txt, jobs_arrays.txt, jobs_max_failed.txt and jobs_room.txt in testdata.

// settleJobs settles the touched jobs, including those that are touched meanwhile. Each job acts
// with the rights of its team, and not with those of the caller.
func (s *State) settleJobs() {
	rights, caller := s.entry.rights, s.entry.caller
	for len(s.entry.touchedJobs) > 0 {
		j := s.entry.touchedJobs[0]
		s.entry.rights = s.rightsOfJob(j)
		s.entry.caller = ""

		s.settleJob(j)
		s.followFailures(j)
		s.suspectsChanged(j)  // If an array suspects hosts, the scheduler rereads its tasks.
		s.settleRegrouping(j) // Worlds that gave way or were requeued wait for hosts as a gang.
		s.reportStartOfJob(j)
		s.resolveParts(j) // Jobs that await a replica or task of j receive its final outcome.

		j.touched = false
		j.loss = nil
		s.entry.touchedJobs = s.entry.touchedJobs[1:]
	}
	s.entry.rights, s.entry.caller = rights, caller
	s.entry.touchedJobs = nil
}

// rightsOfJob returns the rights with which j creates its worlds.
func (s *State) rightsOfJob(j *job) Rights {
	return Rights{Team: j.rec.Team, Shares: s.hasTeams() && j.rec.Team != ""}
}

// settleJob takes the next step of a living job, and ends the job if its end is decided and its
// last world has ended.
func (s *State) settleJob(j *job) {
	if j.hasEnded() {
		return
	}
	if !j.isEnding() {
		if len(j.rec.Awaited) == 0 && j.rec.AwaitsNamesakes {
			s.awaitNamesakes(j)
		}
		switch {
		case len(j.rec.Awaited) > 0:
			s.setJobPending(j, s.whyJobWaits(j))
		case j.rec.AwaitsNamesakes: // It has its reason already.
		case j.isArray():
			s.settleArray(j)
		default:
			s.settleRoles(j)
		}
	}
	s.settleEarlyTasks(j)
	// The step above may have decided the end.
	if j.isEnding() && !j.hasWorlds() {
		s.endJob(j)
	}
}

// touchJob notes that j has changed and must be settled.
func (s *State) touchJob(j *job) {
	if !j.touched {
		j.touched = true
		s.entry.touchedJobs = append(s.entry.touchedJobs, j)
	}
}

// touchJobOf touches the job of a world that was just settled, and updates the indexes of its role.
// It ignores a world that has ended, since noteEndOfReplica has handled that world.
func (s *State) touchJobOf(w *world) {
	r, position := s.roleOf(w.rec)
	if r != nil && s.byGeneration[w.rec.Generation] == w {
		if _, wasFailing := r.failing.Get(position); wasFailing && !w.isFailing() {
			r.failuresChanged = true
		}
		next := r.nextTask()
		r.indexWorld(position, w)
		s.passTurnOfArray(r, next)
		s.touchJob(r.job)
	}
}

// clearTouchedJobs empties the list of touched jobs after a rule has panicked.
func (s *State) clearTouchedJobs() {
	for _, j := range s.entry.touchedJobs {
		j.touched = false
		j.loss = nil
		for _, r := range j.roles {
			r.failuresChanged = false
		}
	}
	s.entry.touchedJobs = nil
}

// The end of a replica or task.

// noteEndOfReplica stores the outcome of a world that has just ended, if it belongs to a job. It
// also notes a loss, or the first failure of an array. The job reacts when it is settled.
func (s *State) noteEndOfReplica(rec *musterv1.WorldRecord) {
	r, position := s.roleOf(rec)
	if r == nil {
		return
	}
	j := r.job
	s.noteRoleAddress(r, position, rec)
	s.addToPastOfRole(r, rec)
	next := r.nextTask()
	r.worlds.Delete(position)
	r.queued.Delete(position)
	r.deferred.Delete(position)
	r.limited.Delete(position)
	r.unstarted.Delete(position)
	_, wasFailing := r.failing.Delete(position)
	if wasFailing || rec.Condition.Status == musterv1.Status_STATUS_FAILED {
		r.failuresChanged = true
	}
	s.passTurnOfArray(r, next)
	s.touchJob(j)
	if rec.Dismissed { // The replica gets no outcome, so it waits for a world again.
		r.next = min(r.next, position)
		return
	}
	s.putOutcome(r, position, j.outcomeOf(rec))
	if j.isEnding() {
		return
	}
	if j.isArray() {
		if j.isFirstFailedTask(rec) {
			s.blameReplica(j, rec)
		}
		return
	}
	if r.hasTooFew() && s.isFirstLoss(j, rec) {
		j.loss = rec
	}
}

// outcomeOf returns the outcome of an ended world of j. It keeps the exit code that `muster wait`
// has for that world, since the record of the world may be dropped before that of j.
func (j *job) outcomeOf(rec *musterv1.WorldRecord) outcome {
	status, cause := rec.Condition.Status, rec.FirstCause
	codeOfProgram := byte(min(exitCode(cause.GetExit()), 255))
	var code byte
	if j.follows(partsKeepTheirFault) && cause != nil {
		code = byte(min(ExitCodeOf(status, cause), 255))
	}
	switch {
	case status == musterv1.Status_STATUS_COMPLETED:
		return outcome{kind: outcomeCompleted}
	case status == musterv1.Status_STATUS_STOPPED:
		return outcome{kind: outcomeStopped, code: code}
	case code != 0 && !isJobAtFault(cause):
		return outcome{kind: outcomeExcused, code: code}
	case code != 0 && !isProgramAtFault(cause):
		return outcome{kind: outcomeFailed, code: code}
	case codeOfProgram != 0:
		return outcome{kind: outcomeExited, code: codeOfProgram}
	}
	return outcome{kind: outcomeFailed}
}

// isFirstFailedTask reports whether an ended task becomes the cause of its array. That is its first
// task that has failed by its own fault. Until there is one, it is the first that the machine has
// ended.
func (j *job) isFirstFailedTask(rec *musterv1.WorldRecord) bool {
	wasDrained := rec.Condition.Status == musterv1.Status_STATUS_STOPPED && isEndedByMachine(rec)
	if wasDrained && j.follows(partsKeepTheirFault) {
		return j.rec.FirstCause == nil
	}
	if rec.Condition.Status != musterv1.Status_STATUS_FAILED {
		return false
	}
	if j.rec.FirstCause == nil {
		return true
	}
	return j.follows(partsKeepTheirFault) && isJobAtFault(rec.FirstCause) && !isJobAtFault(j.rec.FirstCause)
}

// excuseEndedPart corrects what a job has counted for an ended world, whose failure the fault of a
// GPU has just explained. before is the record of that world without the correction.
func (s *State) excuseEndedPart(before *musterv1.WorldRecord) {
	r, position := s.roleOf(before)
	if r == nil || !r.job.follows(partsKeepTheirFault) || before.Dismissed {
		return
	}
	j := r.job
	corrected := s.worldRecord(before.Generation)
	hasGivenOutcome := s.latestRecord(before.World) == corrected && r.outcomeAt(position) == j.outcomeOf(before)
	if !hasGivenOutcome {
		return
	}
	s.putOutcome(r, position, j.outcomeOf(corrected))
	if !j.isArray() || before.Condition.Status != musterv1.Status_STATUS_FAILED {
		return
	}
	if s.follows(crashesAwaitXids) {
		r.failuresChanged = true
		s.touchJob(j)
	}
	s.withdrawFailedTask(j, before.FirstCause.Machine)
	if j.rec.FailedWorld == before.World && r.tally.ownFailures() == 0 {
		s.blameReplica(j, corrected)
	}
}

// isFirstLoss reports whether the end of a world comes before the loss that j has noted, if any.
// One command can end several worlds, and the job reacts only to the world whose trouble began
// first. Before jobsRestartLikeWorlds it reacted to the world that ended first.
func (s *State) isFirstLoss(j *job, rec *musterv1.WorldRecord) bool {
	if j.loss == nil {
		return true
	}
	if !j.restartsLikeWorld() || rec.FirstCause == nil || j.loss.FirstCause == nil {
		return false
	}
	return s.troubleOf(rec).precedes(s.troubleOf(j.loss))
}

// blameReplica stores the cause of an ended world as the first cause of its job.
func (s *State) blameReplica(j *job, w *musterv1.WorldRecord) {
	cause := w.FirstCause
	if cause == nil {
		cause = s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, w.Condition.Reason)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.FirstCause, rec.FailedWorld = cause, w.World })
}

// Jobs of roles.

// settleRoles takes the next step of a job of roles. The job has no dependency left to wait for,
// and is not ending.
func (s *State) settleRoles(j *job) {
	// Completion comes before a loss, since other roles may fail because the primary ones are gone.
	if end := j.endByCompletion(); end != nil {
		s.stopJob(j, end, 0)
		return
	}
	if j.loss != nil && !j.isRestarting() {
		s.handleLoss(j, j.loss)
	}
	if j.isEnding() {
		return
	}
	if j.isRestarting() {
		if j.hasWorlds() { // The roles start again only after all their worlds have ended.
			return
		}
		s.resetRoles(j)
	}

	for _, r := range j.roles {
		s.noteRoleProgress(r)
	}
	s.followRequeue(j)
	s.spreadRestoreHold(j)
	s.settleDeferredRoles(j)
	s.startRoles(j) // It creates worlds. Ranks that await other roles start in the loop below.
	s.closeJobEpisode(j)
	if j.isEnding() { // A world could not be created.
		return
	}
	for _, r := range j.roles {
		s.startAwaitingReplicas(r)
	}
	s.releaseRoles(j)
	status, reason := j.conditionOfRoles()
	if status == musterv1.Status_STATUS_PENDING {
		s.setJobPending(j, reason)
	} else {
		s.setJobCondition(j, status, reason)
	}
}

// endByCompletion returns how a job ends whose primary roles are all complete. It returns nil until
// they are.
func (j *job) endByCompletion() *musterv1.Condition {
	primary := j.rec.Spec.Primary // If it is empty, every role is primary.
	var names []string
	completed := uint32(0)
	for _, r := range j.roles {
		if len(primary) > 0 && !slices.Contains(primary, r.spec().Name) {
			continue
		}
		if !r.isComplete() {
			return nil
		}
		names = append(names, r.spec().Name)
		completed += r.tally.completed
	}
	if completed == 0 { // A role with min_replicas 0 is complete even if all its replicas have failed.
		return failed("no replica of " + printNames(names) + " completed")
	}
	return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: clip(printNames(names) + " completed")}
}

// isComplete reports whether every replica of r has an outcome, and enough have completed. That is
// final: a restart of the job leaves a complete role alone.
func (r *role) isComplete() bool { return r.hasAllOutcomes() && !r.hasTooFew() }

// hasAllOutcomes reports whether every replica or task of r has an outcome.
func (r *role) hasAllOutcomes() bool { return r.tally.all() == r.size }

// hasTooFew reports whether more replicas of r have failed or were stopped than it can spare.
func (r *role) hasTooFew() bool { return r.size-r.tally.failedOrStopped() < r.minReplicas() }

// minReplicas returns how many replicas of r must neither fail nor be stopped.
func (r *role) minReplicas() uint32 {
	if least := r.spec().MinReplicas; least != nil {
		return *least
	}
	return r.size
}

// handleLoss stops, restarts or fails a job after the end of w has left its role with too few
// replicas.
func (s *State) handleLoss(j *job, w *musterv1.WorldRecord) {
	r, _ := s.roleOf(w)
	reason := s.reasonOfLoss(r, w)
	// A drain stops a world that has no restart policy, and the job treats that as a failure. After
	// any other stop, a restart would defy the caller that has asked for the stop.
	if w.Condition.Status == musterv1.Status_STATUS_STOPPED && !isEndedByMachine(w) {
		s.stopJob(j, stoppedCondition(reason), 0)
		return
	}
	s.blameReplica(j, w)
	if j.restartsLikeWorld() {
		s.decideAfterLoss(r, w, reason)
	} else {
		s.restartOrFailOldJob(r, w, reason)
	}
}

// isEndedByMachine reports whether a drain or the fault of a host has ended w, and no caller.
func isEndedByMachine(w *musterv1.WorldRecord) bool {
	return whoseFault(w.FirstCause) == theMachine && !w.EndAsked
}

// reasonOfLoss describes how the end of w has left r with too few replicas.
func (s *State) reasonOfLoss(r *role, w *musterv1.WorldRecord) string {
	how := "failed"
	if w.Condition.Status == musterv1.Status_STATUS_STOPPED {
		how = "was stopped"
	}
	reason := s.reworded("world ", "") + fmt.Sprintf("%s %s: %s", w.World, how, w.Condition.Reason)
	if r.minReplicas() < r.size {
		return fmt.Sprintf("role %s has fewer than %s left, since %s",
			r.spec().Name, plural(r.minReplicas(), "replica"), reason)
	}
	return reason
}

// conditionOfRoles returns the status of a job whose roles run. The job is Pending until each role
// that has started has been live. It stays Live while its worlds restart by their own policies.
//
// A role has started once it awaits no completion of another role, and so gets its worlds. Its
// ranks may still wait for hosts, or for another role to be live.
func (j *job) conditionOfRoles() (_ musterv1.Status, reason string) {
	var queued, starting, running []string
	for _, r := range j.roles {
		if !r.progress().Started || r.isComplete() {
			continue
		}
		name := r.spec().Name
		switch {
		case r.progress().WasLive:
			running = append(running, name)
		case r.queued.Len() > 0:
			queued = append(queued, name)
		default:
			starting = append(starting, name)
		}
	}
	switch {
	case len(queued) > 0:
		return musterv1.Status_STATUS_PENDING, "waits for hosts for " + printNames(queued)
	case len(starting) > 0:
		return musterv1.Status_STATUS_PENDING, "starts " + printNames(starting)
	}
	return musterv1.Status_STATUS_LIVE, "runs " + printNames(running)
}

// Arrays.

// settleArray ends an array after its last task or after too many failures. Otherwise it creates
// the worlds of the next tasks. The array is Pending until a task has hosts, and then stays Live.
func (s *State) settleArray(j *job) {
	r := j.roles[0]
	if r.hasAllOutcomes() {
		s.endJobLater(j, r.endOfArray())
		return
	}
	maxFailed := j.rec.Spec.Array.MaxFailed
	if j.follows(arraysGiveUp) && maxFailed > 0 && r.tally.ownFailures() >= maxFailed {
		s.stopJob(j, failed("gave up after "+r.endOfArray().Reason), 0)
		return
	}
	s.queueNextTasks(r)
	if j.isEnding() { // A world could not be created.
		return
	}
	hasPlacedTask := r.worlds.Len() > r.queued.Len()
	if j.rec.Condition.Status == musterv1.Status_STATUS_LIVE || hasPlacedTask {
		s.setJobCondition(j, musterv1.Status_STATUS_LIVE, "runs its tasks")
	} else {
		s.setJobPending(j, "waits for hosts for its tasks")
	}
}

// endOfArray returns how an array ends with the outcomes that its tasks have so far.
func (r *role) endOfArray() *musterv1.Condition {
	if r.tally.failedOrStopped() == 0 {
		return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: "every task completed"}
	}
	reason := fmt.Sprintf("%d of %s failed", r.tally.failed, plural(r.size, "task"))
	if r.tally.stopped > 0 {
		reason += fmt.Sprintf(", and %d stopped before the end", r.tally.stopped)
	}
	if rec := r.job.rec; rec.FirstCause != nil {
		reason += fmt.Sprintf("; the first was %s: %s", rec.FailedWorld, rec.FirstCause.Text)
	}
	return failed(reason)
}

// failed returns the condition of a job or world that ends as Failed.
func failed(reason string) *musterv1.Condition {
	return &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(reason)}
}
