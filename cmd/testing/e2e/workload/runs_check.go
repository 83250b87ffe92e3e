package workload

import (
	"cmp"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// checkRuns checks what the programs have seen.
func (h *poolHistory) checkRuns(runs []Run) {
	runs = slices.SortedStableFunc(slices.Values(runs), func(a, b Run) int { return a.From.Compare(b.From) })
	for i, run := range runs {
		for _, earlier := range runs[:i] {
			h.checkOnce(earlier, run)
			h.checkOvertaken(earlier, run)
			h.checkShared(earlier, run)
			h.checkSameSize(earlier, run)
		}
		h.checkGivenAway(run)
		h.checkSize(run)
		h.checkSignal(run, runs)
		h.checkCut(run, runs)
		h.checkKill(run, runs)
	}
}

func (h *poolHistory) failRun(check Check, at time.Time, run, other Run, format string, args ...any) {
	h.record.Failf(check, at, []string{run.World, run.Host, other.World, other.Host}, format, args...)
}

func sameRank(a, b Run) bool { return a.Generation == b.Generation && a.Rank == b.Rank }

// checkOnce checks that no order runs twice, and that a rank waits for its earlier process on a
// host.
func (h *poolHistory) checkOnce(earlier, run Run) {
	life := h.lifeUntil(run.World, run.From)
	switch {
	case earlier.World == run.World && earlier.Rank == run.Rank && sameMachine(earlier, run) && earlier.Overlaps(run.Span):
		h.failRun(Once, run.From, run, earlier, "%v starts while %v runs", run, earlier)
	case !sameRank(earlier, run) || h.record.restoredDuring(life):
	case earlier.Incarnation == run.Incarnation:
		h.failRun(Once, run.From, run, earlier, "%v repeats the incarnation of %v", run, earlier)
	case earlier.Attempt != run.Attempt || h.jobs[run.World].restartsRanksAlone() || len(h.asked(run.World, life, toRestart)) > 0:
	case !h.disturbed(Span{earlier.From, earlier.From.Add(h.lease)}, earlier.Host, ""):
		// After a fault, the cluster may not have learnt of the earlier start.
		h.failRun(Once, run.From, run, earlier, "%v repeats the attempt of %v", run, earlier)
	}
}

// checkOvertaken checks that no run starts after a later incarnation has.
func (h *poolHistory) checkOvertaken(earlier, run Run) {
	if !sameRank(earlier, run) || earlier.Incarnation <= run.Incarnation || h.record.restoredDuring(h.lifeUntil(run.World, run.From)) {
		return
	}
	h.failRun(Fencing, run.From, run, earlier, "%v starts after %v", run, earlier)
}

// checkGivenAway checks that no run starts after a user has seen that its host is lost, and has
// lost the rank. Any lease that the agent has then is a new one, which the old order must not
// outlive.
func (h *poolHistory) checkGivenAway(run Run) {
	for _, s := range h.sightings {
		w, host := s.generation(run.Generation), s.host(run.Host)
		if !s.To.Before(run.From) || w == nil || host.GetHealth() != musterv1.Health_HEALTH_EXPIRED {
			continue
		}
		replaced := worldEnded(w) || slices.ContainsFunc(w.Procs, func(p *musterv1.ProcView) bool {
			return p.Proc.Rank == run.Rank && p.Proc.Incarnation > run.Incarnation
		})
		kept := slices.ContainsFunc(host.Places, func(p *musterv1.HostedPlace) bool { return p.World == run.World })
		if replaced && !kept && !h.record.restoredDuring(Span{s.From, run.From}) {
			h.failRun(Fencing, run.From, run, run, "%v starts, but at %s the host was lost and no longer had the rank", run, h.record.Since(s.To))
			return
		}
	}
}

// heldDevices returns the devices that a run holds. A world that names no GPUs may see all and hold
// none.
func (h *poolHistory) heldDevices(run Run) []string {
	if _, named := h.jobs[run.World].gpus(); !named && len(run.Devices) == len(h.hostNamed(run.Host).Devices) {
		return nil
	}
	return run.Devices
}

func shareOne(a, b []string) bool {
	return slices.ContainsFunc(a, func(device string) bool { return slices.Contains(b, device) })
}

// checkShared checks that two live runs have a device in common only as ranks of a place that see
// all its devices.
func (h *poolHistory) checkShared(earlier, run Run) {
	if !sameMachine(earlier, run) || !earlier.Overlaps(run.Span) || !shareOne(h.heldDevices(earlier), h.heldDevices(run)) {
		return
	}
	samePlace := earlier.Generation == run.Generation && earlier.FirstRank == run.FirstRank && slices.Equal(earlier.Devices, run.Devices)
	if !samePlace || h.jobs[run.World].Exec.DevicesPerProc > 0 {
		h.failRun(Devices, run.From, run, earlier, "%v starts with %v while %v has %v", run, run.Devices, earlier, earlier.Devices)
	}
}

// getsNoGrace reports whether a run was killed that must not save its state.
func (h *poolHistory) getsNoGrace(run Run) bool {
	return run.End == Killed && (run.endsPaused() || h.mayHaveSuccessor(run))
}

// isStoppedTwice reports whether a run was killed by a stop of its world, while it ended for a
// restart on the same host. Its successor may then start elsewhere.
func (h *poolHistory) isStoppedTwice(run Run, runs []Run) bool {
	began := cmp.Or(run.Signaled, run.lastAct()) // the kill can overtake the signal
	if len(h.asked(run.World, h.lately(began, 0), toRestart)) == 0 {
		return false
	}
	killed := Span{run.lastAct(), run.lastAct()}
	run.Signaled = killed.To
	return h.hasCauseBesideFaults(run, runs, killed) || h.disturbed(h.lately(killed.To, 0), h.hostsOfPeers(run, runs)...)
}

// mayHaveSuccessor reports whether the cluster may have given a killed run up without hearing of
// its end: because it had not learned of its start, or because its host was silent.
func (h *poolHistory) mayHaveSuccessor(run Run) bool {
	killed := run.lastAct()
	lately := h.lately(killed, 0)
	wasSilent := h.record.restoredDuring(lately) || (h.mayRunAgain(run.World, killed) && h.disturbed(lately, run.Host))
	if run.Pausing == "" && h.stall == 0 { // real processes do not know their Pausing
		// The newest rules also kill an older run. The users learn of those rules a little later.
		return wasSilent && !h.rules.mayBePrevious(killed.Add(ownerPatience+leeway))
	}
	isStartUnheard := run.From.After(lately.From) && h.disturbed(Span{run.From, run.From}, run.Host, "")
	return wasSilent || isStartUnheard || killed.Sub(run.From) < leeway+h.stall
}

// checkKill checks that a program is killed only by a fault of its host, or at the end of the
// shortest grace period that a user has given it.
func (h *poolHistory) checkKill(run Run, runs []Run) {
	if run.End != Killed || h.getsNoGrace(run) || h.isStoppedTwice(run, runs) {
		return
	}
	grace, life := time.Duration(h.jobs[run.World].Timeouts.ProcTimeoutNs), h.lifeUntil(run.World, run.To)
	for _, c := range append(h.asked(run.World, life, toStop), h.drains(h.placed[run.Generation], life)...) {
		if c.grace != 0 {
			grace = min(grace, c.grace)
		}
	}
	if grace < h.stall { // the program may have noticed nothing
		return
	}
	if run.Signaled.IsZero() {
		if !h.disturbed(Span{run.To, run.To}, run.Host) {
			h.failRun(Outcome, run.To, run, run, "%v is killed without a signal", run)
		}
		return
	}
	had := run.To.Sub(run.Signaled)
	isEarly := had < grace-leeway-h.stall && !h.drainHasRunOut(run)
	if isEarly && !h.disturbed(Span{run.Signaled, run.To}, run.Host) {
		h.failRun(Outcome, run.To, run, run, "%v is killed %v after its signal, but its grace is %v", run, had, grace)
	}
}
