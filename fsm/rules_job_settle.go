package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Jobs are settled after their worlds, see world_settle.go. A job then starts or stops worlds, gets
// its new status, or ends.

// touchJob notes that j has changed and must be settled.
func (s *State) touchJob(j *job) {
	if !j.touched {
		j.touched = true
		s.entry.jobs = append(s.entry.jobs, j)
	}
}

// touchJobOf notes the change of a world that was just settled.
func (s *State) touchJobOf(w *world) {
	if r, position := s.roleOf(w.rec); r != nil && s.byGeneration[w.rec.Generation] == w {
		r.link(position, w)
		s.touchJob(r.job)
	}
}

// link adds a living world to the indexes of its role, or updates them.
func (r *role) link(position uint32, w *world) {
	r.worlds.Set(position, w)
	if r.regrouping.Delete(w.rec.Generation); w.rec.Regrouping != 0 {
		r.regrouping.Insert(w.rec.Generation)
	}
	if w.places.Len() == 0 && len(w.vacant) > 0 {
		r.queued.Insert(position)
	} else {
		r.queued.Delete(position)
	}
}

// clearTouchedJobs empties the list after a rule has broken.
func (s *State) clearTouchedJobs() {
	for _, j := range s.entry.jobs {
		j.touched, j.loss = false, nil
	}
	s.entry.jobs = nil
}

// settleJobs settles the jobs that have changed. They act for their teams, and not for the caller.
func (s *State) settleJobs() {
	rights, caller := s.entry.rights, s.entry.caller
	for len(s.entry.jobs) > 0 {
		j := s.entry.jobs[0]
		s.entry.rights, s.entry.caller = Rights{Team: j.rec.Team, Shares: s.hasTeams() && j.rec.Team != ""}, ""
		s.settleJob(j)
		s.suspectsChanged(j)
		s.regroup(j)
		s.resolveParts(j)
		j.touched, j.loss, s.entry.jobs = false, nil, s.entry.jobs[1:]
	}
	s.entry.rights, s.entry.caller, s.entry.jobs = rights, caller, nil
}

func (s *State) settleJob(j *job) {
	switch {
	case j.hasEnded():
		return
	case j.isEnding():
	case len(j.rec.Awaited) > 0:
		s.setJobCondition(j, musterv1.Status_STATUS_PENDING, whyDependent(j))
	case j.isArray():
		s.settleArray(j)
	default:
		s.settleRoles(j)
	}
	if j.isEnding() && !j.hasWorlds() {
		s.endJob(j)
	}
}

// endReplica stores the outcome of a world that has just ended, if it belongs to a job.
func (s *State) endReplica(rec *musterv1.WorldRecord) {
	r, position := s.roleOf(rec)
	if r == nil {
		return
	}
	j := r.job
	s.noteAddress(r, position, rec)
	s.keepPast(r, rec)
	r.worlds.Delete(position)
	r.queued.Delete(position)
	s.touchJob(j)
	if rec.Dismissed {
		r.next = min(r.next, position)
		return
	}
	s.putOutcome(r, position, outcomeOfWorld(rec))
	switch {
	case j.isEnding():
	case j.isArray() && rec.Condition.Status == musterv1.Status_STATUS_FAILED && j.rec.FirstCause == nil:
		s.blameReplica(j, rec)
	case !j.isArray() && j.loss == nil && r.hasTooFew():
		j.loss = rec
	case j.sharesRules() && r.hasTooFew() && rec.FirstCause != nil && j.loss.FirstCause != nil &&
		s.troubleOf(rec).precedes(s.troubleOf(j.loss)):
		j.loss = rec
	}
}

// blameReplica stores the cause of an ended world as that of its job.
func (s *State) blameReplica(j *job, w *musterv1.WorldRecord) {
	cause := w.FirstCause
	if cause == nil {
		cause = s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, w.Condition.Reason)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.FirstCause, rec.FailedWorld = cause, w.World })
}

