package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "job %s is generation %d now, not %d; check it first",
				j.name(), j.rec.Generation, q.Generation)
		}
		affected, out := s.changeJob(j, q)
		if out != nil {
			return out
		}
		j = cmp.Or(s.job(q.Job), j) // it may have a successor now
		s.settle()
		answer := &musterv1.ChangeJobResponse{Generation: j.rec.Generation, Affected: affected, Number: s.core.Number}
		return &musterv1.Outcome{Body: &musterv1.Outcome_ChangeJob{ChangeJob: answer}}
	})
}

func refuseNoJob(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "job", "there is no job %s", name)
}

func (s *State) changeJob(j *job, q *musterv1.ChangeJobRequest) (affected uint32, _ *musterv1.Outcome) {
	switch c := q.Change.(type) {
	case *musterv1.ChangeJobRequest_Stop_:
		return s.stopJobOnRequest(j, c.Stop)
	case *musterv1.ChangeJobRequest_Scale_:
		return s.scaleJob(j, c.Scale)
	case *musterv1.ChangeJobRequest_Retry_:
		return s.retryTasks(j)
	case *musterv1.ChangeJobRequest_Delete_:
		return s.deleteJob(j)
	case *musterv1.ChangeJobRequest_Again_:
		if s.follows(jobsRunAgain) {
			return 0, s.runJobAgain(j)
		}
	}
	return 0, refuseField(musterv1.Reason_REASON_INVALID, "change", "the request has no change: set stop, scale, retry or delete")
}

// stopJobOnRequest affects the replicas that have no outcome. A job that has ended has none.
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
	s.stopJob(j, stopped(cmp.Or(q.GetReason(), "asked for")), timeout)
	return affected, nil
}

// refuseEnding refuses a change of a job that has ended, or is about to.
func refuseEnding(j *job, verb string) *musterv1.Outcome {
	if j.hasEnded() {
		return refuse(musterv1.Reason_REASON_WORLD_ENDED, "cannot %s job %s: it has ended (%s)", verb, j.name(),
			StatusName(j.rec.Condition.Status))
	}
	return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "cannot %s job %s: it is stopping; wait until it has ended", verb, j.name())
}

// scaleJob affects the replicas that it adds or removes. Running tasks of an array are left alone.
func (s *State) scaleJob(j *job, q *musterv1.ChangeJobRequest_Scale) (affected uint32, _ *musterv1.Outcome) {
	r, n := j.role(q.GetRole()), q.GetReplicas()
	if q.GetRole() == "" && len(j.roles) == 1 {
		r = j.roles[0]
	}
	switch {
	case j.isEnding():
		return 0, refuseEnding(j, "scale")
	case r == nil:
		return 0, refuseNoRole(j, "scale.role", q.GetRole())
	}
	spec, text := proto.CloneOf(j.rec.Spec), fmt.Sprintf("role %s has %s now", r.spec().Name, plural(n, "replica"))
	if !j.isArray() {
		spec.Roles[r.index].Replicas, affected = n, max(n, r.size)-min(n, r.size)
	} else if spec.Array.AtOnce, text = n, "runs as many tasks at once as fit now"; n > 0 {
		text = fmt.Sprintf("runs at most %s at once now", plural(n, "task"))
	}
	if out := s.checkScale(r, spec, n); out != nil || proto.Equal(spec, j.rec.Spec) {
		return 0, out
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec = spec })
	s.emitJob(j, 0, text)
	if !j.isArray() {
		s.clearOutcomes(r, func(position uint32, _ byte) bool { return position >= n })
		s.dismiss(slices.DeleteFunc(r.worlds.Values(), func(w *world) bool { return w.rec.Replica.Number < n }), text)
	}
	s.touchJob(j)
	return affected, nil
}

func refuseNoRole(j *job, field, name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, field, "job %s has no role %+.80q: name one of %s", j.name(), name,
		roleNames(j.rec.Spec))
}

