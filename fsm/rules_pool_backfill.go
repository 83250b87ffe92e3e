package fsm

import musterv1 "muster/proto/muster/v1"

// A host with a planned drain is cordoned (rules_pool_drain.go). With backfill, it still takes a
// world that ends in time: the rest of its time limit and its grace must be over before the drain
// begins. Such a world also restarts there while that holds. To all other worlds, the host is
// cordoned.
//
// For example, a drain is due in 48 hours. A job with a limit of 47 hours starts within the next
// hour, or else waits for other hosts. A job without a limit waits at once.
//
// endsInTime is the one test of whether a world may start on such a host at a given time. The rules
// check plans with it. Through PoolHost.Takes, the scheduler uses it to place, reserve, preempt and
// recall loans, and sbatch to choose the number of nodes.
//
// Backfill never opens a host that is out of service. A plan for a host that is cordoned without
// one has no backfill. A failed check or too many failures end the backfill, and the plan stays.
//
// Scripts: drain_backfill.txt and drain_backfill_preempt.txt.

// backfills reports whether h has a planned drain with backfill.
func (h *host) backfills() bool { return h.rec.Scheduling.GetBackfill() }

// isInService reports whether nothing but a planned drain with backfill keeps places from h.
func (h *host) isInService() bool {
	isHealthyBackfill := h.closed == isCordoned && h.backfills() && h.rec.Unwell == ""
	return h.closed == noObstacle || isHealthyBackfill
}

// isUncordoned reports whether no operator and no rule has closed h to all worlds.
func (h *host) isUncordoned() bool {
	return h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED || h.backfills()
}

// backfillEndNs returns the time by which a new place on h must end; 0 unless h takes such places.
func (h *host) backfillEndNs() int64 {
	if !h.backfills() || !h.isInService() {
		return 0
	}
	atNs, _ := h.drainAt()
	return nonZero(atNs)
}

// takesAsBackfill reports whether w may start on h at present, although h is cordoned.
func (s *State) takesAsBackfill(h *host, w *world) bool {
	limitNs := w.rec.Spec.GetTimeLimitNs()
	if limitNs == 0 {
		return false
	}
	// The scheduler adds pauses and a margin (LengthOf), so a plan that arrives late still fits.
	lengthNs := limitNs - TimeUsed(w.rec, s.core.ClockNs) + GrantedGrace(w.rec, s.core.Settings)
	return endsInTime(s.core.ClockNs, lengthNs, h.backfillEndNs())
}

// endsInTime reports whether a world that starts at a time, and keeps its hosts for some length,
// has left by the end of a backfill. An end of 0 means that there is no backfill.
func endsInTime(startNs, lengthNs, backfillEndNs int64) bool {
	return backfillEndNs != 0 && lengthNs <= backfillEndNs-startNs
}

// isOutOfService reports whether h is closed for another reason than a planned drain. A new plan
// inherits that, so repeating a drain opens no broken host.
func (s *State) isOutOfService(h *host) bool {
	isOnlyPlanned := h.awaitsDrain() && !h.rec.Scheduling.IsOutOfService
	return s.follows(drainsMayBackfill) && !h.isUncordoned() && !isOnlyPlanned
}

// grantsBackfill reports whether the drain that a request plans for h gets backfill. Only an
// operator can add it to a plan that has none.
func (s *State) grantsBackfill(h *host, q *musterv1.ScheduleHostRequest) bool {
	amendsPlan := !s.isOutOfService(h) && s.entry.rights.Role != roleHost
	return q.Backfill && s.follows(drainsMayBackfill) && (h.isUncordoned() || amendsPlan)
}

// cordonByRule cordons a host that is uncordoned. If the host has a planned drain, that stays.
func (s *State) cordonByRule(h *host, reason string) {
	next := &musterv1.Scheduling{State: musterv1.Scheduling_STATE_CORDONED, Reason: reason}
	s.keepDeadline(h, next)
	if h.awaitsDrain() && s.follows(cordonsKeepTheirReason) {
		next.Reason, next.Caller = h.rec.Scheduling.Reason, h.rec.Scheduling.Caller
		next.Cordon = &musterv1.Scheduling_Cordon{Reason: clip(reason)}
	}
	s.putScheduling(h, next)
}
