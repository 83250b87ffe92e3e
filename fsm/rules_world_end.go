package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// endWorld ends a world. Its members are removed, its name becomes free, and its record is kept for
// a while.
func (s *State) endWorld(w *world, status musterv1.Status, reason string) {
	s.cordonOffender(w)
	s.noteTaskHosts(w, status)
	s.keepOutcomes(w)
	for _, slot := range w.members.from(0) {
		s.verdict(s.recs.at(slot).ref(), musterv1.Verdict_KIND_ENDED, status)
		s.dropMember(w, slot)
	}
	s.announceEnd(w, status)
	s.leaveGang(w)
	s.dropClaim(w)
	s.dropGrowth(w)
	s.charge(w)
	totals := s.closeTotals(w)
	s.setCondition(w, status, reason)
	rec := proto.CloneOf(w.rec)
	rec.Totals = totals
	rec.Ended, rec.Preemption, rec.FormerHosts, rec.HostsWithoutUser = s.core.Number, nil, nil, nil
	s.stopClock(rec)
	s.dropWorld(w)
	s.movedWorld(rec)
	s.addEnded(rec)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: rec}})
	s.armTimer(TimerRetention, rec)
	s.endReplica(rec)
	s.resolveDependents("world", rec.Generation, rec.Condition)
	s.dropSurplusEnded()
	s.dropSurplusOutcomes()
}

// announceEnd adds to the effects which hosts must learn that w has ended.
func (s *State) announceEnd(w *world, status musterv1.Status) {
	ended := EndedWorld{WorldEnded: &musterv1.WorldEnded{World: w.rec.World, Generation: w.rec.Generation, Status: status}}
	for _, h := range sorted(s.hostsOf(w)) {
		ended.Hosts = append(ended.Hosts, s.hostRecord(h).ref())
	}
	s.entry.effects.Ended = append(s.entry.effects.Ended, ended)
}

// removeWorld removes a world that was never created, once its last member has left. No record is
// kept.
func (s *State) removeWorld(w *world) {
	s.dropWorld(w)
	s.core.LastWorldDropped = s.core.Number
	s.entry.digest.dropped("world", w.rec)
	delete(s.events.worlds, w.rec.Generation)
	s.emitDropped(w.rec, "has no member left")
}

// dropSurplusEnded drops the oldest records of ended worlds beyond the number that the settings
// allow.
func (s *State) dropSurplusEnded() {
	for len(s.ended) > int(s.core.Settings.GetEndedWorlds()) {
		s.dropEnded(s.surplusEnded())
	}
}

// dropOf describes the record of a world that was just dropped, so that hosts can delete its logs.
// Only dropSurplusEnded leaves the list of ended worlds full.
func (s *State) dropOf(rec *musterv1.WorldRecord) *musterv1.WorldDrop {
	if rec.Ended == 0 || !s.follows(dropsDescribeWorlds) {
		return nil
	}
	return &musterv1.WorldDrop{
		Created: rec.Created, Displaced: len(s.ended) >= int(s.core.Settings.GetEndedWorlds()), AgeNs: s.core.ClockNs - rec.Condition.SinceNs,
	}
}

// refuseNoWorld refuses a request for a world that is not living.
func (s *State) refuseNoWorld(name string) *musterv1.Outcome {
	if old := s.latestEnded(name); old != nil {
		return refuse(musterv1.Reason_REASON_WORLD_ENDED, "world %s has ended (%s, generation %d): create it again with `replace ended`",
			name, StatusName(old.Condition.Status), old.Generation)
	}
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name)
}

// applyDeleteWorld drops the records of all ended generations of a world.
func (s *State) applyDeleteWorld(q *musterv1.DeleteWorldRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		name := q.GetWorld()
		if w := s.worlds[name]; w != nil {
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "world %s is %s: stop it first, and delete it when it has ended", name,
				StatusName(w.rec.Condition.Status))
		}
		n := uint32(0)
		for i := len(s.ended) - 1; i >= 0; i-- {
			if r := s.entry.rights; s.ended[i].World == name && r.covers(s.ended[i].Team) && r.mayChange(s.ended[i]) {
				s.recordWorld(s.ended[i], true)
				s.deleteEnded(i)
				n++
			}
		}
		if n == 0 {
			return refuseField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name)
		}
		return &musterv1.Outcome{Body: &musterv1.Outcome_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldResponse{Generations: n, Number: s.core.Number}}}
	})
}

// hostsOf returns the hosts that have a place of w or are reserved for it, by number. w may be nil.
func (s *State) hostsOf(w *world) map[uint32]*host {
	hosts := map[uint32]*host{}
	if w == nil {
		return hosts
	}
	for _, p := range w.places.Values() {
		hosts[p.Host] = s.hostAt(p.Host)
	}
	for _, h := range w.reserved.Values() {
		hosts[h.rec.Number] = h
	}
	return hosts
}
