package fsm

import (
	"fmt"
	"slices"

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
