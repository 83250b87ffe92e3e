package fsm

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file ends jobs, and reports each end to the jobs that wait for it. A job ends in four steps:
//
//  1. A rule or a request decides how the job will end (endJobLater). The first decision counts.
//     The job starts no more worlds, and is Stopping while it has any.
//  2. Its worlds are stopped (stopJob).
//  3. After the last world has ended, the job gets the status that was decided (endJob).
//  4. Its record is kept like that of a world: for the retention, and among as many as the setting
//     ended-worlds allows. Then only a summary remains in the history (dropOldJobs).
//
// Only a failure after a loss can be taken back, by a corrected cause while the worlds end
// (rules_job_restart.go). A caller's stop rules that out, and the job still ends as Failed.
//
// A job can have dependencies (JobSpec.after), and creates no world until all are satisfied. Each
// names a job, a world, or a part of a job: a task or a replica. The name is bound to a generation
// when the job is submitted (findDependencies): the one in the request, or else the latest. When a
// dependency ends (reportEndToDependents):
//
//	any_end or on_start is set                     The job stops waiting for it.
//	it has completed, and only_failure is not set  The same.
//	it has not completed, and only_failure is set  The same.
//	otherwise                                      The job fails.
//
// The third row includes a stop, but not a job that has itself waited in vain for a failure. For
// example, job 2 awaits the failure of job 1, and job 3 that of job 2. If job 1 completes, both
// others fail without running, and their conditions have CODE_NOT_NEEDED.
//
// The job learns of each end in the entry in which that end happens. So it does not matter when the
// record of the dependency is dropped. A part counts as ended only when no restart of its job can
// discard its outcome (conditionOfPart).
//
// See jobs_roles.txt, jobs_arrays.txt, jobs_parts.txt and jobs_after_failure.txt in testdata.

// stopJob decides the end of j as endJobLater does, and stops its worlds. timeout is as in a
// StopRequest.
func (s *State) stopJob(j *job, end *musterv1.Condition, timeout int64) {
	s.endJobLater(j, end)
	end = j.rec.End // An earlier decision may stand.
	what := "was stopped"
	switch end.Status {
	case musterv1.Status_STATUS_COMPLETED:
		what = "is complete"
	case musterv1.Status_STATUS_FAILED:
		what = "has failed"
	}
	s.stopReplicas(j.worlds(), timeout, fmt.Sprintf("job %s %s: %s", j.name(), what, end.Reason))
}

// endJobLater decides how j ends when it has no world left, unless that is decided already. In both
// cases it closes the episode of j, so that no late report can restart the job.
func (s *State) endJobLater(j *job, end *musterv1.Condition) {
	s.closeJobEpisode(j)
	if j.isEnding() {
		return
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.End = end })
	if j.hasWorlds() {
		s.setJobCondition(j, musterv1.Status_STATUS_STOPPING, end.Reason)
	}
	s.touchJob(j)
}

// endAllJobs lets all jobs end with the system. The stop of the system stops their worlds.
func (s *State) endAllJobs(end *musterv1.Condition) {
	for _, j := range s.jobs.byName.Values() {
		s.endJobLater(j, end)
	}
}

// dismissWorlds stops worlds of a job so that their replicas get no outcome.
func (s *State) dismissWorlds(worlds []*world, reason string) {
	for _, w := range worlds {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Dismissed = true })
	}
	s.stopReplicas(worlds, 0, reason)
}

// stopReplicas stops worlds of a job in one new operation. A world that is in a stop or an episode
// already stays in that operation, and ends with it. timeout is as in a StopRequest.
func (s *State) stopReplicas(worlds []*world, timeout int64, reason string) {
	var running []*world
	for _, w := range worlds {
		if w.rec.Stop == 0 {
			running = append(running, w)
			continue
		}
		s.endInsteadOfRestart(w, stoppedCondition(reason))
		op := s.stops[w.rec.Stop]
		if timeout != 0 && s.mayShortenStop(op) {
			s.shortenWorldStop(op, w, timeout, false)
		}
	}
	if len(running) > 0 {
		s.beginStop(endAll(running, stoppedCondition(reason)), false, timeout, reason)
	}
}

// endJob ends a job whose end is decided, and that has no world left.
func (s *State) endJob(j *job) {
	s.setJobCondition(j, j.rec.End.Status, j.rec.End.Reason)
	s.removeDependent(j)
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.Condition.Detail = rec.End.Detail
		rec.End = nil
		rec.Episode = nil
		rec.AwaitedNamesake = 0
		rec.Deferral = nil
		rec.Ended = s.core.Number
	})
	s.jobs.addEnded(j)
	s.resolveDependents("job", j.rec.Generation, j.rec.Condition)
}

// The records of ended jobs.

