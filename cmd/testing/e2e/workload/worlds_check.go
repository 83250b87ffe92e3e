package workload

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// checkWorlds compares what the cluster has said of each world with what its programs and users
// did.
func (h *poolHistory) checkWorlds(runs []Run) {
	h.checkAccounts()
	// Each violation would show again in every later read.
	reported, judged := map[uint64]bool{}, map[uint64]bool{}
	for _, s := range h.sightings {
		for _, w := range s.worlds {
			if reported[w.Generation] || judged[w.Generation] {
				continue
			}
			judged[w.Generation] = worldEnded(w)
			check, text := h.judge(s, w, runs)
			if reported[w.Generation] = text != ""; text != "" {
				h.record.Failf(check, s.To, append([]string{w.World}, h.placed[w.Generation]...), "%s (generation %d) %s; it is %v: %s",
					w.World, w.Generation, text, w.Condition.Status, w.Condition.Reason)
			}
		}
	}
}

// judge returns what is wrong with a view of a world; an empty text if nothing is.
func (h *poolHistory) judge(s sighting, w *musterv1.WorldView, runs []Run) (_ Check, text string) {
	j, life, hosts := h.jobs[w.World], h.lifeUntil(w.World, s.To), h.placed[w.Generation]
	failures := h.ownFailures(j, w.Generation, runs, s.To)
	if w.Restarts > failures {
		return Restarts, fmt.Sprintf("has used %d restarts after %d failures of its programs", w.Restarts, failures)
	}
	if name := missingHost(j, w); name != "" {
		return Devices, "has no rank on " + name + ", which it has named"
	}
	switch w.Condition.Status {
	case musterv1.Status_STATUS_COMPLETED:
		for rank := range max(j.size(), w.Wanted) {
			if last := lastRun(runs, w.Generation, rank, s.To); last.End != Completed && !h.record.restoredDuring(life) {
				return Outcome, fmt.Sprintf("has completed, but not the last run of rank %d", rank)
			}
		}
	case musterv1.Status_STATUS_FAILED:
		return h.judgeFailure(w, failures, life)
	case musterv1.Status_STATUS_STOPPED:
		if len(h.asked(w.World, life, toStop)) == 0 && (j.Restart != nil || !h.hasFullDrainBegun(hosts, life)) {
			return Outcome, "has stopped, but nobody has asked for that"
		}
	case musterv1.Status_STATUS_STOPPING:
	default:
		for _, c := range h.asked(w.World, life, toStop) {
			if c.generation == w.Generation && !c.To.IsZero() && c.To.Before(s.From) && !h.record.restoredDuring(Span{c.From, s.To}) {
				return Outcome, "goes on after the stop that was acknowledged at " + h.record.Since(c.To)
			}
		}
	}
	return "", ""
}

// missingHost returns a host that a Live world must have, and lacks.
func missingHost(j job, w *musterv1.WorldView) string {
	if w.Condition.Status != musterv1.Status_STATUS_LIVE || !j.needsMoreThanNamed() {
		return ""
	}
	for _, name := range j.Hosts {
		if !slices.ContainsFunc(w.Procs, func(p *musterv1.ProcView) bool { return p.Machine == name }) {
			return name
		}
	}
	return ""
}

// judgeFailure is judge for a world that has failed.
func (h *poolHistory) judgeFailure(w *musterv1.WorldView, failures uint32, life Span) (_ Check, text string) {
	j := h.jobs[w.World]
	switch limit := w.Spec.TimeLimitNs; {
	case w.FirstCause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT:
		if usesEachTurn := j.Warn == nil && len(h.asked(w.World, life, toLimitTime)) == 0; usesEachTurn {
			limit *= 1 + int64(j.RequeueAtLimit)
		}
		if limit == 0 || life.To.Sub(j.created) < time.Duration(limit) {
			return Outcome, "has not lived for its time limit"
		}
	case j.Timeouts.StartNs != 0 && strings.Contains(w.Condition.Reason, "not Live within"):
	case strings.HasPrefix(w.Condition.Reason, "evicted") && j.Restart == nil && len(h.asked(w.World, life, toRestart)) > 0:
		// The rank that was to start again took longer to end than the world may be unhealthy.
	case j.Restart == nil:
		if failures == 0 && !h.disturbed(life, h.placed[w.Generation]...) {
			return Outcome, "has failed, but neither its programs nor its hosts have"
		}
	case failures <= j.Restart.MaxRestarts && (failures == 0 || len(j.Restart.GiveUpOn) == 0):
		return Restarts, fmt.Sprintf("has given up after %d failures of its programs, with %d restarts", failures, j.Restart.MaxRestarts)
	}
	return "", ""
}

// ownFailures returns how often the programs of a generation may have failed by themselves, by some
// time. An attempt in which a rank has completed may have exceeded the limit for the others.
func (h *poolHistory) ownFailures(j job, generation uint64, runs []Run, by time.Time) (n uint32) {
	finishing := map[uint32]bool{}
	for _, run := range runs {
		switch {
		case run.Generation != generation:
		case !run.Troubled.IsZero() && !run.Troubled.After(by) && (run.End == Crashed || j.Hang.GetRestart()):
			n++
		case run.End == Completed && !run.To.After(by) && j.FinishWithinNs != 0:
			if j.restartsRanksAlone() {
				return math.MaxUint32 // the rank stays completed in all later attempts
			}
			finishing[run.Attempt] = true
		}
	}
	return n + uint32(len(finishing))
}

// lastRun returns the run of a rank with the highest incarnation by some time, since a later
// restore may run it again. It returns the zero value if the rank has not run.
func lastRun(runs []Run, generation uint64, rank uint32, by time.Time) (last Run) {
	for _, run := range runs {
		if run.Generation == generation && run.Rank == rank && !run.From.After(by) && run.Incarnation > last.Incarnation {
			last = run
		}
	}
	return last
}
