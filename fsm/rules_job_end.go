package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A job ends after its last world. Its record is then kept like that of a world: for the retention,
// and among as many as the setting ended-worlds allows.

// maxEndedParts bounds the outcomes of all ended jobs, to those of about 16 million tasks.
const maxEndedParts = 1 << 15

// endJobLater lets j end when it has no world left, and start no others. The first end counts.
func (s *State) endJobLater(j *job, end *musterv1.Condition) {
	if s.closeEpisode(j); j.isEnding() {
		return
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.End = end })
	if j.hasWorlds() {
		s.setJobCondition(j, musterv1.Status_STATUS_STOPPING, end.Reason)
	}
	s.touchJob(j)
}

// stopJob is endJobLater, and stops the worlds of j.
func (s *State) stopJob(j *job, end *musterv1.Condition, timeout int64) {
	s.endJobLater(j, end)
	what := "was stopped"
	switch j.rec.End.Status {
	case musterv1.Status_STATUS_COMPLETED:
		what = "is complete"
	case musterv1.Status_STATUS_FAILED:
		what = "has failed"
	}
	s.stopReplicas(j.worlds(), timeout, fmt.Sprintf("job %s %s: %s", j.name(), what, j.rec.End.Reason))
}

// endAllJobs lets all jobs end with the system, which stops their worlds.
func (s *State) endAllJobs(end *musterv1.Condition) {
	for _, j := range s.jobs.byName.Values() {
		s.endJobLater(j, end)
	}
}

// dismiss stops worlds whose replicas get no outcome.
func (s *State) dismiss(worlds []*world, reason string) {
	for _, w := range worlds {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Dismissed = true })
	}
	s.stopReplicas(worlds, 0, reason)
}

// stopReplicas stops worlds of a job. timeout is as in a StopRequest.
func (s *State) stopReplicas(worlds []*world, timeout int64, reason string) {
	var running []*world
	for _, w := range worlds {
		if w.rec.Stop == 0 {
			running = append(running, w)
			continue
		}
		s.endInstead(w, stopped(reason))
		if op := s.stops[w.rec.Stop]; timeout != 0 && s.entry.rights.covers(op.rec.Team) {
			s.hastenWorld(op, w, timeout, false)
		}
	}
	if len(running) > 0 {
		s.beginStop(endAll(running, stopped(reason)), false, timeout, reason)
	}
}

// endJob ends a job that has no world left.
func (s *State) endJob(j *job) {
	s.setJobCondition(j, j.rec.End.Status, j.rec.End.Reason)
	s.removeDependent(j)
	s.updateJob(j, func(rec *musterv1.JobRecord) { rec.End, rec.Episode, rec.Ended = nil, nil, s.core.Number })
	s.jobs.addEnded(j)
	s.resolveDependents("job", j.rec.Generation, j.rec.Condition)
}

func (j *job) parts() (n int) {
	for _, r := range j.roles {
		n += r.parts.Len()
	}
	return n
}

const wasDeleted = "was deleted"

// dropOldJobs drops the ended jobs that are too old or too many. It runs before the commands of an
// entry.
func (s *State) dropOldJobs() {
	t, settings := &s.jobs, s.core.Settings
	for len(t.ended) > 0 && t.ended[0].rec.Condition.SinceNs+settings.GetRetentionNs() < s.core.ClockNs {
		s.dropJob(t.ended[0], "was forgotten")
	}
	for len(t.ended) > int(settings.GetEndedWorlds()) {
		s.dropJob(t.surplus(func(*job) int { return 1 }), "was forgotten")
	}
	for t.endedParts > maxEndedParts {
		s.dropJob(t.surplus((*job).parts), "was forgotten")
	}
}

// surplus returns the ended job to forget first: the oldest of the team whose jobs weigh the most.
func (t *jobTable) surplus(weight func(*job) int) *job {
	held := map[string]int{}
	for _, j := range t.ended {
		held[j.rec.Team] += weight(j)
	}
	greatest := most(held)
	return t.ended[slices.IndexFunc(t.ended, func(j *job) bool { return held[j.rec.Team] == greatest && weight(j) > 0 })]
}

// A job waits for generations of other jobs and worlds, or for parts of jobs. It learns of each end
// in the entry in which that happens, so it does not matter when the other record is dropped.

// findDependencies returns the dependencies of a new job that have not completed. failure is why
// the job can never start, and empty if it can.
func (s *State) findDependencies(spec *musterv1.JobSpec) (awaited []*musterv1.JobRecord_Awaited, failure string, _ *musterv1.Outcome) {
	for i, d := range spec.After {
		kind, a, condition := s.findDependency(d.Name)
		if condition == nil {
			return nil, "", refuseField(musterv1.Reason_REASON_NOT_FOUND, fmt.Sprintf("spec.after[%d]", i),
				"job %s cannot wait for %s: there is no such job or world, or it was deleted; check the name", spec.Job, d.Name)
		}
		if isFinal(condition.Status) {
			if satisfies(d, condition) {
				continue
			}
			failure = cmp.Or(failure, whyNever(kind, d, condition))
		}
		a.Index = uint32(i)
		awaited = append(awaited, a)
	}
	return awaited, failure, nil
}