// maxEndedBlocks bounds the outcomes of all ended jobs, to those of about 16 million tasks.
const maxEndedBlocks = 1 << 15

// dropOldJobs drops the ended jobs that are too old, too many, or have too many outcomes. It runs
// before the commands of an entry.
func (s *State) dropOldJobs() {
	t := &s.jobs
	settings := s.core.Settings
	for len(t.ended) > 0 && t.ended[0].rec.Condition.SinceNs+settings.GetRetentionNs() < s.core.ClockNs {
		s.dropJob(t.ended[0], "was forgotten")
	}
	for len(t.ended) > int(settings.GetEndedWorlds()) {
		s.dropJob(s.firstJobToForget(func(*job) int { return 1 }), "was forgotten")
	}
	for t.endedBlocks > maxEndedBlocks {
		s.dropJob(s.firstJobToForget((*job).countOutcomeBlocks), "was forgotten")
	}
}

// view describes a job without its spec and its worlds. It belongs to the rules, since the summary
// that the history stores has its counts.
func (j *job) view() *musterv1.JobView {
	v := &musterv1.JobView{
		Job:         j.name(),
		Generation:  j.rec.Generation,
		Condition:   j.rec.Condition,
		Team:        j.rec.Team,
		Owner:       j.rec.Owner,
		Restarts:    j.rec.Restarts,
		FirstCause:  j.rec.FirstCause,
		FailedWorld: j.rec.FailedWorld,
		IsArray:     j.isArray(),
		LogFileNote: j.rec.LogFileNote,
		Private:     j.isPrivate(),
		Deferral:    j.rec.Deferral,
	}
	for _, r := range j.roles {
		v.Roles = append(v.Roles, r.countReplicas())
	}
	return v
}

// countReplicas counts the replicas or tasks of r by their state. A replica that has no outcome and
// does not run counts as waiting. If the job is ending, it counts as stopped instead.
func (r *role) countReplicas() *musterv1.RoleView {
	v := &musterv1.RoleView{
		Name:      r.spec().Name,
		Replicas:  r.size,
		Completed: r.tally.completed,
		Failed:    r.tally.failed,
		Stopped:   r.tally.stopped,
		Restarts:  r.progress().Past.GetRestarts(),
	}
	r.worlds.Scan(func(position uint32, w *world) bool {
		// A role that has shrunk may still have worlds beyond its size.
		if position < r.size && !r.queued.Contains(position) && !w.rec.AwaitsRoles {
			v.Running++
		}
		return true
	})
	notRunning := r.size - r.tally.all() - v.Running
	if r.job.isEnding() {
		v.Stopped += notRunning
	} else {
		v.Waiting = notRunning
	}
	return v
}

// Dependencies.

// findDependencies returns the dependencies of a new job that are not satisfied yet. failure is the
// end of a job that can never start, and nil otherwise. An unknown name is refused.
func (s *State) findDependencies(
	spec *musterv1.JobSpec,
) (awaited []*musterv1.JobRecord_Awaited, failure *musterv1.Condition, _ *musterv1.Outcome) {
	for i, d := range spec.After {
		kind, a, condition := s.findDependency(d.Name, d.Generation)
		if condition == nil {
			return nil, nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, fmt.Sprintf("spec.after[%d]", i),
				"job %s cannot wait for %s: there is no such %s, or it was deleted; check the name",
				spec.Job, d.Name, s.reworded("job or world", "job"))
		}
		if isFinal(condition.Status) {
			if s.satisfiesDependency(d, condition) {
				continue
			}
			dependent := &musterv1.WorldRecord{Spec: &musterv1.WorldSpec{Environment: spec.Environment}}
			dependent.Owner, dependent.UnixUser = s.entry.rights.owner(), s.entry.rights.UnixUser
			reason := s.reasonForDependent(dependent, a.Generation, condition)
			failure = cmp.Or(failure, s.failedByDependency(kind, d, condition.Status, reason))
		} else if s.isMetByStart(d) && s.hasDependencyStarted(d.Name, a) {
			continue
		}
		a.Index = uint32(i)
		awaited = append(awaited, a)
	}
	return awaited, failure, nil
}

