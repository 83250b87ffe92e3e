package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// The mass-expiry brake: if many agents fall silent at once, the network is more likely at fault
// than every agent. While the brake is on, no member expires, no order is undeliverable and no
// world is evicted. An operator releases the brake, or it is released after one lease. It is armed
// again when few agents are silent.

// Brake returns the state of the brake. The caller must not change it.
func (s *State) Brake() *musterv1.Brake {
	if s.core.Brake == nil {
		return &musterv1.Brake{}
	}
	return s.core.Brake
}

// Braked reports whether the brake is on.
func (s *State) Braked() bool { return s.core.Brake.GetState() == musterv1.Brake_STATE_ON }

// Agents counts the agents in the slots [from, to), and those that are silent at a time. An agent
// is a host, or a supervised member that has had a session; the ranks that a host runs count with
// it. During a grace agents may be silent for longer.
func (s *State) Agents(from, to Slot, nowNs int64) (agents, silent uint32) {
	grace := int64(0)
	if nowNs <= s.core.GraceUntilNs {
		grace = s.core.Settings.GetGraceNs()
	}
	for slot := from; slot < min(to, s.Slots()); slot++ {
		rec := s.recs.at(slot)
		if !rec.isAlive() || !isSupervised(rec) || rec.isHosted() || !rec.greeted {
			continue
		}
		agents++
		if nowNs-s.lastReport.at(slot) > silenceNs(rec.timeouts)+grace {
			silent++
		}
	}
	return agents, silent
}

// silenceNs returns how long an agent may not report before it counts as silent: two intervals, or
// half its lease if that is shorter. Agents that are cut off together sent their last reports
// within one interval, and a lease is at least two. So all of them are silent before the first one
// expires.
func silenceNs(t *musterv1.Timeouts) int64 {
	return min(2*t.GetReportIntervalNs(), t.GetLeaseNs()/2)
}

// IsMassSilence reports whether so many agents are silent that the brake must be on.
func (s *State) IsMassSilence(agents, silent uint32) bool {
	settings := s.core.Settings
	return silent > 0 && silent >= settings.GetBrakeMinimum() && uint64(silent)*100 > uint64(settings.GetBrakePercent())*uint64(agents)
}

// IsQuiet reports whether so few agents are silent that a released brake can be armed again: less
// than half the share of a mass silence.
func (s *State) IsQuiet(agents, silent uint32) bool {
	return agents == 0 || uint64(silent)*200 < uint64(s.core.Settings.GetBrakePercent())*uint64(agents)
}

// BrakeEnds returns the clock after which a brake that is on is released.
func (s *State) BrakeEnds() int64 {
	return s.withGrace(s.core.Brake.GetSinceNs() + s.core.Settings.GetTimeouts().GetLeaseNs())
}

// applyBrake moves the brake as the leader's count of silent agents requires, if that is still
// allowed.
func (s *State) applyBrake(c *musterv1.BrakeChange) *musterv1.Outcome {
	state := s.Brake().State
	counts := fmt.Sprintf("%d of %d agents are silent", c.GetSilent(), c.GetAgents())
	switch c.GetTo() {
	case musterv1.Brake_STATE_ON:
		if state == musterv1.Brake_STATE_UNSPECIFIED && s.IsMassSilence(c.GetAgents(), c.GetSilent()) {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), fmt.Sprintf("%s: no member expires for %v, unless the alarm is released",
				counts, nanoseconds(s.core.Settings.GetTimeouts().GetLeaseNs())))
		}
	case musterv1.Brake_STATE_RELEASED:
		if state == musterv1.Brake_STATE_ON && s.entry.stampNs > s.BrakeEnds() {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), "after one lease: silent members expire")
		}
	default:
		if state == musterv1.Brake_STATE_RELEASED && s.IsQuiet(c.GetAgents(), c.GetSilent()) {
			s.setBrake(c.GetTo(), c.GetAgents(), c.GetSilent(), counts)
		}
	}
	return &musterv1.Outcome{}
}

// applyReleaseAlarm releases the brake.
func (s *State) applyReleaseAlarm(q *musterv1.ReleaseAlarmRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if !s.Braked() {
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "the mass-expiry brake is not on: there is nothing to release")
		}
		s.setBrake(musterv1.Brake_STATE_RELEASED, s.core.Brake.Agents, s.core.Brake.Silent, "by an operator: silent members expire")
		return &musterv1.Outcome{Body: &musterv1.Outcome_ReleaseAlarm{ReleaseAlarm: &musterv1.ReleaseAlarmResponse{
			Brake: s.core.Brake, Number: s.core.Number,
		}}}
	})
}

func (s *State) setBrake(to musterv1.Brake_State, agents, silent uint32, why string) {
	s.core.Brake = &musterv1.Brake{State: to, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Silent: silent, Agents: agents}
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_BRAKE, Text: BrakeName(to) + ": " + why})
}

// BrakeName returns a state of the brake as the command line shows it.
func BrakeName(state musterv1.Brake_State) string {
	switch state {
	case musterv1.Brake_STATE_ON:
		return "on"
	case musterv1.Brake_STATE_RELEASED:
		return "released"
	}
	return "armed"
}
