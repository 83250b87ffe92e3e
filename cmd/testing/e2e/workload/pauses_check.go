package workload

import (
	"cmp"
	"slices"
	"time"
)

// This file checks the two promises about silent hosts: a rank has one writer, and a short cut
// costs a job nothing. It has its own model of the waits, so that a wrong wait in fsm shows.

// PatientWait is how long after the lease a world waits for a host, unless it asks for restarts.
const PatientWait = 5 * time.Minute

// stopExtension is what the last leader adds to each lease.
const stopExtension = 15 * time.Minute

// wait returns how long after the lease the world keeps the ranks of a silent host for certain.
func (j job) wait() time.Duration {
	switch {
	case j.ReplaceAfterNs != nil:
		return time.Duration(*j.ReplaceAfterNs)
	case j.asksForRestarts():
		return 0
	}
	return PatientWait
}

// asksForRestarts reports whether the world has a policy that does more than to allow a requeue.
func (j job) asksForRestarts() bool {
	return j.Restart != nil && (!j.Requeue || j.Restart.MaxRestarts > 0)
}

// mayRunAgain reports whether the cluster or a user may have wanted another run of a rank by some
// time.
func (h *poolHistory) mayRunAgain(world string, by time.Time) bool {
	j := h.jobs[world]
	byItself := j.Restart != nil || j.Preemptible || j.Elastic != nil || (j.set != "" && j.role != taskRole)
	return byItself || len(h.asked(world, h.lifeUntil(world, by), toRestart, toUpdate)) > 0
}

// waitForReplacedAgents returns how much longer a world may wait for the runs of an agent whose
// name another one has got. That one cannot tell the cluster that they have ended, nor that
// an extension of their lease was given up.
func (h *poolHistory) waitForReplacedAgents() (longest time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range h.record.Outages() {
		if o.Fault != StateLost && o.Fault != NameTaken {
			continue
		}
		leaseEnd := h.leaseFrom(o.From).To
		mayBeRevived := h.record.restoredDuring(Span{o.From, time.Now()}) // with a new lease
		if h.mayHaveExtendedLeases(leaseEnd) || (mayBeRevived && h.mayHaveExtendedLeases(time.Now())) {
			leaseEnd = leaseEnd.Add(stopExtension)
		}
		unreported := widened(Span{h.lately(o.From, 0).From, o.To}, h.lease, 0) // an end needs a leader to hear of it
		for _, run := range h.record.Runs() {
			if run.Host == o.Machine && run.Overlaps(unreported) && h.mayRunAgain(run.World, time.Now()) {
				longest = max(longest, time.Until(leaseEnd.Add(h.jobs[run.World].wait())))
			}
		}
	}
	return longest
}

// mayHaveExtendedLeases reports whether a leader may have been stopped before some time, and left
// no majority.
func (h *poolHistory) mayHaveExtendedLeases(by time.Time) bool {
	outages := h.record.Outages()
	return slices.ContainsFunc(outages, func(stop Outage) bool {
		strikesPeer := func(o Outage) bool {
			return o.Machine == "" && o.Span != stop.Span && o.Overlaps(widened(stop.Span, h.lease, 0))
		}
		leavesNoMajority := stop.Fault == LastLeaderOff || (stop.Fault == ServerStopped && slices.ContainsFunc(outages, strikesPeer))
		return leavesNoMajority && stop.From.Before(by)
	})
}

// One writer.

// noteRestart keeps a change if it is a restart.
func (r *Record) noteRestart(c change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.wish == toRestart || c.wish == toUpdate {
		r.restarts = append(r.restarts, c)
	}
}

// CheckOneWriter checks that no two runs of a rank have been awake at once. It needs their Kept.
func (r *Record) CheckOneWriter() {
	runs := slices.SortedStableFunc(slices.Values(r.Runs()), func(a, b Run) int { return a.From.Compare(b.From) })
	for i, run := range runs {
		for _, earlier := range runs[:i] {
			if earlier.Pausing == "" || !writeAsOne(earlier, run) || r.isRestartedByHand(earlier, run) {
				continue
			}
			if at, found := firstOverlap(earlier.awake(), run.awake()); found {
				r.Failf(OneWriter, at, []string{run.World, run.Host, earlier.Host}, "%v runs at %s, and so does %v, which pauses %s (%s)",
					run, r.Since(at), earlier, earlier.Pausing, r.lifeOf(earlier))
			}
		}
	}
}

// writeAsOne reports whether two runs have the same rank. A job gives each world of a replica the
// same name. Another generation of a world without a job is a new job.
func writeAsOne(a, b Run) bool {
	return sameRank(a, b) || (a.Job != "" && a.World == b.World && a.Rank == b.Rank)
}

