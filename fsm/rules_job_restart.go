package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides whether a job of roles restarts or fails after a loss (see
// rules_job_settle.go), and carries out the restart. A job restarts by replacing its worlds. So
// each role keeps in its Past what a world keeps between attempts: restarts, steps and used time.
//
// A loss is the end of a world that leaves its role with too few replicas. So a world uses up its
// own restarts first. If a caller has stopped that world, the job stops, whatever its policies. A
// drain that ends a world counts as a failure by the fault of its host.
//
// The loss may be only the result of trouble in another world, so firstTrouble finds the trouble
// that came first (rules_failure_blame_jobs.go). That may be in a world that has failed earlier,
// but is still ending. It may also be in a world that would have recovered, if the failed role
// needs it (`after`), or if it has just lost hosts. The first row that applies gives the policy:
//
//	the role with the first trouble has job_restarts   its jobPolicy, with that limit
//	that trouble is no program's fault, and the role   the jobPolicy of that role
//	of the loss has job_restarts
//	the job would have survived that trouble, but it   the own policy and limit of the first
//	has brought down a role with job_restarts          world, or else the other role's jobPolicy
//	that world is recovering from a lost host, and     its own policy
//	the job outlives hosts
//	otherwise, even if other roles have job_restarts   none
//
// A job outlives hosts if each role that has started and is not complete has a restart policy or
// job_restarts. Callers must not have stopped more of its replicas than it can spare. With the
// policy, the first case that applies decides (restartOrFailJob):
//
//	no policy applies                          The job fails, even if a host is at fault.
//	the world with the first trouble ended at  The job fails.
//	its time limit, or by its own give_up_on
//	the world of the loss ended in that way    The job fails, unless a host is at fault.
//	otherwise                                  The rules of worlds decide
//	                                           (rules_failure_restart.go). In short, the job fails
//	                                           if the program is at fault and the role has
//	                                           reached the policy's limit.
//
// Each role has its own count. As in a world, progress and the policy's window clear it, and the
// late fault of a GPU refunds a restart. The policy's give_up_on fails the job with restarts left.
//
// Either way an episode of the job begins, in which its worlds end. Meanwhile a late report can
// still correct the cause, unless a caller has stopped the job. A failing job that is stopped still
// ends as Failed. These are the corrections:
//
//   - The fault of a host or GPU makes the restart free. It turns a failure into a restart if a
//     policy has applied, if the host's role or that of the loss has job_restarts, or if the job
//     outlives hosts.
//   - A crash that an exit has only overtaken becomes the first trouble, and decides anew, for
//     better or worse. That is a kill (such as SIGKILL or SIGSEGV) up to 5 s later, or another
//     crash of a needed role up to 0.25 s later. An end that the job has asked for is no crash. A
//     crash that the job would have survived must be of a needed role, and find a policy.
//
// A restart has these steps:
//
//  1. The job dismisses its worlds, and is Restarting until all have ended (restartJob).
//  2. Each world that ends is added to the Past of its role (addToPastOfRole).
//  3. The restart is counted, and roles that are not complete lose their outcomes (resetRoles).
//     Only the role with the first trouble is charged, and only if its program is at fault.
//  4. Those roles start as they did at first, and their worlds inherit the Past and the pause
//     (inheritPastOfRole). The episode is over then (closeJobEpisode).
//
// The new worlds continue the attempts and the used time, but have all their own restarts again.
// Completed and stopped replicas run again with their role, unless no role has job_restarts.
//
// For example, a server has 2 restarts of its own, and a client that needs it has job_restarts 9.
// Each crash of the server brings the client down. The job restarts twice, and the server pays. Its
// third crash fails the job, although the client has used none of its 9.
//
// A job keeps the rules of its creation. One from before version 4 does not outlive hosts. One from
// before version 3 has no episodes, no Past and no pauses. Each of its restarts counts for all its
// roles, even after the fault of a host (restartOrFailOldJob).
//
// See jobs_roles.txt, jobs_blame.txt, jobs_lost_host.txt and upgrade_job_restarts.txt in testdata.

// decideAfterLoss restarts or fails the job of r after the failure of w has left r with too few
// replicas. reason describes that loss, and the job has the cause of w as its first cause.
func (s *State) decideAfterLoss(r *role, w *musterv1.WorldRecord, reason string) {
	loss := trouble{r, w, r.job.rec.FirstCause}
	first, policy := s.firstTrouble(loss)
	if first.world != w { // The failure of w is only a result, so it does not count against its host.
		reason = s.describeTrouble(first)
		s.withdrawBlameFromHost(w.World, loss.cause)
	}
	s.restartOrFailJob(first, loss, policy, reason)
}

// restartOrFailJob restarts or fails a job by a policy, which may be nil, and begins an episode.
// first is the trouble that has led to the loss, and may be the loss itself.
func (s *State) restartOrFailJob(first, loss trouble, policy *musterv1.RestartPolicy, reason string) {
	j := first.role.job
	standIn := standInForTrouble(first, loss, policy, reason)
	end := s.afterLoss(first, loss, policy, reason)
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.FirstCause, rec.FailedWorld = first.cause, first.world.World })
	episode := &musterv1.JobRecord_Episode{
		Role:         uint32(first.role.index),
		PauseNs:      s.nextPause(standIn),
		Refusals:     first.world.Refusals,
		SurvivesHost: policy != nil || loss.role.restartsJob(),
	}
	if end == nil {
		s.restartJob(j, reason)
	} else {
		s.failJobAfterLoss(j, end)
	}
	// The episode is stored last, since stopJob closes any episode that the job has.
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Episode = episode })
}