// checkScale refuses the spec that a job would have with n replicas of r.
func (s *State) checkScale(r *role, spec *musterv1.JobSpec, n uint32) *musterv1.Outcome {
	const field, cannot = "scale.replicas", "cannot scale role %s of job %s to %d: "
	if refusal := ValidateJob(spec); refusal != nil {
		return refuseField(refusal.Reason, field, cannot+"%s", r.spec().Name, spec.Job, n, refusal.Message)
	}
	if spec.Array != nil {
		return nil
	}
	remaining := n
	for position := range min(n, r.size) {
		if kind := r.outcomeAt(position).kind; kind != noOutcome && kind != outcomeCompleted {
			remaining--
		}
	}
	switch {
	case n == 0:
		return refuseField(musterv1.Reason_REASON_INVALID, field, cannot+"a role has at least one replica", r.spec().Name, spec.Job, n)
	case r.isComplete():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, cannot+"it has completed", r.spec().Name, spec.Job, n)
	case r.job.isRestarting():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, cannot+"the job restarts; try again when it runs", r.spec().Name,
			spec.Job, n)
	case remaining < r.spec().GetMinReplicas():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, cannot+"only %d of those are left, and it needs %d",
			r.spec().Name, spec.Job, n, remaining, r.spec().GetMinReplicas())
	case n > r.size:
		return s.checkJobRoom(r.job.rec.Team, r.job.rec, spec)
	}
	return nil
}

// retryTasks lets the tasks of an array wait again that have not completed and do not run.
func (s *State) retryTasks(j *job) (affected uint32, _ *musterv1.Outcome) {
	r := j.roles[0]
	switch {
	case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return 0, s.refusePhase()
	case !j.isArray():
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot retry job %s: it is no array; submit it again", j.name())
	case j.rec.End != nil:
		return 0, refuseEnding(j, "retry")
	case j.hasEnded() && len(j.rec.Awaited) > 0 && s.follows(jobsRunAgain): // no task has run
		return r.size, s.runJobAgain(j)
	case j.hasEnded() && len(j.rec.Awaited) > 0:
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot retry job %s: it ended while it waited for others; submit it again",
			j.name())
	}
	if affected = r.tally.lost(); j.hasEnded() {
		affected = r.size - r.tally.completed
	}
	if affected == 0 {
		return 0, nil
	}
	if out := s.checkRetry(j); out != nil {
		return 0, out
	}
	if j.hasEnded() {
		if out := s.checkJobRoom(j.rec.Team, j.rec, j.rec.Spec); out != nil {
			return 0, out
		}
		s.jobs.removeEnded(j)
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		s.reopenTotals(rec)
		rec.Ended, rec.FirstCause, rec.FailedWorld = 0, nil, ""
		if s.entry.rights.Role == roleUser && rec.UnixUser == "" { // the owner may have been an operator at first
			rec.Unprivileged = true
		}
	})
	s.forgetFailingHosts(j)
	s.clearOutcomes(r, func(_ uint32, kind byte) bool { return kind != outcomeCompleted })
	s.emitJob(j, 0, fmt.Sprintf("runs %s again", plural(affected, "task")))
	s.touchJob(j)
	return affected, nil
}

// checkRetry refuses a job whose worlds could not run as they were submitted.
func (s *State) checkRetry(j *job) *musterv1.Outcome {
	for _, r := range j.roles {
		u, _ := s.upsertOfRole(j.rec.Team, j.rec.Spec, r.spec())
		isLost := slices.ContainsFunc(u.Spec.Exec.Secrets, func(v *musterv1.SecretVariable) bool { return !s.canDecrypt(v) })
		if isLost || u.Spec.Environment != nil && !s.hasSecret(s.environmentOf(u.Spec).GetFingerprint()) {
			return refuse(musterv1.Reason_REASON_CONTRADICTS,
				"cannot retry job %s: the cluster is open, or can no longer decrypt its variables; submit it again", j.name())
		}
		if out := cmp.Or(s.checkPrivate(u.Spec), s.checkTeamLimits(j.rec.Team, u.Spec)); out != nil {
			return out
		}
	}
	return nil
}

