package fsm

import (
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// A planned drain is a cordon with a deadline, at which it becomes a drain. Until then, a world
// leaves the host only where that loses no work: at its end, or at the end of a save.

// drainAt returns when the planned drain of h begins; ok is false if it has none, or h is nil.
func (h *host) drainAt() (atNs int64, ok bool) {
	if !h.awaitsDrain() {
		return 0, false
	}
	return h.rec.Scheduling.SinceNs + h.rec.Scheduling.DrainByNs, true
}

func (h *host) awaitsDrain() bool { return h != nil && h.rec.Scheduling.GetDrainByNs() != 0 }

// drainIn returns the time until the planned drain of h, in whole seconds; 0 if it has none.
func (s *State) drainIn(h *host) time.Duration {
	at, _ := h.drainAt()
	return nanoseconds(max(at-s.core.ClockNs, 0)).Round(time.Second)
}

// drainsItself reports whether a request is the drain of h by its own credential. A host cannot
// open itself, since an operator may have closed it.
func (s *State) drainsItself(r Rights, h *host, q *musterv1.ScheduleHostRequest) bool {
	if !s.follows(hostsDrainThemselves) || r.Role != roleHost || h == nil || q.GetState() != musterv1.Scheduling_STATE_DRAINING {
		return false
	}
	if !r.Single { // a credential that several hosts share does not prove which of them calls
		for _, other := range unsorted(nil, s.pool.hosts) {
			if other != h && r.owns(other) {
				return false
			}
		}
	}
	return r.owns(h)
}

// planDrain applies a request with a deadline. It does not postpone a drain that has begun. Only an
// operator postpones a planned one, so a script on the host may repeat its request.
func (s *State) planDrain(h *host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	if q.ByNs < 0 || q.ByNs > maxTimeout || q.State != musterv1.Scheduling_STATE_DRAINING || len(q.Gpus) > 0 {
		return refuseField(musterv1.Reason_REASON_INVALID, "by_ns", "%v: must be 0 to %v, and is only for the drain of a host",
			nanoseconds(q.ByNs), nanoseconds(maxTimeout))
	}
	at, planned := h.drainAt()
	if stays := h.isDraining() || planned && s.entry.rights.Role == roleHost && at <= s.core.ClockNs+q.ByNs; !stays {
		s.putScheduling(h, &musterv1.Scheduling{
			State: musterv1.Scheduling_STATE_CORDONED, Reason: q.Reason, Caller: s.entry.caller,
			DrainByNs: q.ByNs, DrainGraceNs: s.allowedGrace(q.ProcTimeoutNs),
		})
		s.armDrain(h)
		s.vacateIdle(h)
	}
	s.settle()
	answer := &musterv1.ScheduleHostResponse{Scheduling: h.rec.Scheduling, Number: s.core.Number, DrainInNs: int64(s.drainIn(h))}
	return &musterv1.Outcome{Body: &musterv1.Outcome_ScheduleHost{ScheduleHost: answer}}
}

// allowedGrace cuts the grace of a drain to max-grace, unless an administrator asks for it. The
// worlds on the caller's host may have other hosts, too.
func (s *State) allowedGrace(ns int64) int64 {
	if most, r := s.strayGrace(), s.entry.rights; most != 0 && (!r.covers("") || r.Role == roleHost) {
		return min(ns, most)
	}
	return ns
}

func (s *State) armDrain(h *host) {
	if at, ok := h.drainAt(); ok {
		s.timer(Timer{AtNs: at, Kind: TimerDrain, ID: uint64(h.rec.Number)})
	}
}

// beginDueDrains drains those of some hosts whose deadline has passed.
func (s *State) beginDueDrains(numbers []uint32) {
	for _, number := range numbers {
		if !s.isDue(TimerDrain, uint64(number)) {
			continue
		}
		h := s.hostAt(number)
		plan := h.rec.Scheduling
		s.setScheduling(h, musterv1.Scheduling_STATE_DRAINING, plan.Reason, plan.Caller)
		s.drain(h, &musterv1.ScheduleHostRequest{Reason: plan.Reason, ProcTimeoutNs: plan.DrainGraceNs})
	}
}

// reviewMoves makes settleMove visit the worlds of a host whose plan may have changed.
func (s *State) reviewMoves(h *host) {
	for _, p := range h.places {
		w := s.worlds[p.World]
		if at, ok := h.drainAt(); ok && w.rec.Move.GetDeadlineNs() == 0 && w.rec.Spec.GetRestart() != nil {
			s.setMove(w, nonZero(at), 0)
		}
		s.reviewMove(w)
	}
}

func (s *State) reviewMove(w *world) {
	if w.rec.Move.GetDeadlineNs() != 0 {
		s.touch(w)
	}
}

func (s *State) setMove(w *world, deadlineNs, noticeNs int64) {
	if was := w.rec.Move; was.GetDeadlineNs() != deadlineNs || was.GetNoticeNs() != noticeNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Move = &musterv1.PlannedMove{DeadlineNs: deadlineNs, NoticeNs: noticeNs}
		})
		s.announceNotices(w)
	}
}

