package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A dependency with on_start is satisfied when what it names has started:
//
//	a world          all its ranks have started in its present attempt
//	a task, replica  its world has started, or it has an outcome
//	a job of roles   it is Live, and its worlds have not all returned to the queue
//	an array         each of its tasks has started, or has an outcome
//
// Any end satisfies it too, as for any_end (rules_job_end.go). So a job whose dependency is
// canceled in the queue runs. Once satisfied, the dependency stays so through all restarts.
//
// See jobs_after_start.txt in testdata.

// isMetByStart reports whether d is satisfied by a start.
func (s *State) isMetByStart(d *musterv1.Dependency) bool {
	return d.OnStart && s.follows(jobsMayBeDeferred)
}

// hasDependencyStarted reports whether the living job, part or world that a new job names has
// started.
func (s *State) hasDependencyStarted(name string, a *musterv1.JobRecord_Awaited) bool {
	if a.IsPart {
		p, _ := s.partWithName(name)
		w, hasWorld := p.role.worlds.Get(p.position)
		return p.role.outcomeAt(p.position).kind != noOutcome || (hasWorld && hasStarted(w.rec.Condition))
	}
	if j := s.jobs.byGeneration[a.Generation]; j != nil {
		return j.hasStarted()
	}
	return hasStarted(s.byGeneration[a.Generation].rec.Condition)
}

// hasStarted reports whether a living job has started, by the table at the top of this file.
func (j *job) hasStarted() bool {
	if j.rec.Condition.Status != musterv1.Status_STATUS_LIVE {
		return false
	}
	if !j.isArray() {
		return !j.isWhollyQueued()
	}
	r := j.roles[0]
	if int(r.tally.all())+r.worlds.Len() < int(r.size) || r.queued.Len() > 0 {
		return false
	}
	return !slices.ContainsFunc(r.worlds.Values(), func(w *world) bool { return !hasStarted(w.rec.Condition) })
}

// reportStartOfWorld notifies the jobs that wait for the start of w, which has just started.
func (s *State) reportStartOfWorld(w *world) {
	s.reportStart(w.rec.Generation, "")
	if replica := w.rec.Replica; replica != nil {
		s.reportStart(replica.Generation, w.rec.World)
	}
}

// reportStartOfJob notifies the jobs that wait for the start of j, if it has started.
func (s *State) reportStartOfJob(j *job) {
	if len(s.jobs.dependents[j.rec.Generation][""]) > 0 && j.hasStarted() {
		s.reportStart(j.rec.Generation, "")
	}
}

// reportStart satisfies the dependencies on a start. partName is empty for a whole job or world.
func (s *State) reportStart(generation uint64, partName string) {
	var others []*job // they wait for the end
	for _, j := range s.jobs.dependents[generation][partName] {
		i, d := j.dependencyOn(generation, partName)
		if s.isMetByStart(d) {
			s.satisfyDependency(j, i)
		} else {
			others = append(others, j)
		}
	}
	s.setDependents(generation, partName, others)
}
