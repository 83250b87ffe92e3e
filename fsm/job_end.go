package fsm

import (
	"fmt"
	"slices"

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

func (t *jobTable) addEnded(j *job) {
	t.ended, t.endedParts = append(t.ended, j), t.endedParts+j.parts()
}

func (t *jobTable) removeEnded(j *job) {
	t.ended, t.endedParts = slices.DeleteFunc(t.ended, func(other *job) bool { return other == j }), t.endedParts-j.parts()
}

const wasDeleted = "was deleted"

// dropJob drops the record of an ended job, and frees its names. Its worlds keep their records.
func (s *State) dropJob(j *job, why string) {
	s.recordJob(j, why == wasDeleted)
	s.jobs.removeEnded(j)
	s.jobs.byName.Delete(j.name())
	for _, r := range j.roles {
		delete(s.jobs.byStem, stemOf(j.rec.Spec, r.spec()))
		s.releaseArchive(r.template())
	}
	s.releaseEnvironment(&musterv1.WorldSpec{Environment: j.rec.Spec.Environment})
	s.entry.digest.dropped("job", j.rec)
	s.emitJob(j, 0, why)
}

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