// settleRoles settles a job that is no array, and neither waits for others nor ends.
func (s *State) settleRoles(j *job) {
	if end := j.completion(); end != nil { // first: the others may fail because the primary ones have gone
		s.stopJob(j, end, 0)
		return
	}
	if j.loss != nil && !j.isRestarting() {
		s.handleLoss(j, j.loss)
	}
	if j.isEnding() || j.isRestarting() && j.hasWorlds() {
		return
	}
	if j.isRestarting() {
		s.resetRoles(j)
	}
	for _, r := range j.roles {
		s.noteProgress(r)
	}
	s.followRequeue(j)
	s.startRoles(j)
	if s.closeEpisode(j); j.isEnding() {
		return
	}
	for _, r := range j.roles {
		s.releaseReplicas(r)
	}
	status, reason := j.condition()
	s.setJobCondition(j, status, reason)
}

// completion returns how a job ends whose primary roles have completed; nil until they have.
func (j *job) completion() *musterv1.Condition {
	var names []string
	completed := uint32(0)
	for _, r := range j.roles {
		if primary := j.rec.Spec.Primary; len(primary) > 0 && !slices.Contains(primary, r.spec().Name) {
			continue
		}
		if !r.isComplete() {
			return nil
		}
		names, completed = append(names, r.spec().Name), completed+r.tally.completed
	}
	if completed == 0 { // they need no replica
		return failed("no replica of " + printNames(names) + " completed")
	}
	return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: clip(printNames(names) + " completed")}
}

func failed(reason string) *musterv1.Condition {
	return &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(reason)}
}

// handleLoss ends or restarts a job after a world whose role needed it has ended.
func (s *State) handleLoss(j *job, w *musterv1.WorldRecord) {
	r, _ := s.roleOf(w)
	how := "failed"
	if w.Condition.Status == musterv1.Status_STATUS_STOPPED {
		how = "was stopped"
	}
	reason := fmt.Sprintf("world %s %s: %s", w.World, how, w.Condition.Reason)
	if r.least() < r.size {
		reason = fmt.Sprintf("role %s has fewer than %s left, since %s", r.spec().Name, plural(r.least(), "replica"), reason)
	}
	isDrained := w.FirstCause.GetFault() == musterv1.Cause_FAULT_HOST && !w.EndAsked
	if w.Condition.Status == musterv1.Status_STATUS_STOPPED && !isDrained { // a restart would defy the caller
		s.stopJob(j, stopped(reason), 0)
		return
	}
	s.blameReplica(j, w)
	switch most := r.spec().JobRestarts; {
	case j.sharesRules():
		s.judgeLoss(r, w, reason)
	case forbidsRestart(w):
		s.stopJob(j, failed(reason), 0)
	case j.rec.Restarts < most:
		s.restartJob(j, reason)
	case most > 0:
		s.stopJob(j, failed(fmt.Sprintf("gave up after %s: %s", plural(j.rec.Restarts, "restart"), reason)), 0)
	default:
		s.stopJob(j, failed(reason), 0)
	}
}

// forbidsRestart reports whether a world has ended in a way that its own policy never restarts.
func forbidsRestart(w *musterv1.WorldRecord) bool {
	c := w.FirstCause
	givesUp := c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && slices.Contains(w.Spec.GetRestart().GetGiveUpOn(), exitCode(c.GetExit()))
	return givesUp || c.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT
}

// resetRoles lets all roles that have not completed start again. The job has no worlds.
func (s *State) resetRoles(j *job) {
	if j.rec.Episode != nil {
		s.countJobRestart(j)
	}
	// A job that asks for no restarts has only outlived a host, which excuses nothing but failures.
	clearsAll := j.asksForRestarts()
	clears := func(_ uint32, kind byte) bool {
		return clearsAll || kind != outcomeCompleted && kind != outcomeStopped
	}
	var again []int
	for _, r := range j.roles {
		if !r.isComplete() {
			s.clearOutcomes(r, clears)
			again = append(again, r.index)
		}
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for _, i := range again {
			rec.Roles[i] = &musterv1.JobRecord_Role{Past: rec.Roles[i].Past}
		}
	})
}

