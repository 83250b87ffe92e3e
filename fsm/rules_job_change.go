package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file has the requests that change a job after it was submitted. A ChangeJobRequest has one
// of five changes:
//
//	stop     stops the worlds of a job, and ends it as Stopped unless its end is decided already.
//	         For an ended job it does nothing.
//	scale    changes the number of replicas of a role, or how many tasks of an array run at once.
//	         The job must not be ending or have ended.
//	retry    runs the tasks of an array again that have not completed and do not run. The array
//	         keeps its generation. It may have ended, but must not be stopping.
//	again    replaces an ended job by a new generation with the submitted spec, and its owner.
//	delete   drops the records of an ended job and of its worlds.
//
// A role cannot be scaled if it is complete, while its job restarts, or to 0 or below min_replicas.
// An array that has ended while it awaited dependencies is retried as by again. And again keeps the
// size of the last scale, and is refused if a dependency has ended in the wrong way. A job with one
// world also keeps the changes to that world (rules_job_update.go).
//
// For example, a role that shrinks from 4 to 2 stops the replicas 2 and 3, which is no loss. An
// array that goes from 4 to 2 tasks at once stops none.
//
// Each change makes all its checks before it writes, so a refusal leaves the job as it was. The
// rights of the caller were checked before (permitChangeJob). A change creates no world itself. The
// job does that when it is settled, which happens before the answer.
//
// A StopRequest for worlds can change an array too. If it names a task that has no world yet, it
// withdraws that task (withdrawTask).
//
// See jobs_roles.txt (stop, scale, delete), jobs_arrays.txt and jobs_teams.txt (retry),
// jobs_again.txt and jobs_parts.txt (withdrawal) in testdata.

// applyChangeJob stops, scales, retries, repeats or deletes a job.
func (s *State) applyChangeJob(q *musterv1.ChangeJobRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		j := s.job(q.GetJob())
		switch {
		case !s.follows(runsJobs):
			return refuseVersion1()
		case j == nil:
			return refuseNoJob(q.GetJob())
		case q.Generation != 0 && q.Generation != j.rec.Generation:
			return refuseOtherGeneration(j, q.Generation)
		}
		affected, out := s.changeJob(j, q)
		if out != nil {
			return out
		}
		// A job that runs again has a successor now, and the answer names its generation.
		j = cmp.Or(s.job(q.Job), j)
		s.settle()
		answer := &musterv1.ChangeJobResponse{Generation: j.rec.Generation, Affected: affected, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_ChangeJob{ChangeJob: answer}}
	})
}

func refuseOtherGeneration(j *job, generation uint64) *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_CONTRADICTS, "job %s is generation %d now, not %d; check it first",
		j.name(), j.rec.Generation, generation)
}

func refuseNoJob(name string) *musterv1.Outcome {
	out := refuseField(musterv1.Reason_REASON_NOT_FOUND, "job", "there is no job %s", name)
	return refuseWith(out, musterv1.Detail_CODE_NO_SUCH_JOB, name)
}

// changeJob makes the change of a request. It returns how many replicas, tasks or worlds that
// affects, or a refusal.
func (s *State) changeJob(j *job, q *musterv1.ChangeJobRequest) (affected uint32, _ *musterv1.Outcome) {
	switch c := q.Change.(type) {
	case *musterv1.ChangeJobRequest_Stop_:
		return s.stopJobOnRequest(j, c.Stop)
	case *musterv1.ChangeJobRequest_Scale_:
		return s.scaleJob(j, c.Scale)
	case *musterv1.ChangeJobRequest_Retry_:
		return s.retryTasks(j, q.ImageLogins)
	case *musterv1.ChangeJobRequest_Delete_:
		return s.deleteJob(j)
	case *musterv1.ChangeJobRequest_Again_:
		if s.follows(jobsRunAgain) {
			return 0, s.runJobAgain(j, q.ImageLogins)
		}
		// Older rules do not know this change, so they refuse the request as one without a change.
	}
	return 0, refuseField(musterv1.Reason_REASON_INVALID, "change",
		"the request has no change: set stop, scale, retry or delete")
}

// stopJobOnRequest stops a job. That affects the replicas without an outcome, and none if the job
// has ended.
func (s *State) stopJobOnRequest(j *job, q *musterv1.ChangeJobRequest_Stop) (affected uint32, _ *musterv1.Outcome) {
	timeout := q.GetProcTimeoutNs()
	if timeout < 0 || timeout > maxTimeout {
		return 0, refuseField(musterv1.Reason_REASON_INVALID, "stop.proc_timeout_ns", "%v: must be 0 to %v",
			nanoseconds(timeout), nanoseconds(maxTimeout))
	}
	if j.hasEnded() {
		return 0, nil
	}
	for _, r := range j.roles {
		affected += r.size - r.tally.all()
	}
	s.stopJob(j, stoppedCondition(cmp.Or(q.GetReason(), "asked for")), timeout)
	return affected, nil
}

