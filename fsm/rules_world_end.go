package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file ends worlds, and decides when the state forgets them. A world only ends when it is
// settled (rules_world_status.go), so no world disappears while a command works on it.
//
//	endWorld      All ranks have completed, or a stop that ends the world is over. The state keeps
//	              the record, the events and the outcomes of the ranks (store_outcomes.go).
//	removeWorld   The world was never created, and has no member or reserved host left. The state
//	              keeps nothing.
//
// An ended world has no members and no places, and a new generation may take its name. Its record
// stays until one of these happens:
//
//   - Its retention passes (TimerRetention).
//   - More worlds have ended than the settings allow (dropSurplusEnded).
//   - A caller deletes it (applyDeleteWorld).
//   - A caller deletes its job (rules_job_change.go).
//
// Scripts in testdata: member_ends.txt, retention.txt and join_stale_next_world.txt.

// endWorld ends w with a final status. It removes the members, frees the hosts and the name, and
// keeps the record among those of the ended worlds.
func (s *State) endWorld(w *world, status musterv1.Status, reason string) {
	// Record what has happened, while the world still has its hosts and its members.
	s.cordonFailingHost(w)
	s.noteTaskHosts(w, status)
	s.keepOutcomes(w)
	s.billLostPrograms(w)
	run := s.finalRun(w)

	// Notify the members and the hosts, and give up the room that is kept for the world.
	for _, slot := range w.members.from(0) {
		s.sendVerdict(s.recs.at(slot).ref(), musterv1.Verdict_KIND_ENDED, status)
		s.dropMember(w, slot)
	}
	s.announceEnd(w, status)
	s.leaveGang(w)
	s.dropClaim(w)
	s.dropGrowth(w)

	// Build the final record, without the fields that only a living world needs.
	s.chargeUsage(w)
	s.chargeAccount(w)
	totals := s.closeTotals(w, run)
	s.setCondition(w, status, reason)
	rec := proto.CloneOf(w.rec)
	rec.Totals = totals
	rec.Ended = s.core.Number
	rec.Preemption = nil
	rec.Ledger = nil
	rec.FormerHosts = nil
	rec.HostsWithoutUser = nil
	rec.LateHosts = nil
	rec.Predecessors = nil
	rec.Deferral = nil
	rec.AfterRestore = 0
	s.stopRunClock(rec)
	w.knownEnd.describeIn(rec)

	// Replace the living world by that record.
	s.dropWorld(w)
	s.announceWorldAddresses(rec)
	s.putEndedWorld(rec)
	s.armTimer(TimerRetention, rec)

	// Report the end to the world's job and to dependent jobs. Then enforce the limits on what the
	// state keeps of ended worlds.
	s.noteEndOfReplica(rec)
	s.resolveDependents(s.jobText("world"), rec.Generation, rec.Condition)
	s.dropSurplusEnded()
	s.dropSurplusOutcomes()
}

// announceEnd adds an effect that lists the hosts which must learn that w has ended.
func (s *State) announceEnd(w *world, status musterv1.Status) {
	ended := EndedWorld{
		WorldEnded: &musterv1.WorldEnded{World: w.rec.World, Generation: w.rec.Generation, Status: status},
	}
	for _, h := range sorted(s.hostsOf(w)) {
		ended.Hosts = append(ended.Hosts, s.hostRecord(h).ref())
	}
	s.entry.effects.Ended = append(s.entry.effects.Ended, ended)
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

// removeWorld removes a world that was never created, once it has no member and no reserved host.
// The state keeps no record of it.
func (s *State) removeWorld(w *world) {
	s.dropUncreatedWorld(w)
	s.emitDropped(w.rec, "has no member left", false)
}

// dropSurplusEnded drops records of ended worlds until no more remain than the settings allow.
func (s *State) dropSurplusEnded() {
	for len(s.ended) > int(s.core.Settings.GetEndedWorlds()) {
		s.moveEndedToHistory(s.firstEndedToForget())
	}
}

// applyDeleteWorld drops the records of all ended generations of a world that the caller may
// change. It refuses while a living world has the name.
func (s *State) applyDeleteWorld(q *musterv1.DeleteWorldRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		name := q.GetWorld()
		if w := s.worlds[name]; w != nil {
			return s.refuseJob(musterv1.Reason_REASON_CONTRADICTS,
				"world %s is %s: stop it first, and delete it when it has ended",
				name, StatusName(w.rec.Condition.Status))
		}
		rights := s.entry.rights
		deleted := uint32(0)
		for i := len(s.ended) - 1; i >= 0; i-- { // A deletion shifts the later records.
			rec := s.ended[i]
			if rec.World == name && rights.covers(rec.Team) && rights.mayChange(rec) {
				s.recordWorld(rec, true)
				s.deleteEnded(i, true)
				deleted++
			}
		}
		if deleted == 0 {
			out := s.refuseJobField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name)
			return refuseWith(out, musterv1.Detail_CODE_NO_SUCH_JOB, name)
		}
		return &musterv1.Outcome{Body: &musterv1.Outcome_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldResponse{
			Generations: deleted, Number: s.core.Number,
		}}}
	})
}

// describeWorldDrop describes an ended world whose record was just dropped, so that hosts can
// delete its logs. It returns nil for a world that has not ended.
func (s *State) describeWorldDrop(rec *musterv1.WorldRecord) *musterv1.WorldDrop {
	if rec.Ended == 0 || !s.follows(dropsDescribeWorlds) {
		return nil
	}
	return &musterv1.WorldDrop{
		Created: rec.Created,
		// Only dropSurplusEnded leaves the list of ended worlds full after a drop.
		Displaced: len(s.ended) >= int(s.core.Settings.GetEndedWorlds()),
		AgeNs:     s.core.ClockNs - rec.Condition.SinceNs,
	}
}

// refuseNoWorld refuses a request that names no living world. The refusal distinguishes an ended
// world from an unknown name.
func (s *State) refuseNoWorld(name string) *musterv1.Outcome {
	if old := s.latestEnded(name); old != nil {
		return s.refuseJob(musterv1.Reason_REASON_WORLD_ENDED, "world %s has ended (%s, generation %d): %s",
			name, StatusName(old.Condition.Status), old.Generation,
			s.reworded("create it again with `replace ended`", "'muster again' repeats it"))
	}
	out := s.refuseJobField(musterv1.Reason_REASON_NOT_FOUND, "world", "there is no world %s", name)
	return refuseWith(out, musterv1.Detail_CODE_NO_SUCH_JOB, name)
}