// afterLoss returns the condition in which a job ends after a loss, or nil if the job restarts.
func (s *State) afterLoss(first, loss trouble, policy *musterv1.RestartPolicy, reason string) *musterv1.Condition {
	lossForbidsRestart := forbidsRestart(loss.world) && first.cause.Fault != musterv1.Cause_FAULT_HOST
	if lossForbidsRestart || policy == nil || forbidsRestart(first.world) {
		return failed(reason)
	}
	return s.afterFailure(standInForTrouble(first, loss, policy, reason))
}

// standInForTrouble returns a stand-in for the role that has the first trouble. It adds to
// asStandInWorld the facts of the present attempt, from which the rules of worlds decide on a
// restart and its pause. Its cause has reason as its text.
func standInForTrouble(first, loss trouble, policy *musterv1.RestartPolicy, reason string) *world {
	cause := proto.CloneOf(first.cause)
	cause.Text = reason
	standIn := first.role.asStandInWorld(policy, cause)
	rec := standIn.rec
	rec.Attempt = first.world.Attempt
	rec.AttemptSinceNs = afterImageWait(first.world, first.world.AttemptSinceNs)
	rec.PausedUntilNs = loss.world.PausedUntilNs
	rec.EarlierCauses = first.world.EarlierCauses
	rec.Refusals = first.world.Refusals
	rec.Spec.Shape = first.world.Spec.Shape
	rec.Spec.ProcsPerHost = first.world.Spec.ProcsPerHost
	rec.Spec.ReservedOnly = first.world.Spec.ReservedOnly
	return standIn
}

// asStandInWorld presents r to the rules of worlds, so that they decide on and count the restarts
// of its job. The result is never stored. It has the Past of r and the furthest step of its
// replicas, and restarts all ranks by a policy, which may be nil.
func (r *role) asStandInWorld(policy *musterv1.RestartPolicy, cause *musterv1.Cause) *world {
	policy = proto.CloneOf(policy)
	if policy != nil {
		policy.Ranks = musterv1.RestartPolicy_RANKS_ALL
	}
	past := r.progress().Past
	rec := &musterv1.WorldRecord{
		Spec:        &musterv1.WorldSpec{Restart: policy},
		FirstCause:  cause,
		Step:        past.GetStep(),
		EarlierStep: past.GetEarlierStep(),
		Restarts:    past.GetRestarts(),
		Counted:     past.GetCounted(),
		PauseNs:     past.GetPauseNs(),
	}
	for _, w := range r.worlds.Values() {
		rec.Step = max(rec.Step, w.rec.Step, w.rec.EarlierStep)
	}
	return &world{rec: rec}
}