// findDependency returns what a name means for the caller, with its present condition. It tries a
// job, a part of a job, a world and a record of the history, in this order. kind is the word for it
// in texts. The condition is nil if the caller sees nothing of that name. wanted is as
// Dependency.generation.
func (s *State) findDependency(
	name string, wanted uint64,
) (kind string, _ *musterv1.JobRecord_Awaited, _ *musterv1.Condition) {
	if j := s.visibleJob(s.entry.rights, name, wanted); j != nil {
		return "job", &musterv1.JobRecord_Awaited{Generation: j.rec.Generation}, withGuessedDetail(j.rec.Condition)
	}
	p, isPart := s.visiblePart(s.entry.rights, name)
	isWantedPart := isPart && (wanted == 0 || wanted == p.role.job.rec.Generation)
	if isWantedPart && s.follows(jobsAwaitParts) {
		generation := p.role.job.rec.Generation
		// A replica beyond the size of its role is known only if it has had a world in this job.
		if !p.exists() && s.latestRecord(name).GetReplica().GetGeneration() != generation {
			return "", nil, nil
		}
		return p.kind(), &musterv1.JobRecord_Awaited{Generation: generation, IsPart: true}, s.conditionOfPart(p)
	}
	if rec := s.findWorldByName(name, wanted); rec.GetSpec() != nil && s.sees(s.entry.rights, rec) {
		return s.jobText("world"), &musterv1.JobRecord_Awaited{Generation: rec.Generation}, rec.Condition
	}
	if past := s.findPast(s.entry.rights, name, wanted); past != nil {
		end := past.condition()
		if past.kind != musterv1.JobSummary_KIND_WORLD {
			end = withGuessedDetail(end)
		}
		return "job", &musterv1.JobRecord_Awaited{Generation: past.generation}, end
	}
	return "", nil, nil
}

// findWorldByName returns the record of a living or ended world with a name and a generation; nil
// if there is none. Generation 0 means the latest.
func (s *State) findWorldByName(name string, generation uint64) *musterv1.WorldRecord {
	latest := s.latestRecord(name)
	if latest == nil || generation == 0 || generation == latest.Generation {
		return latest
	}
	if i := s.endedIndex(generation); i >= 0 && s.ended[i].World == name {
		return s.ended[i]
	}
	return nil
}

// visiblePart is partWithName for the jobs that a caller may read.
func (s *State) visiblePart(rights Rights, name string) (_ jobPart, ok bool) {
	p, ok := s.partWithName(name)
	return p, ok && rights.seesJob(p.role.job.rec.Team, p.role.job.rec.Generation)
}

// isFinal reports whether a status is that of an ended job or world.
func isFinal(status musterv1.Status) bool {
	switch status {
	case musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED:
		return true
	}
	return false
}

// satisfiesDependency reports whether a dependency has ended in the way that d requires.
func (s *State) satisfiesDependency(d *musterv1.Dependency, end *musterv1.Condition) bool {
	hasCompleted := end.Status == musterv1.Status_STATUS_COMPLETED
	if d.OnlyFailure {
		// A job that its own dependency has kept from running has no failure to react to. So a chain
		// of such jobs ends with the first one that completes.
		return !hasCompleted && !s.wasNotNeeded(end)
	}
	return d.AnyEnd || hasCompleted || s.isMetByStart(d)
}

// wasNotNeeded reports whether an end is that of a job that has waited in vain for a failure.
func (s *State) wasNotNeeded(end *musterv1.Condition) bool {
	if !s.follows(factsHaveCodes) {
		return saysNotNeeded(end)
	}
	return end.Detail.GetCode() == musterv1.Detail_CODE_NOT_NEEDED
}

// failedByDependency returns the end of a job that fails because another end does not satisfy d.
func (s *State) failedByDependency(kind string, d *musterv1.Dependency, end musterv1.Status, reason string) *musterv1.Condition {
	if !d.OnlyFailure {
		return failed(fmt.Sprintf("it waited for %s %s, which has ended %s: %s", kind, d.Name, StatusName(end), reason))
	}
	how := "did not have to run"
	if end == musterv1.Status_STATUS_COMPLETED {
		how = "has completed"
	}
	failure := failed(fmt.Sprintf("it waited for a failure of %s %s, which %s", kind, d.Name, how))
	failure.Detail = s.detail(musterv1.Detail_CODE_NOT_NEEDED)
	return failure
}

// whyJobWaits returns the reason of a job that is Pending because of its dependencies.
func (s *State) whyJobWaits(j *job) string {
	var ends, starts []string
	for _, a := range j.rec.Awaited {
		if d := j.rec.Spec.After[a.Index]; s.isMetByStart(d) {
			starts = append(starts, d.Name)
		} else {
			ends = append(ends, d.Name)
		}
	}
	switch {
	case len(starts) == 0:
		return "waits for the end of " + printNames(ends)
	case len(ends) == 0:
		return "waits for the start of " + printNames(starts)
	}
	return "waits for the end of " + printNames(ends) + ", and for the start of " + printNames(starts)
}

// resolveDependents reports the end of a whole job or world to the jobs that wait for it.
func (s *State) resolveDependents(kind string, generation uint64, end *musterv1.Condition) {
	s.reportEndToDependents(kind, generation, "", end)
	s.wakeNamesakes(generation)
}