// Scaling.

// scaleJob scales a role or an array. The request need not name the role if the job has only one.
func (s *State) scaleJob(j *job, q *musterv1.ChangeJobRequest_Scale) (affected uint32, _ *musterv1.Outcome) {
	r := j.role(q.GetRole())
	if q.GetRole() == "" && len(j.roles) == 1 {
		r = j.roles[0]
	}
	switch {
	case j.isEnding():
		return 0, refuseEnding(j, "scale")
	case r == nil:
		return 0, refuseNoRole(j, "scale.role", q.GetRole())
	case j.isArray():
		return 0, s.scaleArray(r, q.GetReplicas())
	}
	return s.scaleRole(r, q.GetReplicas())
}

// refuseEnding refuses a change of a job that has ended, or is about to end.
func refuseEnding(j *job, verb string) *musterv1.Outcome {
	if j.hasEnded() {
		return refuse(musterv1.Reason_REASON_WORLD_ENDED, "cannot %s job %s: it has ended (%s)",
			verb, j.name(), StatusName(j.rec.Condition.Status))
	}
	return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "cannot %s job %s: it is stopping; wait until it has ended",
		verb, j.name())
}

func refuseNoRole(j *job, field, name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, field, "job %s has no role %+.80q: name one of %s",
		j.name(), name, roleNames(j.rec.Spec))
}