// deleteJob affects the worlds whose records it drops.
func (s *State) deleteJob(j *job) (affected uint32, _ *musterv1.Outcome) {
	if !j.hasEnded() {
		return 0, refuse(musterv1.Reason_REASON_CONTRADICTS, "job %s is %s: stop it first, and delete it when it has ended",
			j.name(), StatusName(j.rec.Condition.Status))
	}
	for i := len(s.ended) - 1; i >= 0; i-- {
		if rec, r := s.ended[i], s.entry.rights; rec.Replica.GetJob() == j.name() && rec.Team == j.rec.Team && r.mayChange(rec) {
			s.dropEnded(i)
			affected++
		}
	}
	s.dropJob(j, wasDeleted)
	return affected, nil
}

// runJobAgain replaces an ended job by its next generation, which has the same spec and owner. Its
// dependencies mean the jobs that have their names now, so a failed chain can be repeated in order.
func (s *State) runJobAgain(j *job) *musterv1.Outcome {
	switch {
	case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
		return s.refusePhase()
	case !j.hasEnded():
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again: it is %s; wait for its end, or cancel it",
			j.name(), StatusName(j.rec.Condition.Status))
	}
	if refusal := s.entry.rights.permitPriorities(j.rec.Spec); refusal != nil { // it was granted for one run
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	own, spec, signed := s.entry.rights, j.rec.Spec, j.asWorld()
	signed.Unprivileged = j.rec.Unprivileged || own.Role == roleUser && signed.UnixUser == ""
	s.entry.rights.Team = j.rec.Team
	defer func() { s.entry.rights = own }()
	awaited, failure, out := s.findDependencies(spec)
	if out = cmp.Or(out, s.checkRetry(j), s.checkJobNames(spec, j, true), s.checkJobRoom(j.rec.Team, nil, spec)); out != nil {
		return out
	}
	if failure != "" {
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "cannot run job %s again before its dependency: %s",
			j.name(), clipTo(failure, maxText/2))
	}
	s.holdEnvironment(signed.Spec)
	s.dropJob(j, "was replaced")
	s.createJob(spec, signed, awaited, "")
	return nil
}

// jobPart is a task or replica of a job. It exists before its first world and after its last one,
// so the latest world with its name may belong to an earlier run or an earlier job.
type jobPart struct {
	role     *role
	position uint32
}

// partWithName returns the part that holds a name. It may lie beyond the present size of its role.
func (s *State) partWithName(name string) (_ jobPart, ok bool) {
	stem, number, ok := cutNumber(name)
	r := s.jobs.byStem[stem]
	if !ok || r == nil {
		return jobPart{}, false
	}
	position, ok := r.positionOf(number)
	return jobPart{r, position}, ok
}

// visiblePart is partWithName for the jobs that a caller may read.
func (s *State) visiblePart(r Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.partWithName(name)
	return p, ok && r.seesJob(p.role.job.rec.Team, p.role.job.rec.Generation)
}

func (p jobPart) name() string {
	return ReplicaName(p.role.job.rec.Spec, p.role.spec(), p.role.numberAt(p.position))
}

func (p jobPart) kind() string {
	if p.role.job.isArray() {
		return "task"
	}
	return "replica"
}

func (p jobPart) exists() bool { return p.position < p.role.size }

func (p jobPart) hasWorld() bool {
	_, ok := p.role.worlds.Get(p.position)
	return ok
}

// awaitsTurn reports whether the job has yet to create the world of p.
func (p jobPart) awaitsTurn() bool {
	return p.exists() && !p.hasWorld() && p.role.outcomeAt(p.position).kind == noOutcome && !p.role.job.isEnding()
}

// mayRunAgain reports whether a restart of the job could still discard the outcomes of r.
func (r *role) mayRunAgain() bool {
	j := r.job
	if j.hasEnded() || r.isComplete() {
		return false
	}
	mayBlameHost := j.rec.Episode != nil
	return j.asksForRestarts() || mayBlameHost && j.outlivesHosts()
}