// forbidsRestart reports whether a world has ended in a way that its own policy never restarts.
// That is its time limit, or a failure of its program with an exit code of give_up_on.
func forbidsRestart(w *musterv1.WorldRecord) bool {
	switch w.FirstCause.GetFault() {
	case musterv1.Cause_FAULT_UNSPECIFIED:
		return slices.Contains(w.Spec.GetRestart().GetGiveUpOn(), exitCode(w.FirstCause.GetExit()))
	case musterv1.Cause_FAULT_TIME_LIMIT:
		return true
	}
	return false
}

// failJobAfterLoss lets j end as Failed. It dismisses the worlds that are not ending by themselves.
// Their replicas get no outcome, so they can run again if blameHostForJob still restarts the job.
func (s *State) failJobAfterLoss(j *job, end *musterv1.Condition) {
	for _, w := range j.worlds() {
		if w.rec.End == nil {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Dismissed = true })
		}
	}
	s.stopJob(j, end, 0)
}

// restartOrFailOldJob is decideAfterLoss for a job from before jobsRestartLikeWorlds. It compares
// all restarts of the job, whatever their cause, with the job_restarts of r.
func (s *State) restartOrFailOldJob(r *role, w *musterv1.WorldRecord, reason string) {
	j := r.job
	allowed := r.spec().JobRestarts
	switch {
	case forbidsRestart(w):
		s.stopJob(j, failed(reason), 0)
	case j.rec.Restarts < allowed:
		s.restartJob(j, reason)
	case allowed > 0:
		s.stopJob(j, failed(fmt.Sprintf("gave up after %s: %s", plural(j.rec.Restarts, "restart"), reason)), 0)
	default:
		s.stopJob(j, failed(reason), 0)
	}
}

// The steps of a restart.

// restartJob dismisses the worlds of j, and takes back its end if one was decided. settleRoles
// starts the roles again when all those worlds have ended.
func (s *State) restartJob(j *job, reason string) {
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.End = nil
		rec.Restarts++
	})
	s.setJobCondition(j, musterv1.Status_STATUS_RESTARTING, reason)
	s.dismissWorlds(j.worlds(), fmt.Sprintf("job %s restarts: %s", j.name(), reason))
}

// addToPastOfRole adds a world that has ended to the Past of its role, if the job can restart. The
// Past has the greatest attempt and step of the ended worlds. It also has the used time and the
// time limit of the world that has run longest.
func (s *State) addToPastOfRole(r *role, w *musterv1.WorldRecord) {
	mayOutliveHost := r.job.follows(jobsOutliveHosts) && r.spec().World.Restart != nil
	mayRestart := mayOutliveHost || r.job.asksForRestarts()
	if !r.job.restartsLikeWorld() || !mayRestart {
		return
	}
	past := cmp.Or(proto.CloneOf(r.progress().Past), &musterv1.JobRecord_Past{})
	past.Attempt = max(past.Attempt, w.Attempt)
	past.Step = max(past.Step, w.Step, w.EarlierStep)
	switch {
	case w.Requeues < r.job.rec.Requeues || w.RequeueAsked:
		// The world had yet to follow a requeue of its job, which would have reset its used time.
		past.TimeLimitNs = w.Spec.TimeLimitNs
	case w.RanNs >= past.RanNs:
		past.RanNs = w.RanNs
		past.TimeLimitNs = w.Spec.TimeLimitNs
		past.Warned = w.Warned
	}
	if !proto.Equal(past, r.progress().Past) {
		s.updateJob(r.job, func(rec *musterv1.JobRecord) { rec.Roles[r.index].Past = past })
	}
}