// isRestartedByHand reports whether a user has restarted a run that never pauses, and its successor
// has started after its wait.
func (r *Record) isRestartedByHand(earlier, run Run) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	isAsked := slices.ContainsFunc(r.restarts, func(c change) bool {
		return c.subject == cmp.Or(run.Job, run.World) && c.Overlaps(Span{earlier.From, run.From})
	})
	hasWaited := slices.ContainsFunc(r.outages, func(o Outage) bool {
		return o.Machine == earlier.Host && run.From.Sub(o.From) > earlier.Wait
	})
	return earlier.Pausing == PausesIfUnconfirmed && isAsked && hasWaited
}

// firstOverlap returns the first moment that two sorted lists of spans have in common.
func firstOverlap(some, others []Span) (at time.Time, found bool) {
	for _, a := range some {
		for _, b := range others {
			if a.Overlaps(b) {
				return slices.MaxFunc([]time.Time{a.From, b.From}, time.Time.Compare), true
			}
		}
	}
	return at, false
}

// Short cuts.

// checkCut checks that more than short cuts explains why a run was told to end.
func (h *poolHistory) checkCut(run Run, runs []Run) {
	run = run.withKillAsSignal()
	if run.Pausing == "" || run.Signaled.IsZero() {
		return
	}
	outages, near := h.outagesBefore(run, runs)
	needNotBeOutlasted := func(o Outage) bool { return !h.isShortCut(o, run, runs) }
	if len(outages) == 0 || slices.ContainsFunc(outages, needNotBeOutlasted) || h.hasCauseBesideFaults(run, runs, near) {
		return
	}
	last := outages[len(outages)-1]
	h.record.Failf(ShortCut, run.Signaled, []string{run.World, run.Host, last.Machine}, "%v is told to end, although %s was only silent from %s to %s (%s)",
		run, last.Machine, h.record.Since(last.From), h.record.Since(last.To), last.Fault)
}

// outagesBefore returns the outages that may have caused the signal of a run, and the span that has
// any other cause. Each of them may have delayed the reaction to an earlier cause.
func (h *poolHistory) outagesBefore(run Run, runs []Run) (found []Outage, near Span) {
	near = h.spanOfCause(run, runs)
	hosts, reaction := h.hostsOfPeers(run, runs), reactionTime+time.Duration(h.jobs[run.World].FinishWithinNs)
	for before := (Span{}); before != near; {
		before = near
		found = slices.DeleteFunc(h.record.Outages(), func(o Outage) bool {
			return !slices.Contains(hosts, o.Machine) || !o.Overlaps(widened(near, leeway, leeway))
		})
		for _, o := range found {
			near = near.JoinedWith(Span{h.silenceAround(o).From.Add(-reaction), near.To})
		}
	}
	return found, near
}

// isShortCut reports whether an outage is a cut that the world of a run must outlast.
func (h *poolHistory) isShortCut(o Outage, run Run, runs []Run) bool {
	silence := h.silenceAround(o)
	if !slices.Contains(h.cuts, o.Fault) || silence.To.IsZero() {
		return false
	}
	limit := h.lease
	if h.wasSettled(run, runs, silence.From) {
		limit += h.jobs[run.World].wait()
	}
	if o.Fault == AgentCrashes && h.keep > 0 {
		limit = min(limit, h.keep)
	}
	return silence.To.Sub(silence.From) < limit
}

// silenceAround returns the span from the last report before an outage to the first one after it.
// Further outages of that host, and those of the servers, may prolong it.
func (h *poolHistory) silenceAround(o Outage) Span {
	silent := func(o Outage) Span {
		if o.Machine == "" { // an election follows
			return widened(o.Span, h.lease/5, reactionTime)
		}
		return widened(o.Span, h.lease/5, reconnectTime)
	}
	silence, outages := silent(o), h.record.Outages()
	for before := (Span{}); before != silence; {
		before = silence
		for _, other := range outages {
			if (other.Machine == o.Machine || other.Machine == "") && silent(other).Overlaps(silence) {
				silence = silence.JoinedWith(silent(other))
			}
		}
	}
	return silence
}

// JoinedWith returns the shortest span that contains both.
func (s Span) JoinedWith(other Span) Span {
	if other.From.Before(s.From) {
		s.From = other.From
	}
	if other.To.IsZero() || (!s.To.IsZero() && other.To.After(s.To)) {
		s.To = other.To
	}
	return s
}

// wasSettled reports whether all ranks of a run's world had started by some time. The wait of a
// world holds only for such ranks. The roles of a job start at any time, and have different waits.
func (h *poolHistory) wasSettled(run Run, runs []Run, by time.Time) bool {
	if run.Job != "" && h.jobs[run.World].role != taskRole {
		return false
	}
	started := map[uint32]bool{}
	for _, other := range runs {
		if other.Generation != run.Generation || other.Attempt > run.Attempt || other.From.After(run.Signaled) {
			continue
		}
		if other.From.After(by) {
			return false
		}
		isCurrent := other.End == Completed || other.To.IsZero() || other.To.After(by)
		started[other.Rank] = started[other.Rank] || isCurrent
	}
	for rank := range run.Size {
		if !started[rank] {
			return false
		}
	}
	return true
}