// scaleArray sets how many tasks of an array may run at once; 0 means no limit. It stops no task,
// even if those that run exceed the new limit (rules_job_throttle.go).
func (s *State) scaleArray(r *role, atOnce uint32) *musterv1.Outcome {
	j := r.job
	spec := proto.CloneOf(j.rec.Spec)
	spec.Array.AtOnce = atOnce
	if out := s.checkScale(r, spec, atOnce); out != nil {
		return out
	}
	if proto.Equal(spec, j.rec.Spec) {
		return nil
	}
	text := "runs as many tasks at once as fit now"
	if atOnce > 0 {
		text = fmt.Sprintf("runs at most %s at once now", plural(atOnce, "task"))
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
	s.emitJob(j, 0, text)
	s.touchJob(j)
	return nil
}

// scaleRole gives r a size of n replicas, which affects those that it adds or removes. The replicas
// with the greatest numbers are removed: they lose their outcomes, and their worlds are dismissed.
func (s *State) scaleRole(r *role, n uint32) (affected uint32, _ *musterv1.Outcome) {
	j := r.job
	spec := proto.CloneOf(j.rec.Spec)
	spec.Roles[r.index].Replicas = n
	if out := s.checkScale(r, spec, n); out != nil {
		return 0, out
	}
	if proto.Equal(spec, j.rec.Spec) {
		return 0, nil
	}
	affected = max(n, r.size) - min(n, r.size)
	text := fmt.Sprintf("role %s has %s now", r.spec().Name, plural(n, "replica"))
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
	s.emitJob(j, 0, text)
	s.clearOutcomes(r, func(position uint32, _ byte) bool { return position >= n })
	removed := slices.DeleteFunc(r.worlds.Values(), func(w *world) bool { return w.rec.Replica.Number < n })
	s.dismissWorlds(removed, text)
	s.touchJob(j)
	return affected, nil
}

// checkScale checks the spec that a job would have after r was scaled to n.
func (s *State) checkScale(r *role, spec *musterv1.JobSpec, n uint32) *musterv1.Outcome {
	const (
		field       = "scale.replicas"
		cannot      = "cannot scale role %s of job %s to %d: "
		contradicts = musterv1.Reason_REASON_CONTRADICTS
	)
	name := r.spec().Name
	if refusal := ValidateJob(spec); refusal != nil {
		return refuseField(refusal.Reason, field, cannot+"%s", name, spec.Job, n, refusal.Message)
	}
	if spec.Array != nil {
		return nil
	}
	remaining := n // of the n replicas, those that have neither failed nor been stopped
	for position := range min(n, r.size) {
		if kind := r.outcomeAt(position).kind; kind != noOutcome && kind != outcomeCompleted {
			remaining--
		}
	}
	switch {
	case n == 0:
		return refuseField(musterv1.Reason_REASON_INVALID, field, cannot+"a role has at least one replica",
			name, spec.Job, n)
	case r.isComplete():
		return refuseField(contradicts, field, cannot+"it has completed", name, spec.Job, n)
	case r.job.isRestarting():
		return refuseField(contradicts, field, cannot+"the job restarts; try again when it runs", name, spec.Job, n)
	case remaining < r.spec().GetMinReplicas():
		return refuseField(contradicts, field, cannot+"only %d of those are left, and it needs %d",
			name, spec.Job, n, remaining, r.spec().GetMinReplicas())
	case n > r.size:
		return s.checkJobRoom(r.job.rec.Team, r.job.rec.Owner, r.job.rec, spec)
	}
	return nil
}

// Running tasks and jobs again.

// retryTasks lets the tasks of an array wait again that have not completed and do not run. An ended
// array becomes a living one again.
func (s *State) retryTasks(j *job, logins []*musterv1.ImageLogin) (affected uint32, _ *musterv1.Outcome) {
	r := j.roles[0]
	switch {
	case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return 0, s.refusePhase()
	case !j.isArray():
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot retry job %s: it is no array; submit it again",
			j.name())
	case j.rec.End != nil:
		return 0, refuseEnding(j, "retry")
	}
	// If the array ended while it waited for its dependencies, no task has run. A new generation
	// looks up those dependencies again.
	if j.hasEnded() && len(j.rec.Awaited) > 0 {
		if s.follows(jobsRunAgain) {
			return r.size, s.runJobAgain(j, logins)
		}
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot retry job %s: it ended while it waited for others; submit it again", j.name())
	}

	affected = r.tally.failedOrStopped()
	if j.hasEnded() { // The tasks that never got an outcome count too.
		affected = r.size - r.tally.completed
	}
	if affected == 0 {
		return 0, nil
	}
	if out := s.checkRetry(j); out != nil {
		return 0, out
	}
	spec := proto.CloneOf(j.rec.Spec)
	if j.hasEnded() {
		spec = s.jobSpecToRepeat(j)
		s.giveRolesDefaults(spec, j.rec.Team)
	}
	if out := s.renewJobLogins(spec, j, logins); out != nil {
		return 0, out
	}
	if j.hasEnded() {
		if out := s.checkJobRoom(j.rec.Team, j.rec.Owner, j.rec, j.rec.Spec); out != nil {
			return 0, out
		}
		s.jobs.removeEnded(j)
	}

	s.updateJob(j, func(rec *musterv1.JobRecord) {
		s.reopenTotals(rec)
		if j.hasEnded() {
			s.renewEndedArray(j, rec)
			s.arriveAnew(rec)
			s.noteLostMail(j.name(), rec.Outbox)
			rec.Outbox = nil
		}
		rec.Spec = spec
		rec.Ended = 0
		rec.FirstCause, rec.FailedWorld = nil, ""
		if s.entry.rights.rerunsUnprivileged(rec.UnixUser) {
			rec.Unprivileged = true
		}
	})
	s.forgetFailingHosts(j)
	s.clearOutcomes(r, func(_ uint32, kind byte) bool { return kind != outcomeCompleted })
	s.emitJob(j, 0, fmt.Sprintf("runs %s again", plural(affected, "task")))
	s.touchJob(j)
	return affected, nil
}

// rerunsUnprivileged reports whether a job becomes unprivileged if the caller runs it again. Its
// owner may have been an operator at first, and be only a user now. unixUser is that of the job.
func (r Rights) rerunsUnprivileged(unixUser string) bool { return r.Role == roleUser && unixUser == "" }

// checkRetry refuses a job whose worlds could no longer run as they were submitted.
func (s *State) checkRetry(j *job) *musterv1.Outcome {
	terms := s.termsOf(j)
	if j.hasEnded() {
		terms = s.renewedTerms(j)
	}
	for _, r := range j.roles {
		upsert, _ := s.upsertOfRole(terms, j.rec.Spec, r.spec())
		if out := checkSpecUnder(upsert.Spec, terms.Timeouts, terms.GraceNs); out != nil && s.follows(jobsKeepTerms) {
			return out
		}
		if !s.canDecryptRole(upsert.Spec) {
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"cannot retry job %s: the cluster is open, or can no longer decrypt its variables; submit it again",
				j.name())
		}
		if out := cmp.Or(s.checkPrivate(upsert.Spec), s.checkTeamLimits(j.rec.Team, j.rec.Owner, upsert.Spec)); out != nil {
			return out
		}
	}
	return nil
}