// resetRoles lets all roles start again that are not complete. The job has no worlds left.
func (s *State) resetRoles(j *job) {
	if j.rec.Episode != nil {
		s.countJobRestart(j)
	}
	// A job that asks for no restarts has only outlived a host. That excuses its failures, but its
	// completed and stopped replicas keep their outcomes.
	clearsAll := j.asksForRestarts()
	clears := func(_ uint32, kind byte) bool {
		isKept := kind == outcomeCompleted || kind == outcomeStopped
		return clearsAll || !isKept
	}
	var restarted []int // indexes of roles
	for _, r := range j.roles {
		if !r.isComplete() {
			s.clearOutcomes(r, clears)
			restarted = append(restarted, r.index)
		}
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for _, i := range restarted {
			// Omits Started, WasLive, Address, Port: they describe the attempt that has ended.
			rec.Roles[i] = &musterv1.JobRecord_Role{Past: rec.Roles[i].Past}
		}
	})
}

// countJobRestart counts a restart whose worlds have all ended, so that its cause is final. It adds
// that cause to the latest failures of the job.
func (s *State) countJobRestart(j *job) {
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		for _, r := range j.roles {
			s.countRestartOfRole(r, rec)
		}
		renewTimeOfRoles(rec, rec.FirstCause)
		cause := proto.CloneOf(rec.FirstCause)
		if cause.Exit != nil {
			cause.Exit.LastLines = "" // The record has no room for them.
		}
		kept := rec.Failures[max(0, len(rec.Failures)-maxEarlierCauses+1):]
		rec.Failures = append(kept, &musterv1.JobRecord_Failure{World: rec.FailedWorld, Cause: cause})
	})
}

// maxCountedOfJob bounds the restarts that all roles of a job list, so that its record fits a file.
const maxCountedOfJob = 4 * maxCounted

// countRestartOfRole updates the Past of r in rec, which is the next record of its job.
func (s *State) countRestartOfRole(r *role, rec *musterv1.JobRecord) {
	past := rec.Roles[r.index].Past
	if past == nil {
		return
	}
	// A role that is not charged gets a cause that does not count. It is still recounted, since its
	// earlier restarts may have ceased to count.
	cause := &musterv1.Cause{Fault: musterv1.Cause_FAULT_PEER}
	isCharged := r.index == int(rec.Episode.Role) && isProgramAtFault(rec.FirstCause)
	if isCharged {
		cause = rec.FirstCause
		past.PauseNs = rec.Episode.PauseNs
	}
	policy := cmp.Or(r.jobPolicy(), r.spec().World.Restart)
	past.Restarts, past.Counted = s.countRestart(r.asStandInWorld(policy, cause))

	maxOfRole := maxCountedOfJob / len(r.job.roles)
	past.Counted = past.Counted[max(0, len(past.Counted)-maxOfRole):]
	past.EarlierStep = max(past.EarlierStep, past.Step)
	past.Step = 0
}

// inheritPastOfRole lets a new world continue where the worlds of its role were before the job
// restarted. A world that is created outside an episode is an added replica, and inherits only the
// number of its attempt.
func (s *State) inheritPastOfRole(r *role, w *world) {
	jobRec := r.job.rec
	past := r.progress().Past
	inheritsTime := jobRec.Episode != nil && past.GetRanNs() > 0
	if !inheritsTime {
		s.beginRunOfJob(r.job)
	}
	if past == nil || jobRec.Restarts == 0 {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Attempt = past.Attempt + 1
		if jobRec.Episode != nil {
			inheritTimeOfRole(rec, past)
			s.inheritFailuresOfJob(rec, jobRec)
		}
	})
	if jobRec.Episode != nil {
		s.openLedger(w, past.EarlierStep) // its pause and its wait for hosts belong to the restart
	}
	s.armTimeLimit(w)
	if w.rec.PausedUntilNs != 0 {
		s.beginPause(w)
	}
}

// inheritTimeOfRole gives a new world the used time and the time limit of its role. A request may
// have changed that limit, so the world drops the options of its spec that no longer fit.
func inheritTimeOfRole(rec *musterv1.WorldRecord, past *musterv1.JobRecord_Past) {
	rec.RanNs = past.RanNs
	rec.Warned = past.Warned
	rec.Spec.TimeLimitNs = past.TimeLimitNs
	if past.TimeLimitNs <= rec.Spec.Warn.GetBeforeNs() {
		rec.Spec.Warn = nil
	}
	if past.TimeLimitNs == 0 {
		rec.Spec.RequeueAtLimit = 0
	}
}

