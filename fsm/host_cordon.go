package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A host gets no new ranks while it is cordoned or draining. Operators request that, and failures
// on the host cause it.

// maxFailures is the number of failures that the record of a host lists.
const maxFailures = 16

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
		answer := &musterv1.ScheduleHostResponse{}
		if h.rec.Scheduling.GetState() != q.GetState() || h.rec.Scheduling.GetReason() != clip(q.GetReason()) {
			s.setScheduling(h, q.GetState(), q.GetReason(), s.entry.caller)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && len(h.rec.Failures) > 0 {
			s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures = nil })
		}
		if q.GetState() == musterv1.Scheduling_STATE_DRAINING {
			answer.Operation, answer.Worlds = s.drain(h, q)
		}
		if q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && s.hostRecord(h).health == musterv1.Health_HEALTH_STOPPED {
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
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Scheduling = &musterv1.Scheduling{
			State: state, Reason: clip(reason), SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Caller: caller,
		}
	})
	s.offer(h)
	s.forgetLater(h)
	text := SchedulingName(state)
	if reason != "" {
		text += ": " + reason
	}
	s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is "+text)
}

// drain stops the worlds that run on a host, and returns the operation and their names. Worlds with
// a restart policy start again on other hosts.
func (s *State) drain(h *host, q *musterv1.ScheduleHostRequest) (operation uint64, names []string) {
	var endings []ending
	for _, p := range h.places {
		w := s.worlds[p.World]
		if w.rec.Stop != 0 || len(names) > 0 && names[len(names)-1] == p.World {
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

// withdrawFailure removes what noteFailure has noted about w at a time.
func (s *State) withdrawFailure(h *host, w *world, atNs int64) {
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = slices.DeleteFunc(rec.Failures, func(f *musterv1.HostFailure) bool { return f.World == w.rec.World && f.AtNs == atNs })
	})
}

// noteFailure notes that a world's trouble began on a host. Equal failures at one moment count
// once: a lost host is one failure, however many worlds it had.
func (s *State) noteFailure(h *host, w *world, text string) {
	kept, text := h.rec.Failures, clip(text)
	if n := len(kept); n > 0 && kept[n-1].AtNs == s.core.ClockNs && kept[n-1].Text == text {
		return
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = append(slices.Clone(kept[max(0, len(kept)-maxFailures+1):]), &musterv1.HostFailure{
			World: w.rec.World, Text: text, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs,
		})
	})
}

// recentFailures returns the failures of the last 24 hours.
func (s *State) recentFailures(h *host) []*musterv1.HostFailure {
	return slices.DeleteFunc(slices.Clone(h.rec.Failures), func(f *musterv1.HostFailure) bool { return s.core.ClockNs-f.AtNs > failuresNs })
}

// cordonOffender cordons the host on which w's trouble began, if that has happened too often. Call
// it when the cause is final: blameHost may withdraw it before.
func (s *State) cordonOffender(w *world) {
	h, limit := s.pool.byName[w.rec.FirstCause.GetMachine()], int(s.core.Settings.GetMaxHostFailures())
	if h == nil || limit == 0 || h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		return
	}
	if recent := s.recentFailures(h); len(recent) >= limit {
		last := recent[len(recent)-1]
		s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED,
			fmt.Sprintf("%s within 24 hours, the last in world %s: %s", plural(uint32(len(recent)), "failure"), last.World, last.Text), "")
	}
}

// hostUnfit closes a host that has failed its check for a rank of w, and gives the place to another
// one if no other rank there has started. The place stays until the host has refused all ranks
// there, since it may be starting them. It returns false if the rank has failed.
func (s *State) hostUnfit(w *world, slot Slot, rec *record, why string) (released bool) {
	p, ok := w.places.Get(placeOf(w.rec.Spec, rec.rank))
	if !ok {
		return false
	}
	if h := s.hostAt(p.Host); h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED, why, "")
	}
	from, to := ranksOf(w.rec.Spec, p.Place)
	ordered := 0
	for rank := from; rank < to; rank++ {
		_, other := s.lookup(id.Worker(w.rec.World, rank))
		if other.assigned() > musterv1.Assignment_STATE_ACCEPTED {
			return false
		}
		if other.isHosted() && other.order != 0 {
			ordered++
		}
	}
	s.unassign(w, slot, rec)
	if ordered == 1 { // only this one
		s.vacate(w, p)
		s.wait(w)
	}
	return true
}

// orderRefused orders a host again to start what it has refused of a place, now that it has started
// another rank there, or that one has ended.
func (s *State) orderRefused(w *world, rank uint32) {
	p, ok := w.places.Get(placeOf(w.rec.Spec, rank))
	if !ok {
		return
	}
	h := s.hostAt(p.Host)
	if h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		return // it has refused nothing
	}
	from, to := ranksOf(w.rec.Spec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order == 0 {
			s.scheduleSpawns(w)
			return
		}
	}
}

// takeBack lets another host have a place, unless the present one has accepted a rank there.
func (s *State) takeBack(w *world, p *musterv1.PlaceRecord) {
	from, to := ranksOf(w.rec.Spec, p.Place)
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
