package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A job waits for generations of other jobs and worlds. It learns of each end in the entry in which
// that happens, so it does not matter when the other record is dropped.

// findDependencies returns the dependencies of a new job that have not completed. failure is why
// the job can never start, and empty if it can.
func (s *State) findDependencies(spec *musterv1.JobSpec) (awaited []*musterv1.JobRecord_Awaited, failure string, _ *musterv1.Outcome) {
	for i, d := range spec.After {
		kind, generation, condition := s.findDependency(d.Name)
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
		awaited = append(awaited, &musterv1.JobRecord_Awaited{Index: uint32(i), Generation: generation})
	}
	return awaited, failure, nil
}

// findDependency returns the job or world of a name. The condition is nil if the caller sees none.
func (s *State) findDependency(name string) (kind string, generation uint64, _ *musterv1.Condition) {
	if j := s.visibleJob(s.entry.rights, name, 0); j != nil {
		return "job", j.rec.Generation, j.rec.Condition
	}
	if rec := s.latestRecord(name); rec.GetSpec() != nil && s.sees(s.entry.rights, rec) {
		return "world", rec.Generation, rec.Condition
	}
	return "", 0, nil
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

// addDependent adds a living job to the index of dependents.
func (s *State) addDependent(j *job) {
	for _, a := range j.rec.Awaited {
		others := s.jobs.dependents[a.Generation]
		i, _ := slices.BinarySearchFunc(others, j, func(a, b *job) int { return strings.Compare(a.name(), b.name()) })
		s.jobs.dependents[a.Generation] = slices.Insert(others, i, j)
	}
}

// removeDependent undoes addDependent.
func (s *State) removeDependent(j *job) {
	for _, a := range j.rec.Awaited {
		s.jobs.dependents[a.Generation] = slices.DeleteFunc(s.jobs.dependents[a.Generation], func(other *job) bool { return other == j })
		if len(s.jobs.dependents[a.Generation]) == 0 {
			delete(s.jobs.dependents, a.Generation)
		}
	}
}

// resolveDependents reports the end of a job or world to the jobs that wait for it.
func (s *State) resolveDependents(kind string, generation uint64, end *musterv1.Condition) {
	dependents := s.jobs.dependents[generation]
	delete(s.jobs.dependents, generation)
	for _, j := range dependents {
		i := slices.IndexFunc(j.rec.Awaited, func(a *musterv1.JobRecord_Awaited) bool { return a.Generation == generation })
		if d := j.rec.Spec.After[j.rec.Awaited[i].Index]; !satisfies(d, end) {
			s.endJobLater(j, failed(whyNever(kind, d, end)))
			continue
		}
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Awaited = slices.Delete(rec.Awaited, i, i+1) })
		s.touchJob(j)
	}
}