// nextDrained returns the host of w whose planned drain is next, and its deadline; nil and 0 if
// there is none.
func (s *State) nextDrained(w *world) (next *host, atNs int64) {
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		if at, ok := h.drainAt(); ok && (next == nil || at < atNs) && !s.hasEnded(w, p) {
			next, atNs = h, nonZero(at)
		}
		return true
	})
	return next, atNs
}

// endsBy reports whether w reaches its time limit by a time.
func (s *State) endsBy(w *world, atNs int64) bool {
	limit := w.rec.Spec.GetTimeLimitNs()
	return limit != 0 && limit-TimeUsed(w.rec, s.core.ClockNs) <= atNs-s.core.ClockNs
}

// settleMove gives w the notice of a planned drain or withdraws it, and moves w after a save.
func (s *State) settleMove(w *world) {
	if w.rec.Move.GetDeadlineNs() == 0 || w.rec.Stop != 0 || w.isComplete() {
		return
	}
	h, at := s.nextDrained(w)
	switch now, notice := nonZero(s.core.ClockNs), w.rec.Move.NoticeNs; {
	case h == nil || s.endsBy(w, at) || w.rec.SavedNs == 0 && !s.awaitsSaveAfter(w, now):
		s.setMove(w, at, 0)
	case notice == 0:
		s.setMove(w, at, now)
		s.emitWorld(w, musterv1.Event_KIND_PREEMPTION, fmt.Sprintf("it moves after its next save: host %s is drained in %v",
			h.name, s.drainIn(h)))
	case s.awaitsSaveAfter(w, notice):
		s.setMove(w, at, notice)
	default:
		s.setMove(w, at, now) // one save causes one move
		leaving := s.leave(w, h, h.rec.Scheduling.Reason)
		s.beginStop([]ending{leaving}, false, h.rec.Scheduling.DrainGraceNs, w.rec.FirstCause.Text)
	}
}

// movesFrom reports whether the episode of w takes it off a host before the planned drain of that.
func (w *world) movesFrom(h *host) bool {
	return w.rec.Move.GetNoticeNs() != 0 && w.rec.FirstCause.GetFault() == musterv1.Cause_FAULT_HOST && h.awaitsDrain()
}

// noticeDeadline returns when a preemption or a drain ends the programs of a world; ok is false if
// they have no notice of either.
func noticeDeadline(w *musterv1.WorldRecord) (atNs int64, ok bool) {
	if m := w.Move; m.GetNoticeNs() != 0 && (w.Preemption == nil || m.DeadlineNs < w.Preemption.DeadlineNs) {
		return m.DeadlineNs, true
	}
	return w.Preemption.GetDeadlineNs(), w.Preemption != nil
}

// explainDrain notes what the next planned drain does to w.
func (s *State) explainDrain(r *musterv1.ExplainResponse, w *world) {
	h, at := s.nextDrained(w)
	if h == nil || w.rec.Stop != 0 {
		return
	}
	fate := "it moves then, since it has reported no save"
	switch {
	case s.endsBy(w, at):
		fate = "its time limit ends before that"
	case w.rec.Spec.GetRestart() == nil:
		fate = "it is stopped then, since it has no restart policy"
	case w.rec.Move.GetNoticeNs() != 0:
		fate = "it moves at the end of its next save, or else then"
	}
	note(r, "its host %s is drained in %v; %s", h.name, s.drainIn(h), fate)
}

// fitsDrainPlan checks the plan in a stored host.
func fitsDrainPlan(c *musterv1.Scheduling) bool {
	by, grace := c.GetDrainByNs(), c.GetDrainGraceNs()
	return min(by, grace) >= 0 && max(by, grace) <= maxTimeout && (by == 0 || c.State == musterv1.Scheduling_STATE_CORDONED)
}

// fitsMove checks the move in a stored world.
func (s *State) fitsMove(m *musterv1.PlannedMove) bool {
	return fits(m, MaxName) && s.arePast(m.GetNoticeNs()) && m.GetDeadlineNs() >= -maxClock && m.GetDeadlineNs() <= s.core.ClockNs+maxTimeout
}
