package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file reports and stops worlds whose GPUs are idle.
//
// Hosts measure for how long the GPUs of each run have been idle, so a new leader loses nothing.
// The leader joins their samples in a GPUSurvey (view_usage.go), and logs only its GPUFindings.
//
// An idle group is the worlds that count as idle only together. The roles of a job wait for each
// other, so all their worlds with GPUs form one group. Any other world is a group of its own, and
// so is each task of an array.
//
//	all GPUs of a group have been idle for   result
//	30 minutes                               an event, once for the world or for its whole job
//	the stop-idle-after of its team          the world stops, or the whole job of roles
//
// The state trusts the durations in the findings. But it ignores a group that is stopping, or that
// has begun an attempt since the survey began.
//
// For example, stop-idle-after is 1 h. An idle task stops after 1 h, even with a restart policy. An
// idle role goes on, without an event, as long as one GPU of another role is busy.
//
// These rules have no script in testdata. system/gpu_usage_test.go shows them.

// applyGPUFindings adds the sampled and the busy time of GPUs to the usage of the present day. It
// then reports or stops the idle groups.
func (s *State) applyGPUFindings(findings *musterv1.GPUFindings) *musterv1.Outcome {
	if !s.follows(usageHasBusyGPUs) {
		return refuseVersion2()
	}
	for _, sum := range findings.GetSums() {
		if len(sum.Team) > MaxName || len(sum.Owner) > MaxName {
			continue
		}
		// Omits GpuMs, SlotMs, LostGpuMs, LostSlotMs, CpuMs, MemoryGibMs, GpuAccount: findings add only
		// samples.
		s.recordUsage(&musterv1.Usage{
			Day: dayOf(s.core.WallMs), Team: sum.Team, Owner: sum.Owner,
			SampledGpuMs: sum.SampledGpuMs, BusyGpuMs: sum.BusyGpuMs,
		})
	}
	for _, idle := range findings.GetIdle() {
		w := s.byGeneration[idle.Generation]
		if w == nil || s.gpusOfIdleGroup(w, findings.Number) == 0 {
			continue
		}
		report, stop := s.idleActionsDue(w, idle.IdleNs)
		if report {
			s.reportIdle(w)
		}
		if stop {
			s.stopIdle(w)
		}
	}
	return &musterv1.Outcome{}
}

// gpusOfIdleGroup counts the GPUs in the idle group of w. It returns 0 if a world of the group is
// stopping, or has begun an attempt since the state had surveyNumber.
func (s *State) gpusOfIdleGroup(w *world, surveyNumber uint64) (gpus int64) {
	group := []*world{w}
	if j := s.jobAbove(w); j != nil && !j.isArray() {
		group = slices.DeleteFunc(j.worlds(), func(replica *world) bool { return replica.allocation.GPUs == 0 })
	}
	for _, w := range group {
		attemptBegan := max(w.rec.Created, w.rec.AttemptNumber)
		if w.rec.Stop != 0 || attemptBegan > surveyNumber {
			return 0
		}
		gpus += w.allocation.GPUs
	}
	return gpus
}

// jobAbove returns the array or the job of roles that w belongs to; nil if there is none.
func (s *State) jobAbove(w *world) *job {
	if r, _ := s.roleOf(w.rec); r != nil {
		return r.job
	}
	return nil
}

// reportIdleAfter is how long GPUs are idle before their job is marked, and gets its event.
const reportIdleAfter = 30 * 60 * second

// idleActionsDue reports whether the event and the stop are due after the group of w has been idle
// for idleNs.
func (s *State) idleActionsDue(w *world, idleNs int64) (report, stop bool) {
	j := s.jobAbove(w)
	jobWasReported := j != nil && j.rec.IdleReported
	report = idleNs >= reportIdleAfter && !w.rec.IdleReported && !jobWasReported
	limit := s.idleLimit(w)
	stop = limit != 0 && idleNs >= limit
	return report, stop
}

// idleLimit returns the idle time after which the team of w stops it, in nanoseconds; 0 = never.
func (s *State) idleLimit(w *world) int64 { return s.limitsOf(w.rec.Team).GetStopIdleAfterNs() }

// reportIdle emits the event about idle GPUs, and notes that w or its job has had it. The event
// goes to the world even if it concerns a job, since only worlds have receivers.
func (s *State) reportIdle(w *world) {
	j := s.jobAbove(w)
	if j == nil {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.IdleReported = true })
	} else {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.IdleReported = true })
	}
	subject := "its GPUs"
	if j != nil && !j.isArray() {
		subject = "the GPUs of job " + j.name()
	}
	text := fmt.Sprintf("%s have been idle for %v", subject, nanoseconds(reportIdleAfter))
	if limit := s.idleLimit(w); limit != 0 {
		text += fmt.Sprintf("; team %s stops it after %v", w.rec.Team, nanoseconds(limit))
	}
	s.emitWorld(w, musterv1.Event_KIND_IDLE, text)
}

// stopIdle stops w, or its whole job of roles, whatever the restart policy is.
func (s *State) stopIdle(w *world) {
	limit := nanoseconds(s.idleLimit(w))
	reason := fmt.Sprintf("its GPUs were idle for %v (stop-idle-after of team %s)", limit, w.rec.Team)
	if j := s.jobAbove(w); j != nil && !j.isArray() {
		s.stopJob(j, stoppedCondition(reason), 0)
	} else {
		s.stopRanks(endAll([]*world{w}, stoppedCondition(reason)), reason)
	}
}
