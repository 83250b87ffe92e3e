package workload

import (
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Situations of jobs.
const (
	JobCompleted   Situation = "a job of several roles completed"
	JobRestarted   Situation = "a job started its roles again"
	ArrayCompleted Situation = "an array completed"
)

// jobHistory is what the submitter has asked for and seen. Only its goroutine uses it.
type jobHistory struct {
	record *Record
	sets   map[string]*set
	// completed has the time at which each world's task, or its whole role, was first seen completed.
	completed map[string]time.Time
}

// set is a job, as it was submitted and last seen.
type set struct {
	*musterv1.JobSpec
	created time.Time
	retries int // that may have been applied
	last    *musterv1.JobView
	charges map[string]uint32 // the most restarts that were seen for each role and world
}

func newJobHistory(record *Record) *jobHistory {
	return &jobHistory{record: record, sets: map[string]*set{}, completed: map[string]time.Time{}}
}

// wasRestored reports whether a restore may have taken back a part of a job's life.
func (h *jobHistory) wasRestored(s *set) bool { return h.record.restoredDuring(Span{From: s.created}) }

// see notes a view of a job. Its tasks and the living worlds were read after it.
func (h *jobHistory) see(j *musterv1.JobView, tasks []*musterv1.TasksResponse_Task, living []*musterv1.WorldView) {
	s, now := h.sets[j.Job], time.Now()
	complete := func(role *musterv1.RoleSpec, number uint32) {
		if world := fsm.ReplicaName(s.JobSpec, role, number); h.completed[world].IsZero() {
			h.completed[world] = now
		}
	}
	for _, t := range tasks {
		if t.Status == musterv1.Status_STATUS_COMPLETED {
			complete(s.Roles[0], t.Index)
		}
	}
	for i, r := range j.Roles {
		if !j.IsArray && r.Completed == r.Replicas {
			complete(s.Roles[i], 0)
		}
	}
	h.countSituations(s.last, j)
	s.noteCharges(j, living)
	if s.last = j; !jobEnded(j) || s.retries > 0 || h.wasRestored(s) {
		return
	}
	for _, w := range living {
		if w.Replica.GetJob() == j.Job {
			h.record.Failf(Leftovers, now, []string{j.Job, w.World}, "job %s has ended, but its world %s is %v", j.Job, w.World, w.Condition.Status)
		}
	}
	r := j.Roles[0]
	hasAll := r.Completed == fsm.TasksOf(s.Array) && len(tasks) == int(r.Completed)
	if j.IsArray && j.Condition.Status == musterv1.Status_STATUS_COMPLETED && !hasAll {
		h.record.Failf(Outcome, now, []string{j.Job}, "array %s has completed without all its tasks: {%v}", j.Job, r)
	}
}

func (h *jobHistory) countSituations(before, j *musterv1.JobView) {
	if j.Restarts > before.GetRestarts() {
		h.record.Reach(JobRestarted, j.Job)
	}
	switch {
	case j.Condition.Status != musterv1.Status_STATUS_COMPLETED:
	case j.IsArray:
		h.record.Reach(ArrayCompleted, j.Job)
	default:
		h.record.Reach(JobCompleted, j.Job)
	}
}

// checkRuns compares what the cluster has reported of jobs with what their programs did.
func (h *jobHistory) checkRuns(runs []Run) {
	runs = slices.SortedStableFunc(slices.Values(runs), func(a, b Run) int { return a.From.Compare(b.From) })
	generations, finished := map[string][]uint64{}, map[string]bool{} // by world
	for _, run := range runs {
		finished[run.World] = finished[run.World] || run.End == Completed
		s := h.sets[run.Job]
		if s == nil || h.wasRestored(s) || slices.Contains(generations[run.World], run.Generation) {
			continue
		}
		generations[run.World] = append(generations[run.World], run.Generation)
		fail := func(check Check, text string) {
			h.record.Failf(check, run.From, []string{run.Job, run.World}, "%v %s", run, text)
		}
		switch at := h.completed[run.World]; {
		case !at.IsZero() && at.Before(run.From):
			fail(Once, "runs again after it was reported as completed")
		case s.Array != nil && len(generations[run.World]) > 1+s.retries:
			fail(Once, "repeats a task without a retry")
		case s.Array == nil && run.World != fsm.ReplicaName(s.JobSpec, s.Roles[0], 0) && !finished[fsm.ReplicaName(s.JobSpec, s.Roles[0], 0)]:
			fail(Outcome, "starts before the first role has completed")
		case h.awaitedFailureInVain(s):
			fail(Outcome, "runs, although the job whose failure it awaited has completed")
		}
	}
	for world, at := range h.completed {
		if !finished[world] {
			h.record.Failf(Outcome, at, []string{world}, "%s was reported as completed, but no run of it has completed", world)
		}
	}
}

// awaitedFailureInVain reports whether a job has waited for the failure of one that has completed.
// A retry or a restore may have changed the outcome of either.
func (h *jobHistory) awaitedFailureInVain(s *set) bool {
	if len(s.After) == 0 || !s.After[0].OnlyFailure {
		return false
	}
	other := h.sets[s.After[0].Name]
	ranOnce := other != nil && s.retries == 0 && other.retries == 0 && !h.wasRestored(other)
	return ranOnce && other.last.GetCondition().GetStatus() == musterv1.Status_STATUS_COMPLETED
}
