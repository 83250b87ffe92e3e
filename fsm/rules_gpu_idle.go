package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Hosts measure for how long the GPUs of each run have been idle, so a new leader loses nothing.
// The leader joins their samples in a GPUSurvey, and logs only its findings. The roles of a job
// wait for each other, so they idle together or not at all. Each task of an array stands alone.

// reportIdleAfter is how long GPUs idle before their job is marked, and gets its event.
const reportIdleAfter = 30 * 60 * second

// jobAbove returns the array or job of roles that w belongs to, or nil.
func (s *State) jobAbove(w *world) *job {
	if r, _ := s.roleOf(w.rec); r != nil {
		return r.job
	}
	return nil
}

// steadyGPUs counts the GPUs that idle together with those of w. It returns 0 if one of their
// worlds stops, or has begun an attempt after a number.
func (s *State) steadyGPUs(w *world, number uint64) (gpus int64) {
	worlds := []*world{w}
	if j := s.jobAbove(w); j != nil && !j.isArray() {
		worlds = slices.DeleteFunc(j.worlds(), func(w *world) bool { return w.held.GPUs == 0 })
	}
	for _, w := range worlds {
		if w.rec.Stop != 0 || max(w.rec.Created, w.rec.AttemptNumber) > number {
			return 0
		}
		gpus += w.held.GPUs
	}
	return gpus
}

// idleLimit returns after how much idleness w is stopped; 0 = never.
func (s *State) idleLimit(w *world) int64 { return s.limitsOf(w.rec.Team).GetStopIdleAfterNs() }

// judgeIdle returns what is due for a world after some idleness.
func (s *State) judgeIdle(w *world, idleNs int64) (report, stop bool) {
	j, limit := s.jobAbove(w), s.idleLimit(w)
	reported := w.rec.IdleReported || j != nil && j.rec.IdleReported
	return idleNs >= reportIdleAfter && !reported, limit != 0 && idleNs >= limit
}

func (s *State) applyGPUFindings(f *musterv1.GPUFindings) *musterv1.Outcome {
	if !s.follows(usageHasBusyGPUs) {
		return refuseVersion2()
	}
	for _, u := range f.GetSums() {
		if max(len(u.Team), len(u.Owner)) <= MaxName {
			s.recordUsage(&musterv1.Usage{
				Day: dayOf(s.core.WallMs), Team: u.Team, Owner: u.Owner, SampledGpuMs: u.SampledGpuMs, BusyGpuMs: u.BusyGpuMs,
			})
		}
	}
	for _, idle := range f.GetIdle() {
		w := s.byGeneration[idle.Generation]
		if w == nil || s.steadyGPUs(w, f.Number) == 0 {
			continue
		}
		report, stop := s.judgeIdle(w, idle.IdleNs)
		if report {
			s.reportIdle(w)
		}
		if stop {
			s.stopIdle(w)
		}
	}
	return &musterv1.Outcome{}
}

// reportIdle emits the event for a world even if it concerns a job, since only worlds have
// receivers.
func (s *State) reportIdle(w *world) {
	subject := "its GPUs"
	if j := s.jobAbove(w); j == nil {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.IdleReported = true })
	} else {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.IdleReported = true })
		if !j.isArray() {
			subject = "the GPUs of job " + j.name()
		}
	}
	text := fmt.Sprintf("%s have been idle for %v", subject, nanoseconds(reportIdleAfter))
	if limit := s.idleLimit(w); limit != 0 {
		text += fmt.Sprintf("; team %s stops it after %v", w.rec.Team, nanoseconds(limit))
	}
	s.emitWorld(w, musterv1.Event_KIND_IDLE, text)
}

func (s *State) stopIdle(w *world) {
	reason := fmt.Sprintf("its GPUs were idle for %v (stop-idle-after of team %s)", nanoseconds(s.idleLimit(w)), w.rec.Team)
	if j := s.jobAbove(w); j != nil && !j.isArray() {
		s.stopJob(j, stopped(reason), 0)
	} else {
		s.beginStop(endAll([]*world{w}, stopped(reason)), false, 0, reason)
	}
}