// reportEndToDependents reports an end to the jobs that wait for it. Each of them stops waiting for
// it, or fails. partName is empty for the end of a whole job or world.
func (s *State) reportEndToDependents(kind string, generation uint64, partName string, end *musterv1.Condition) {
	waiting := s.jobs.dependents[generation][partName]
	s.setDependents(generation, partName, nil)
	for _, j := range waiting {
		i, d := j.dependencyOn(generation, partName)
		if !s.satisfiesDependency(d, end) {
			s.endJobLater(j, s.failedByDependency(kind, d, end.Status, s.reasonForDependent(j.asWorld(), generation, end)))
			continue
		}
		s.satisfyDependency(j, i)
	}
}

// dependencyOn returns the dependency by which j waits for a job, a world or a part, and its index
// in JobRecord.awaited.
func (j *job) dependencyOn(generation uint64, partName string) (int, *musterv1.Dependency) {
	i := slices.IndexFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool {
		return a.Generation == generation && j.awaitedPart(a) == partName
	})
	return i, j.rec.Spec.After[j.rec.Awaited[i].Index]
}

// satisfyDependency ends the i-th wait of j. The caller updates the index of dependents.
func (s *State) satisfyDependency(j *job, i int) {
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Awaited = slices.Delete(rec.Awaited, i, i+1) })
	s.touchJob(j)
}

// resolveParts calls resolvePart for the awaited parts of a job that was just settled. It skips a
// living array, which may have very many. putOutcome resolves each of those tasks instead.
func (s *State) resolveParts(j *job) {
	awaited := s.jobs.dependents[j.rec.Generation]
	isLivingArray := j.isArray() && !j.hasEnded()
	if awaited == nil || isLivingArray {
		return
	}
	for name := range sorted(awaited) {
		if p, ok := s.partWithName(name); ok {
			s.resolvePart(p)
		}
	}
}

// resolvePart reports the outcome of p to the jobs that wait for it, if that outcome is final.
func (s *State) resolvePart(p jobPart) {
	if end := s.conditionOfPart(p); isFinal(end.Status) {
		s.reportEndToDependents(p.kind(), p.role.job.rec.Generation, p.name(), end)
	}
}

// conditionOfPart returns the final outcome of p, or Pending until it has one. The reason is that
// of its world while the state has that record. After that the stored outcome supplies the reason.
func (s *State) conditionOfPart(p jobPart) *musterv1.Condition {
	j := p.role.job
	o := p.role.outcomeAt(p.position)
	rec := s.latestRecord(p.name())
	switch {
	case !p.exists() && !p.hasWorld():
		return stoppedCondition("its role has fewer replicas now")
	case o.kind == noOutcome && j.hasEnded() && s.wasNotNeeded(withGuessedDetail(j.rec.Condition)):
		end := stoppedCondition(j.rec.Condition.Reason)
		end.Detail = s.detail(musterv1.Detail_CODE_NOT_NEEDED)
		return end
	case o.kind == noOutcome && j.hasEnded():
		return stoppedCondition(fmt.Sprintf("job %s has ended without it: %s", j.name(), j.rec.Condition.Reason))
	case o.kind == noOutcome:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_PENDING, Reason: "waits for its turn"}
	case p.role.mayRunAgain():
		return &musterv1.Condition{
			Status: musterv1.Status_STATUS_PENDING,
			Reason: "has ended, and runs again if its job restarts",
		}
	case rec.GetReplica().GetGeneration() == j.rec.Generation && j.outcomeOf(rec) == o:
		return rec.Condition
	case o.kind == outcomeCompleted:
		return &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: "every rank completed"}
	case o.kind == outcomeStopped:
		return stoppedCondition("it was stopped or withdrawn")
	case o.kind == outcomeExited:
		return failed(fmt.Sprintf("it exited with code %d", o.code))
	case o.kind == outcomeExcused:
		return failed("its program was not at fault; the cause is no longer kept")
	case o.code == ExitTimeLimit:
		return failed("it reached its time limit")
	}
	return failed("its cause is no longer kept")
}

// mayRunAgain reports whether a restart of the job could still discard the outcomes of r.
func (r *role) mayRunAgain() bool {
	j := r.job
	if j.hasEnded() || r.isComplete() {
		return false
	}
	if j.asksForRestarts() {
		return true
	}
	mayBlameHost := j.rec.Episode != nil
	return mayBlameHost && j.outlivesHosts()
}

// awaitsLostPart reports whether j waits for a part whose end will never be reported. The rules
// never leave a job like that, so only the check of a state uses this.
func (s *State) awaitsLostPart(j *job, a *musterv1.JobRecord_Awaited) bool {
	if !a.IsPart {
		return false
	}
	p, ok := s.partWithName(j.awaitedPart(a))
	return !ok || p.role.job.rec.Generation != a.Generation || isFinal(s.conditionOfPart(p).Status)
}