// findDependency returns the job, part or world of a name; nil if the caller sees none.
func (s *State) findDependency(name string) (kind string, _ *musterv1.JobRecord_Awaited, _ *musterv1.Condition) {
	if j := s.visibleJob(s.entry.rights, name, 0); j != nil {
		return "job", &musterv1.JobRecord_Awaited{Generation: j.rec.Generation}, j.rec.Condition
	}
	if p, ok := s.visiblePart(s.entry.rights, name); ok && s.follows(jobsAwaitParts) {
		generation := p.role.job.rec.Generation
		if !p.exists() && s.latestRecord(name).GetReplica().GetGeneration() != generation {
			return "", nil, nil
		}
		return p.kind(), &musterv1.JobRecord_Awaited{Generation: generation, IsPart: true}, s.conditionOfPart(p)
	}
	if rec := s.latestRecord(name); rec.GetSpec() != nil && s.sees(s.entry.rights, rec) {
		return "world", &musterv1.JobRecord_Awaited{Generation: rec.Generation}, rec.Condition
	}
	if p := s.findPast(s.entry.rights, name, 0); p != nil {
		return "job", &musterv1.JobRecord_Awaited{Generation: p.generation}, p.condition()
	}
	return "", nil, nil
}

// isFinal reports whether a status is that of an ended job or world.
func isFinal(status musterv1.Status) bool {
	return status == musterv1.Status_STATUS_COMPLETED || status == musterv1.Status_STATUS_FAILED || status == musterv1.Status_STATUS_STOPPED
}

func satisfies(d *musterv1.Dependency, end *musterv1.Condition) bool {
	return d.AnyEnd || end.Status == musterv1.Status_STATUS_COMPLETED
}

func whyNever(kind string, d *musterv1.Dependency, end *musterv1.Condition) string {
	return fmt.Sprintf("it waited for %s %s, which has ended %s: %s", kind, d.Name, StatusName(end.Status), end.Reason)
}

// whyDependent says what a job waits for.
func whyDependent(j *job) string {
	var names []string
	for _, a := range j.rec.Awaited {
		names = append(names, j.rec.Spec.After[a.Index].Name)
	}
	return "waits for the end of " + printNames(names)
}

// dependents has the living jobs that wait for one generation, sorted by name. The key is the name
// of the part that they wait for, or empty for the whole job or world.
type dependents map[string][]*job

// awaitedPart returns the key of a dependency of j in dependents.
func (j *job) awaitedPart(a *musterv1.JobRecord_Awaited) string {
	if a.IsPart {
		return j.rec.Spec.After[a.Index].Name
	}
	return ""
}

// isSameWhole reports whether two dependencies mean one whole job or world.
func isSameWhole(a, b *musterv1.JobRecord_Awaited) bool {
	return a.Generation == b.Generation && !a.IsPart && !b.IsPart
}

// awaitsLostPart reports whether j waits for a part whose end will never be reported.
func (s *State) awaitsLostPart(j *job, a *musterv1.JobRecord_Awaited) bool {
	p, ok := s.partWithName(j.awaitedPart(a))
	return a.IsPart && (!ok || p.role.job.rec.Generation != a.Generation || isFinal(s.conditionOfPart(p).Status))
}

// setDependents replaces one list in the index of dependents.
func (s *State) setDependents(generation uint64, key string, jobs []*job) {
	all := s.jobs.dependents
	switch {
	case len(jobs) == 0:
		if delete(all[generation], key); len(all[generation]) == 0 {
			delete(all, generation)
		}
	case all[generation] == nil:
		all[generation] = dependents{key: jobs}
	default:
		all[generation][key] = jobs
	}
}

// addDependent adds a living job to the index of dependents.
func (s *State) addDependent(j *job) {
	for _, a := range j.rec.Awaited {
		others := s.jobs.dependents[a.Generation][j.awaitedPart(a)]
		i, _ := slices.BinarySearchFunc(others, j, func(a, b *job) int { return strings.Compare(a.name(), b.name()) })
		s.setDependents(a.Generation, j.awaitedPart(a), slices.Insert(others, i, j))
	}
}

// removeDependent undoes addDependent.
func (s *State) removeDependent(j *job) {
	for _, a := range j.rec.Awaited {
		others := s.jobs.dependents[a.Generation][j.awaitedPart(a)]
		s.setDependents(a.Generation, j.awaitedPart(a), slices.DeleteFunc(others, func(other *job) bool { return other == j }))
	}
}

// resolveDependents reports the end of a job or world to the jobs that wait for it.
func (s *State) resolveDependents(kind string, generation uint64, end *musterv1.Condition) {
	s.reportEnd(kind, generation, "", end)
}

// resolveParts calls resolvePart for the awaited parts of a job that was just settled. A living
// array may have very many, so putOutcome resolves each of those.
func (s *State) resolveParts(j *job) {
	awaited := s.jobs.dependents[j.rec.Generation]
	if awaited == nil || j.isArray() && !j.hasEnded() {
		return
	}
	for name := range sorted(awaited) {
		if p, ok := s.partWithName(name); ok {
			s.resolvePart(p)
		}
	}
}

// resolvePart reports the outcome of p to the jobs that wait for it, if that is final.
func (s *State) resolvePart(p jobPart) {
	if end := s.conditionOfPart(p); isFinal(end.Status) {
		s.reportEnd(p.kind(), p.role.job.rec.Generation, p.name(), end)
	}
}

func (s *State) reportEnd(kind string, generation uint64, key string, end *musterv1.Condition) {
	waiting := s.jobs.dependents[generation][key]
	s.setDependents(generation, key, nil)
	for _, j := range waiting {
		i := slices.IndexFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool {
			return a.Generation == generation && j.awaitedPart(a) == key
		})
		if d := j.rec.Spec.After[j.rec.Awaited[i].Index]; !satisfies(d, end) {
			s.endJobLater(j, failed(whyNever(kind, d, end)))
			continue
		}
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Awaited = slices.Delete(rec.Awaited, i, i+1) })
		s.touchJob(j)
	}
}