// condition returns the status of a job whose roles run. It stays Live while worlds heal.
func (j *job) condition() (_ musterv1.Status, reason string) {
	var queued, starting, running []string
	for _, r := range j.roles {
		switch name := r.spec().Name; {
		case !r.progress().Started || r.isComplete():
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

// maxQueuedTasks is how many tasks of an array wait for hosts as worlds. The scheduler places that
// many in one pass.
const maxQueuedTasks = 64

// settleArray creates the worlds of the next tasks, or ends the array after its last one.
func (s *State) settleArray(j *job) {
	r := j.roles[0]
	if r.isOver() {
		s.endJobLater(j, r.endOfArray())
		return
	}
	if most := j.rec.Spec.Array.MaxFailed; j.follows(arraysGiveUp) && most > 0 && r.tally.failed >= most {
		s.stopJob(j, failed("gave up after "+r.endOfArray().Reason), 0)
		return
	}
	for s.mayQueueTask(r) {
		position, ok := r.nextWaiting()
		if !ok || !s.createReplica(r, position, 0) {
			break
		}
	}
	switch {
	case j.isEnding():
	case j.rec.Condition.Status == musterv1.Status_STATUS_LIVE || r.worlds.Len() > r.queued.Len():
		s.setJobCondition(j, musterv1.Status_STATUS_LIVE, "runs its tasks")
	default:
		s.setJobCondition(j, musterv1.Status_STATUS_PENDING, "waits for hosts for its tasks")
	}
}

// mayQueueTask reports whether an array may have another world. Beyond the one that it has claimed,
// it leaves half of the table to others.
func (s *State) mayQueueTask(r *role) bool {
	atOnce := int(r.job.rec.Spec.Array.AtOnce)
	if r.queued.Len() >= maxQueuedTasks || atOnce != 0 && r.worlds.Len() >= atOnce {
		return false
	}
	return r.worlds.Len() == 0 || len(s.worlds)+s.jobs.claimed.worlds < maxWorlds/2 && s.checkMemberShare(hostedRanks(r.spec().World)) == nil
}

// endOfArray returns how an array ends whose tasks all have an outcome.
func (r *role) endOfArray() *musterv1.Condition {
	if r.tally.lost() == 0 {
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

// outcomeOfWorld returns the outcome of an ended world.
func outcomeOfWorld(rec *musterv1.WorldRecord) outcome {
	switch exit := rec.FirstCause.GetExit(); {
	case rec.Condition.Status == musterv1.Status_STATUS_COMPLETED:
		return outcome{kind: outcomeCompleted}
	case rec.Condition.Status == musterv1.Status_STATUS_STOPPED:
		return outcome{kind: outcomeStopped}
	case exitCode(exit) != 0:
		return outcome{outcomeExited, byte(min(exitCode(exit), 255))}
	}
	return outcome{kind: outcomeFailed}
}

// nextWaiting returns the first position that has neither an outcome nor a world.
func (r *role) nextWaiting() (position uint32, ok bool) {
	for r.next < r.size {
		first, outcomes := r.partAt(r.next)
		for end := min(first+partOutcomes, r.size); r.next < end; r.next++ {
			if i := int(r.next-first) * outcomeBytes; i < len(outcomes) && outcomes[i] != noOutcome {
				continue
			}
			if _, lives := r.worlds.Get(r.next); !lives {
				return r.next, true
			}
		}
	}
	return 0, false
}

// least returns how many replicas of a role must not be lost.
func (r *role) least() uint32 {
	if least := r.spec().MinReplicas; least != nil {
		return *least
	}
	return r.size
}

// hasTooFew reports whether a role has lost more replicas than it may.
func (r *role) hasTooFew() bool { return r.size-r.tally.lost() < r.least() }

// isOver reports whether every replica or task has an outcome.
func (r *role) isOver() bool { return r.tally.all() == r.size }

// isComplete reports whether all remaining replicas have completed. That is final.
func (r *role) isComplete() bool { return r.isOver() && !r.hasTooFew() }