// inheritFailuresOfJob gives a new world the causes and refusals of the earlier worlds of its name,
// and the pause of the job's episode.
func (s *State) inheritFailuresOfJob(rec *musterv1.WorldRecord, jobRec *musterv1.JobRecord) {
	for _, failure := range jobRec.Failures {
		if failure.World == rec.World {
			addEarlierCause(rec, failure.Cause)
		}
	}
	if rec.World == jobRec.FailedWorld {
		rec.Refusals = jobRec.Episode.Refusals
	}
	if jobRec.Episode.PauseNs > 0 {
		rec.PausedUntilNs = s.core.ClockNs + jobRec.Episode.PauseNs
	}
}

// closeJobEpisode ends the episode of j, if it has one, and so makes its first cause final.
func (s *State) closeJobEpisode(j *job) {
	if j.rec.Episode != nil {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Episode = nil })
	}
}

// Which jobs restart, and by which policy.

// restartsLikeWorld reports whether the roles of j restart and take the blame as the ranks of a
// world do.
func (j *job) restartsLikeWorld() bool { return j.follows(jobsRestartLikeWorlds) && !j.isArray() }

// roleInWorldLikeJob returns the role of a world if restartsLikeWorld is true of its job. Otherwise
// it returns nil.
func (s *State) roleInWorldLikeJob(rec *musterv1.WorldRecord) *role {
	if r, _ := s.roleOf(rec); r != nil && r.job.restartsLikeWorld() {
		return r
	}
	return nil
}

// restartsJob reports whether the spec of r asks for a restart of the job after a loss.
func (r *role) restartsJob() bool { return r.spec().JobRestarts > 0 || r.spec().JobRestart != nil }

// asksForRestarts reports whether any role of j restarts the job.
func (j *job) asksForRestarts() bool { return slices.ContainsFunc(j.roles, (*role).restartsJob) }

// These are the pauses of a role without any restart policy. They equal the default of --backoff.
const firstJobPause, maxJobPause = second, 300 * second

// jobPolicy returns the policy by which r restarts its job, or nil if r does not restart the job.
// Its limit is job_restarts. The rest comes from job_restart, or else from the worlds' own policy.
func (r *role) jobPolicy() *musterv1.RestartPolicy {
	if !r.restartsJob() {
		return nil
	}
	spec := r.spec()
	byDefault := &musterv1.RestartPolicy{PauseNs: firstJobPause, MaxPauseNs: maxJobPause}
	policy := proto.CloneOf(cmp.Or(spec.JobRestart, spec.World.Restart, byDefault))
	policy.MaxRestarts = spec.JobRestarts
	return policy
}

// outlivesHosts reports whether j may restart after the fault of a host, even if no role asks for
// restarts of the job. Its worlds would have outlived that fault, had it been known in time.
func (j *job) outlivesHosts() bool {
	return j.follows(jobsOutliveHosts) && !slices.ContainsFunc(j.roles, (*role).preventsRestart)
}

// preventsRestart reports whether a restart of the job would defy the spec of r, or a caller that
// has stopped replicas which r needs.
func (r *role) preventsRestart() bool {
	if !r.progress().Started || r.isComplete() {
		return false
	}
	runsOnce := r.spec().World.Restart == nil && !r.restartsJob()
	tooManyWereStopped := r.size < r.minReplicas()+r.tally.stopped
	return runsOnce || tooManyWereStopped
}

// isRestarted reports whether a world runs again after a failure, by itself or with its job.
func (s *State) isRestarted(rec *musterv1.WorldRecord) bool {
	if rec.Spec.GetRestart() != nil {
		return true
	}
	r := s.roleInWorldLikeJob(rec)
	return r != nil && r.restartsJob()
}

// canSpare reports whether the job goes on if n more replicas of r fail for good.
func (r *role) canSpare(n uint32) bool { return r.size >= r.minReplicas()+r.tally.failedOrStopped()+n }
