package workload

import (
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// The situations of worlds with programs.
const (
	OutOfRestarts       Situation = "a world ran out of restarts"
	HangDetected        Situation = "a hang was detected"
	KilledAfterGrace    Situation = "a program was killed after its grace"
	PreemptedResumed    Situation = "a preempted world resumed"
	TimeLimitReached    Situation = "a time limit ended a world"
	SucceededInPause    Situation = "a rank started elsewhere while its earlier run was paused"
	DeclaredOff         Situation = "an operator said that a machine is off"
	WaitedForDevices    Situation = "a run waited for the devices of an older one"
	DrainMovedWorld     Situation = "a drain moved a world"
	LostHostReplaced    Situation = "a world went on after it had lost a host"
	UpdateRestarted     Situation = "an update restarted a world"
	WorldCompleted      Situation = "a world completed"
	WorldRequeued       Situation = "a world ran again after a requeue"
	RanOnWholeHosts     Situation = "a world ran on whole hosts"
	RanOnNamedHosts     Situation = "a world ran on hosts that it had named"
	PlannedDrainStopped Situation = "a planned drain stopped a world"
)

// countSituations counts each situation once for a generation.
func (h *poolHistory) countSituations() {
	type key struct {
		Situation
		generation uint64
	}
	counted := map[key]bool{}
	count := func(situation Situation, world string, generation uint64, is bool) {
		if k := (key{situation, generation}); is && !counted[k] {
			counted[k] = true
			h.record.Reach(situation, world)
		}
	}
	runs := h.record.Runs()
	for _, s := range h.sightings {
		for _, w := range s.worlds {
			seen := func(situation Situation, is bool) { count(situation, w.World, w.Generation, is) }
			status := w.Condition.Status
			seen(WorldCompleted, status == musterv1.Status_STATUS_COMPLETED)
			seen(OutOfRestarts, status == musterv1.Status_STATUS_FAILED && w.Restarts > 0 && w.Restarts == w.Spec.Restart.GetMaxRestarts())
			seen(TimeLimitReached, w.FirstCause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT)
			live := status == musterv1.Status_STATUS_LIVE
			seen(RanOnWholeHosts, live && w.Spec.WholeHosts)
			seen(RanOnNamedHosts, live && len(w.Spec.Hosts) > 0)
			for _, c := range w.EarlierCauses {
				ofHost := c.Fault == musterv1.Cause_FAULT_HOST
				seen(HangDetected, c.Exit.GetFailure() == "no progress")
				seen(PreemptedResumed, live && c.Fault == musterv1.Cause_FAULT_PREEMPTION && w.Spec.Preemptible)
				seen(WorldGrew, live && c.Fault == musterv1.Cause_FAULT_GROWTH)
				seen(DrainMovedWorld, live && ofHost && strings.Contains(c.Text, "drained"))
				seen(LostHostReplaced, live && ofHost && c.Machine != "" && w.Attempt > 1)
				seen(WorldRequeued, live && strings.HasSuffix(c.Text, "asked for a requeue"))
				seen(PlannedDrainStopped, ofHost && strings.HasSuffix(c.Text, plannedReason))
				seen(UpdateRestarted, live && c.Fault == musterv1.Cause_FAULT_REQUEST && c.Text == "it gets another program")
			}
			for _, run := range runs {
				// The cluster has given the devices to this world while a process of another one
				// had them.
				seen(WaitedForDevices, run.World != w.World && run.From.Before(s.From) && (run.To.IsZero() || run.To.After(s.To)) &&
					slices.ContainsFunc(s.host(run.Host).GetPlaces(), func(p *musterv1.HostedPlace) bool {
						return p.World == w.World && !worldEnded(w) && shareOne(p.Devices, h.heldDevices(run))
					}))
			}
		}
	}
	for _, run := range runs {
		killedByKeeper := run.End == Killed && !run.Signaled.IsZero() && !h.disturbed(Span{run.To, run.To}, run.Host)
		count(KilledAfterGrace, run.World, run.Generation, killedByKeeper)
		count(WorldShrank, run.World, run.Generation, slices.ContainsFunc(runs, func(other Run) bool {
			return other.Generation == run.Generation && other.Attempt < run.Attempt && other.Size > run.Size
		}))
		count(SucceededInPause, run.World, run.Generation, slices.ContainsFunc(runs, func(other Run) bool {
			return sameRank(run, other) && other.endsPaused() && other.From.Before(run.From) && run.Overlaps(other.Span)
		}))
	}
}
