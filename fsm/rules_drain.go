package fsm

import (
	"fmt"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A host gets no new ranks while it is cordoned or draining. Operators request that, and failures
// on the host cause it.

// applyScheduleHost cordons, drains or opens a host. A drain stops the worlds that run there.
func (s *State) applyScheduleHost(q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		h := s.pool.byName[q.GetHost()]
		if h == nil {
			return refuseNoHost(q.GetHost())
		}
		if timeout := q.GetProcTimeoutNs(); timeout < 0 || timeout > maxTimeout || q.GetState() > musterv1.Scheduling_STATE_DRAINING {
			return refuseField(musterv1.Reason_REASON_INVALID, "proc_timeout_ns", "%v, or state %v: must be 0 to %v, and a state that exists",
				nanoseconds(timeout), q.GetState(), nanoseconds(maxTimeout))
		}
		if q.GetByNs() != 0 && s.follows(drainsMayBePlanned) {
			return s.planDrain(h, q)
		}
		if len(q.Gpus) > 0 && s.follows(gpusFail) {
			return s.scheduleGPUs(h, q)
		}
		answer := &musterv1.ScheduleHostResponse{}
		if h.rec.Scheduling.GetState() != q.GetState() || h.rec.Scheduling.GetReason() != clip(q.GetReason()) || h.awaitsDrain() {
			s.setScheduling(h, q.GetState(), q.GetReason(), s.entry.caller)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && len(h.rec.Failures) > 0 {
			s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures = nil })
		}
		if q.GetState() == musterv1.Scheduling_STATE_DRAINING {
			answer.Operation, answer.Worlds = s.drain(h, q)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && s.hostRecord(h).health == musterv1.Health_HEALTH_STOPPED &&
			!slices.ContainsFunc(h.rec.Gpus, isBarred) {
			s.removeHost(h, "is forgotten") // it has left, and was known only because it was closed
		}
		s.settle()
		answer.Scheduling, answer.Number = h.rec.Scheduling, s.core.Number
		return &musterv1.Outcome{Body: &musterv1.Outcome_ScheduleHost{ScheduleHost: answer}}
	})
}

func refuseNoHost(name string) *musterv1.Outcome {
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "host", "there is no host %.80q: `muster hosts` lists them", name)
}

// setScheduling opens or closes a host. caller is empty if a rule does that.
func (s *State) setScheduling(h *host, state musterv1.Scheduling_State, reason, caller string) {
	s.putScheduling(h, &musterv1.Scheduling{State: state, Reason: reason, Caller: caller})
}

// putScheduling completes c, and stores it.
func (s *State) putScheduling(h *host, c *musterv1.Scheduling) {
	reason := c.Reason
	c.Reason, c.SinceNs, c.SinceUnixMs = clip(reason), s.core.ClockNs, s.entry.wallMs
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling = c })
	s.offer(h)
	s.forgetLater(h)
	s.reviewMoves(h)
	text := SchedulingName(c.State)
	if h.awaitsDrain() {
		text += fmt.Sprintf(", and is drained in %v", s.drainIn(h))
	}
	if reason != "" {
		text += ": " + reason
	}
	s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is "+text)
}

// drain stops the worlds that run on a host, and returns the operation and their names. Worlds with
// a restart policy start again on other hosts.
func (s *State) drain(h *host, q *musterv1.ScheduleHostRequest) (operation uint64, names []string) {
	s.vacateIdle(h)
	s.grantGrace(h, q.GetProcTimeoutNs())
	var endings []ending
	for i, p := range h.places {
		if i > 0 && h.places[i-1].World == p.World {
			continue
		}
		w := s.worlds[p.World]
		if s.cutStop(w); w.rec.Stop != 0 {
			continue
		}
		names = append(names, p.World)
		endings = append(endings, s.leave(w, h, q.GetReason()))
	}
	if len(endings) == 0 {
		return 0, nil
	}
	return s.beginStop(endings, false, q.GetProcTimeoutNs(), endings[0].world.rec.FirstCause.Text), names
}

// grantGrace stores the grace of a drain, if it has one.
func (s *State) grantGrace(h *host, graceNs int64) {
	if graceNs == 0 || !s.follows(BoundsHolding) {
		return
	}
	graceNs = s.allowedGrace(graceNs + s.core.ClockNs - h.rec.Scheduling.SinceNs)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling.GraceNs = min(graceNs, maxClock) })
}

// vacateIdle takes the places from a host in which all programs have ended.
func (s *State) vacateIdle(h *host) {
	if !s.follows(drainVacatesIdlePlaces) {
		return
	}
	for _, p := range slices.Clone(h.places) {
		if w := s.worlds[p.World]; w.rec.Stop == 0 && s.hasEnded(w, p) {
			s.vacate(w, p)
			s.wait(w)
		}
	}
}

// hasEnded reports whether the programs of all ranks of a place have ended.
func (s *State) hasEnded(w *world, p *musterv1.PlaceRecord) bool {
	for rank, to := RanksOf(w.rec, p.Place); rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() != musterv1.Assignment_STATE_ENDED {
			return false
		}
	}
	return true
}

// leave returns how w leaves a host that is drained: it ends, or with a restart policy its ranks
// start again on other hosts.
func (s *State) leave(w *world, h *host, why string) ending {
	reason := fmt.Sprintf("host %s is drained", h.name)
	if why != "" {
		reason += ": " + why
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_HOST, reason))
	if w.rec.Spec.GetRestart() == nil {
		return ending{world: w, end: stopped(reason)}
	}
	return ending{world: w, restarting: s.ranksToRenew(w)}
}

// takeBack lets another host have a place, unless the present one has accepted a rank there.
func (s *State) takeBack(w *world, p *musterv1.PlaceRecord) {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() > musterv1.Assignment_STATE_ASSIGNED {
			return
		}
	}
	for rank := from; rank < to; rank++ {
		if slot, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() {
			s.unassign(w, slot, rec)
		}
	}
	s.vacate(w, p)
	s.wait(w)
}

// SchedulingName returns a scheduling state as the command line shows it.
func SchedulingName(state musterv1.Scheduling_State) string {
	switch state {
	case musterv1.Scheduling_STATE_CORDONED:
		return "cordoned"
	case musterv1.Scheduling_STATE_DRAINING:
		return "draining"
	}
	return "open"
}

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

// fitsDrainPlan checks the plan in a stored host.
func fitsDrainPlan(c *musterv1.Scheduling) bool {
	by, grace := c.GetDrainByNs(), c.GetDrainGraceNs()
	return min(by, grace) >= 0 && max(by, grace) <= maxTimeout && (by == 0 || c.State == musterv1.Scheduling_STATE_CORDONED)
}

// fitsMove checks the move in a stored world.
func (s *State) fitsMove(m *musterv1.PlannedMove) bool {
	return fits(m, MaxName) && s.arePast(m.GetNoticeNs()) && m.GetDeadlineNs() >= -maxClock && m.GetDeadlineNs() <= s.core.ClockNs+maxTimeout
}