// conditionOfPart returns the final outcome of p, or Pending until it has one.
func (s *State) conditionOfPart(p jobPart) *musterv1.Condition {
	j, o := p.role.job, p.role.outcomeAt(p.position)
	switch rec := s.latestRecord(p.name()); {
	case !p.exists() && !p.hasWorld():
		return stopped("its role has fewer replicas now")
	case o.kind == noOutcome && j.hasEnded():
		return stopped(fmt.Sprintf("job %s has ended without it: %s", j.name(), j.rec.Condition.Reason))
	case o.kind == noOutcome:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING, Reason: "waits for its turn"}
	case p.role.mayRunAgain():
		return &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING, Reason: "has ended, and runs again if its job restarts"}
	case rec.GetReplica().GetGeneration() == j.rec.Generation && outcomeOfWorld(rec) == o:
		return rec.Condition
	case o.kind == outcomeCompleted:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: "every rank completed"}
	case o.kind == outcomeStopped:
		return stopped("it was stopped or withdrawn")
	case o.kind == outcomeExited:
		return failed(fmt.Sprintf("it exited with code %d", o.code))
	}
	return failed("its cause is no longer kept")
}

// withdrawableTask returns the task of a name, if it waits for its turn and the caller sees it.
func (s *State) withdrawableTask(r Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.visiblePart(r, name)
	return p, ok && p.role.job.isArray() && p.role.job.follows(tasksMayBeWithdrawn) && p.awaitsTurn()
}

// permitWithdrawal allows a user to withdraw only the tasks of their own arrays.
func (s *State) permitWithdrawal(r Rights, names []string) *musterv1.Refusal {
	for _, name := range names {
		if p, ok := s.withdrawableTask(r, name); ok {
			if refusal := r.permitOwn("change", p.role.job.asWorld()); refusal != nil {
				return aboutJob(refusal)
			}
		}
	}
	return nil
}

// withdrawTask stops a task before its turn. It reports whether the name is that of such a task.
func (s *State) withdrawTask(name, reason string) bool {
	p, ok := s.withdrawableTask(s.entry.rights, name)
	if ok {
		s.emitJob(p.role.job, 0, clip(fmt.Sprintf("does not run task %s: %s", name, reason)))
		s.putOutcome(p.role, p.position, outcome{kind: outcomeStopped})
		s.touchJob(p.role.job)
	}
	return ok
}

// view returns a job without its spec and its worlds.
func (j *job) view() *musterv1.JobView {
	v := &musterv1.JobView{
		Job: j.name(), Generation: j.rec.Generation, Condition: j.rec.Condition, Team: j.rec.Team, Owner: j.rec.Owner,
		Restarts: j.rec.Restarts, FirstCause: j.rec.FirstCause, FailedWorld: j.rec.FailedWorld, IsArray: j.isArray(),
		LogFileNote: j.rec.LogFileNote, Private: j.isPrivate(),
	}
	for _, r := range j.roles {
		rv := &musterv1.RoleView{
			Name: r.spec().Name, Replicas: r.size, Completed: r.tally.completed, Failed: r.tally.failed, Stopped: r.tally.stopped,
			Restarts: r.progress().Past.GetRestarts(),
		}
		r.worlds.Scan(func(position uint32, w *world) bool {
			if position < r.size && !r.queued.Contains(position) && !w.rec.AwaitsRoles {
				rv.Running++
			}
			return true
		})
		if rest := r.size - r.tally.all() - rv.Running; j.isEnding() {
			rv.Stopped += rest
		} else {
			rv.Waiting = rest
		}
		v.Roles = append(v.Roles, rv)
	}
	return v
}

// endedReplicas returns the latest ended world of each replica of a job, by role and position.
func (s *State) endedReplicas(j *job) map[*role]map[uint32]*musterv1.WorldRecord {
	if j.isArray() {
		return nil
	}
	latest := map[*role]map[uint32]*musterv1.WorldRecord{}
	for _, r := range j.roles {
		latest[r] = map[uint32]*musterv1.WorldRecord{}
	}
	for _, rec := range s.ended {
		if rec.Replica.GetGeneration() != j.rec.Generation {
			continue
		}
		if r, position := s.roleOf(rec); r != nil && position < r.size {
			latest[r][position] = rec
		}
	}
	return latest
}