// canDecryptRole reports whether the cluster can decrypt the secret variables and the environment
// in the spec of a role's worlds.
func (s *State) canDecryptRole(spec *musterv1.WorldSpec) bool {
	for _, v := range spec.Exec.Secrets {
		if !s.canDecrypt(v) {
			return false
		}
	}
	return spec.Environment == nil || s.hasSecret(s.environmentOf(spec).GetFingerprint())
}

// runJobAgain replaces an ended job by its next generation, with its owner and the spec that was
// submitted. Its dependencies mean the jobs that have their names now, so a failed chain can be
// repeated in order.
func (s *State) runJobAgain(j *job, logins []*musterv1.ImageLogin) *musterv1.Outcome {
	switch {
	case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return s.refusePhase()
	case !j.hasEnded():
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"cannot run job %s again: it is %s; wait for its end, or cancel it",
			j.name(), StatusName(j.rec.Condition.Status))
	}
	rights := s.entry.rights
	spec, terms := s.jobSpecToRepeat(j), s.renewedTerms(j)
	s.giveRolesDefaults(spec, j.rec.Team)
	// If the job was submitted with a priority above 0, the caller needs the right to that.
	if refusal := s.permitPriority(rights, j.rec.Team, j.rec.Owner, highestPriority(spec)); refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if out := s.renewJobLogins(spec, j, logins); out != nil {
		return out
	}
	signed := j.asWorld() // has the owner for createJob
	signed.Unprivileged = j.rec.Unprivileged || rights.rerunsUnprivileged(signed.UnixUser)
	s.noteOrigin(signed)
	signed.FromNonAdmin = signed.FromNonAdmin || j.rec.FromNonAdmin

	// The job stays with its team, so the rest is checked and done for that team.
	s.entry.rights.Team = j.rec.Team
	defer func() { s.entry.rights = rights }()
	awaited, failure, out := s.findDependencies(spec)
	out = cmp.Or(out, s.checkRetry(j), s.checkJobNames(spec, j, true), s.checkJobRoom(j.rec.Team, j.rec.Owner, nil, spec))
	if out != nil {
		return out
	}
	if failure != nil {
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again before its dependency: %s",
			j.name(), clipTo(failure.Reason, maxText/2))
	}
	s.giveAccount(signed)
	s.addEnvironmentReference(signed.Spec) // This comes first, since dropJob may release the last other use.
	s.dropJob(j, "was replaced")
	s.createJob(spec, signed, terms, awaited, nil)
	return nil
}

// Deleting a job.

// deleteJob drops an ended job, with the records of its worlds that the caller may change. Those
// include the worlds of earlier jobs with the same name and team. It returns their number.
func (s *State) deleteJob(j *job) (affected uint32, _ *musterv1.Outcome) {
	if !j.hasEnded() {
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS,
			"job %s is %s: stop it first, and delete it when it has ended",
			j.name(), StatusName(j.rec.Condition.Status))
	}
	for i := len(s.ended) - 1; i >= 0; i-- {
		rec := s.ended[i]
		isOfJob := rec.Replica.GetJob() == j.name() && rec.Team == j.rec.Team
		if isOfJob && s.entry.rights.mayChange(rec) {
			s.moveEndedToHistory(i)
			affected++
		}
	}
	s.dropJob(j, wasDeleted)
	return affected, nil
}

// Withdrawing a task.

// withdrawTask gives a task the outcome "stopped" before its turn, so that it does not run. It
// reports whether the name is that of such a task.
func (s *State) withdrawTask(name, reason string) bool {
	p, ok := s.withdrawableTask(s.entry.rights, name)
	if !ok {
		return false
	}
	s.emitJob(p.role.job, 0, clip(fmt.Sprintf("does not run task %s: %s", name, reason)))
	s.putOutcome(p.role, p.position, outcome{kind: outcomeStopped})
	s.touchJob(p.role.job)
	return true
}

// withdrawableTask returns the task of a name, if it waits for its turn and the caller sees it.
func (s *State) withdrawableTask(rights Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.visiblePart(rights, name)
	if !ok {
		return p, false
	}
	j := p.role.job
	return p, j.isArray() && j.follows(tasksMayBeWithdrawn) && p.awaitsTurn()
}

// permitWithdrawal allows a user to withdraw only the tasks of their own arrays.
func (s *State) permitWithdrawal(rights Rights, names []string) *musterv1.Refusal {
	for _, name := range names {
		p, ok := s.withdrawableTask(rights, name)
		if !ok {
			continue
		}
		if refusal := rights.permitOwn("change", p.role.job.asWorld()); refusal != nil {
			return rewordForJob(refusal)
		}
	}
	return nil
}
