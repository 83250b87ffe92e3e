package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// applyJoin makes the caller a member. A repeated join, known by its nonce, gets the same answer
// again. A join that was delayed has no effect: it is refused as stale if its seat has changed
// since the caller first sent it.
func (s *State) applyJoin(j *musterv1.JoinRequest) *musterv1.Outcome {
	number := s.draw()
	m := id.Worker(j.GetWorld(), j.GetRank())
	if m.Rank >= id.MaxProcs {
		return refuseField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "rank", "rank %d: must be below %d", m.Rank, id.MaxProcs)
	}
	if out := checkJoiner(j); out != nil {
		return out
	}
	if j.Issued == 0 {
		if out := s.checkRequestShare(); out != nil {
			return out
		}
	}
	j = s.numbered(j, number)
	if j.Role == musterv1.Role_ROLE_HOST {
		return s.joinPool(j)
	}
	w := s.worlds[m.World]
	if out := s.checkGeneration(w, j); out != nil {
		return out
	}
	if out := s.repeatedJoin(m, j); out != nil {
		return out
	}
	if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return s.refusePhase()
	}
	if _, present := s.lookup(m); present.isHosted() {
		return s.joinAssigned(w, present, j)
	}
	if j.Issued < s.core.RestoreEpoch {
		return s.refuseStale(m) // it belongs to a history that a restore has replaced
	}
	if j.GetMode() == musterv1.Mode_MODE_DETACHED {
		return s.joinDetached(j, m)
	}
	if out := s.checkJoin(w, j, m); out != nil {
		return out
	}
	if out := cmp.Or(s.checkSeat(w, j, m), s.checkJoinShare(m)); out != nil {
		return out
	}
	if w == nil {
		if out := s.checkWorldCount(); out != nil {
			return out
		}
		w = s.createWorld(m.World, number, nil)
	}
	s.own(w)
	return s.admit(w, m, j)
}

// repeatedJoin returns the answer to a join that was applied before; nil if it was not.
func (s *State) repeatedJoin(m id.Seat, j *musterv1.JoinRequest) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil && present.joinedWith(j.Nonce) {
		return s.joined(s.worlds[m.World].rec.Generation, present)
	}
	if present := s.detached[m]; present != nil && present.joinedWith(j.Nonce) {
		return s.joined(0, present)
	}
	return nil
}

// checkGeneration refuses a join that names a generation other than w's, which may be nil. Another
// generation is another world, even under the same name.
func (s *State) checkGeneration(w *world, j *musterv1.JoinRequest) *musterv1.Outcome {
	// After a restore two worlds may have the same generation: the one that the caller knows from
	// before, and one that was created in this epoch.
	sameHistory := j.Epoch == 0 || j.Epoch == s.core.Epoch || w != nil && w.rec.Created < s.core.Epoch
	if j.Generation == 0 || w != nil && w.rec.Generation == j.Generation && sameHistory {
		return nil
	}
	for _, old := range s.ended {
		if old.World == j.World && old.Generation == j.Generation {
			return refuse(musterv1.Reason_REASON_WORLD_ENDED, "world %s (generation %d) has ended (%s)", j.World, j.Generation,
				StatusName(old.Condition.Status))
		}
	}
	why := "it has ended, and its record was deleted"
	if j.Epoch != s.core.Epoch {
		why = "a restored state or a new cluster does not have it"
	}
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "generation", "world %s (generation %d) is gone: %s; create it again if you still need it",
		j.World, j.Generation, why)
}

// checkJoin refuses a join that the world, which may be nil, does not allow.
func (s *State) checkJoin(w *world, j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	if w == nil {
		if old := s.latestEnded(m.World); old != nil {
			return refuse(musterv1.Reason_REASON_WORLD_ENDED,
				"world %s has ended (%s, generation %d): create it again with `replace ended` to use its name",
				m.World, StatusName(old.Condition.Status), old.Generation)
		}
		return s.refuseNameOfJob(m.World)
	}
	if w.rec.Stop != 0 {
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "world %s is stopping: no process may join it", m.World)
	}
	if n, definite := wanted(w.rec.Spec); definite && m.Rank >= n {
		return refuseField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "rank",
			"rank %d is outside world %s, whose shape has ranks 0 to %d", m.Rank, m.World, n-1)
	}
	return nil
}

// checkSeat refuses a join that is older than the last change of its seat, or whose seat another
// member holds.
func (s *State) checkSeat(w *world, j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	if old := s.detached[m]; old != nil && old.incarnation > j.Issued {
		return s.refuseStale(m)
	}
	slot, present := s.lookup(m)
	if present == nil {
		removed := s.core.LastWorldDropped
		if w != nil {
			removed = w.rec.LastRemoval
		}
		if removed > j.Issued {
			return s.refuseStale(m)
		}
		return nil
	}
	if present.incarnation > j.Issued {
		return s.refuseStale(m)
	}
	lastReport := s.lastReport.at(slot)
	deadline := s.expiryDeadline(present, lastReport)
	held := present.isAlive() && s.core.ClockNs <= deadline
	// The leader found the holder gone. If it came back since, it has reported.
	gone := j.HolderGoneNs != 0 && j.HolderGoneNs == lastReport
	if held && present.key() != j.Key && !j.TakeOver && !gone {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is held by incarnation %d on machine %q, and its lease still runs: stop that process, wait %v, or join with take over",
			m, present.incarnation, present.machine(), nanoseconds(deadline-s.core.ClockNs))
	}
	return nil
}

// admit gives a seat to the caller, under a new incarnation.
func (s *State) admit(w *world, m id.Seat, j *musterv1.JoinRequest) *musterv1.Outcome {
	_, present := s.lookup(m)
	if present != nil {
		s.supersede(w, present)
	}
	s.supersedeDetached(m)
	mode := musterv1.Mode_MODE_MANAGED_BY_SYSTEM
	if j.Mode == musterv1.Mode_MODE_MANAGING_SYSTEM {
		mode = j.Mode
	}
	rec := s.recordOfJoin(m, mode, j, w.rec.Timeouts)
	s.putAlive(w, rec)
	s.gather(w, musterv1.Event_KIND_PROC_JOINED, rec, "on ", "")
	if mode == musterv1.Mode_MODE_MANAGING_SYSTEM {
		s.because(w, fmt.Sprintf("rank %d was taken by a member that manages the system", m.Rank))
	}
	return s.joined(w.rec.Generation, rec)
}

// putAlive stores rec as a member that is Alive and has a new lease.
func (s *State) putAlive(w *world, rec *record) {
	rec.health = musterv1.Health_HEALTH_ALIVE
	slot := s.putMember(w, rec, s.core.ClockNs)
	s.timer(Timer{AtNs: s.expiryDeadline(rec, s.core.ClockNs), Kind: TimerMember, Slot: slot, ID: rec.incarnation})
}

// recordOfJoin makes the record of a caller that joins.
func (s *State) recordOfJoin(m id.Seat, mode musterv1.Mode, j *musterv1.JoinRequest, timeouts *musterv1.Timeouts) *record {
	labels := slices.Clone(j.Labels)
	slices.SortFunc(labels, func(a, b *musterv1.Label) int { return strings.Compare(a.Key, b.Key) })
	s.shared.labels(labels)
	rec := s.newRecord(m, mode, timeouts)
	rec.machineName, rec.health = s.shared.pointer(j.Machine), musterv1.Health_HEALTH_ALIVE
	rec.setTexts(j.Key, j.Address, j.Nonce)
	rec.setLabels(labels)
	return rec
}

// supersede ends the present incarnation of a seat; the caller stores the next one.
func (s *State) supersede(w *world, present *record) {
	text := fmt.Sprintf("incarnation %d on %s", present.incarnation, present.machine())
	if !present.isAlive() {
		text += ", was " + HealthName(present.health)
		if present.cause() != "" {
			text += ": " + present.cause()
		}
	}
	s.emitMember(w, musterv1.Event_KIND_PROC_SUPERSEDED, present, text)
	s.verdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
}

func (s *State) joined(generation uint64, rec *record) *musterv1.Outcome {
	s.settle()
	// One allocation instead of five: every join needs an answer.
	o := &struct {
		musterv1.Outcome
		body musterv1.Outcome_Join
		join musterv1.JoinResponse
		proc musterv1.ProcRef
	}{}
	p, j := &o.proc, &o.join
	p.World, p.Role, p.Rank, p.Incarnation = rec.world(), rec.role(), rec.rank, rec.incarnation
	j.Proc, j.Timeouts, j.Generation, j.HighestOrder = p, rec.timeouts, generation, rec.highestOrder()
	j.Number, j.Epoch = s.core.Number, s.core.Epoch
	if s.core.Settings.GetOrphanStop() {
		j.OrphanNs = s.core.Settings.GetOrphanNs()
	}
	o.body.Join, o.Body = j, &o.body
	return &o.Outcome
}

// applyLeave ends a membership, whatever its health. A program that a host runs keeps running: it
// only stops speaking for itself, and its host reports how it ends.
func (s *State) applyLeave(l *musterv1.LeaveRequest) *musterv1.Outcome {
	s.draw()
	rec := s.joinedAs(l.Proc)
	speaks := rec != nil && (!rec.isHosted() || rec.claimed)
	if speaks && !rec.joinedWith(l.Nonce) {
		return refuse(musterv1.Reason_REASON_SUPERSEDED,
			"%s cannot leave: another process joined as incarnation %d, and only that one may leave", rec.seat(), rec.incarnation)
	}
	switch {
	case !speaks:
	case rec.role() == musterv1.Role_ROLE_HOST:
		s.hostLeft(rec)
	case rec.mode() == musterv1.Mode_MODE_DETACHED:
		s.dropDetached(rec.seat())
		s.targetDone(nil, rec.ref(), "left")
	case rec.isHosted():
		s.unclaim(s.worlds[rec.world()], rec)
	default:
		s.removeMember(s.worlds[rec.world()], rec)
	}
	s.settle()
	return &musterv1.Outcome{Body: &musterv1.Outcome_Leave{Leave: &musterv1.LeaveResponse{Removed: speaks, Number: s.core.Number}}}
}

// removeMember takes a member that leaves out of its world.
func (s *State) removeMember(w *world, rec *record) {
	m := rec.seat()
	slot, _ := s.lookup(m)
	s.dropMember(w, slot)
	text := "left"
	if !rec.isAlive() {
		text = "left, was " + HealthName(rec.health)
	}
	s.emitMember(w, musterv1.Event_KIND_PROC_LEFT, rec, text)
	s.dateRemoval(w)
	s.targetDone(w, rec.ref(), "left")
	s.because(w, fmt.Sprintf("rank %d left", m.Rank))
}

// dateRemoval notes when the last member of w was removed, so that older joins are refused as
// stale.
func (s *State) dateRemoval(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LastRemoval = s.core.Number })
}

func (s *State) refuseStale(m id.Seat) *musterv1.Outcome {
	return s.refuseNumber(musterv1.Reason_REASON_STALE,
		"%s has changed since the request was first sent (number %d now): send it again with issued = that number if you still mean it",
		m, s.core.Number)
}

func (s *State) refusePhase() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_SYSTEM_STOPPING, "the system is %s: no member may join, and no world may be created", PhaseName(s.core.Phase))
}

// verdict sends an incarnation at once what its next report would return.
func (s *State) verdict(p *musterv1.ProcRef, kind musterv1.Verdict_Kind, status musterv1.Status) {
	s.entry.effects.Verdicts = append(s.entry.effects.Verdicts, &musterv1.Verdict{Proc: p, Kind: kind, Status: status})
}

// A program that a host runs may join as its rank: it claims the rank, and speaks for itself from
// then on. When it leaves, its host speaks for it again.

// joinAssigned applies a join as a rank that a host runs. Only the program of the run may join: it
// has the pass.
func (s *State) joinAssigned(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	m := present.seat()
	if present.assigned() == musterv1.Assignment_STATE_ENDED || !s.hasPass(w, present, j.Pass) {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is run by host %q (incarnation %d): only the program that the host started may join as it", m,
			present.machine(), present.incarnation)
	}
	if out := s.checkJoin(w, j, m); out != nil {
		return out
	}
	if !isLost(present) && hasBegun(present) && !present.isAlive() {
		return refuse(musterv1.Reason_REASON_SUPERSEDED, "%s is already %s: its program can no longer join", m, HealthName(present.health))
	}
	if j.Issued < max(present.extras().claimNumber, s.core.RestoreEpoch) {
		return s.refuseStale(m)
	}
	return s.claim(w, present, j)
}

// claim lets a program speak for its rank. A rank that was lost gets a new incarnation.
func (s *State) claim(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	s.cancelSpawn(w, present)
	rec := present.clone()
	text := "its program, on "
	if isLost(present) {
		s.supersede(w, present)
		rec.incarnation = s.draw()
		rec.setHealth(musterv1.Health_HEALTH_ALIVE, "")
		rec.setFailedActors(nil, 0)
		text = "again, on "
	}
	rec.setAssigned(musterv1.Assignment_STATE_STARTED)
	rec.setTexts("", j.Address, j.Nonce)
	rec.setLabels(j.Labels)
	rec.setHighestOrder(max(rec.highestOrder(), rec.order))
	rec.setClaimed(true, s.core.Number)
	s.putAlive(w, rec)
	s.gather(w, musterv1.Event_KIND_PROC_JOINED, rec, text, "")
	return s.joined(w.rec.Generation, rec)
}

// unclaim gives a rank back to its host when its program leaves. A stop order that the program has
// not answered goes to the host.
func (s *State) unclaim(w *world, present *record) {
	rec := s.returned(present)
	if host := s.hostRecord(s.hostOf(w, rec.rank)); rec.isAlive() && !host.isAlive() {
		rec.setHealth(musterv1.Health_HEALTH_EXPIRED, "its host was lost")
	}
	s.putMember(w, rec, s.core.ClockNs)
	s.emitMember(w, musterv1.Event_KIND_PROC_LEFT, rec, "its program keeps running on "+rec.machine())
	if op, i := s.openTarget(w, rec.ref()); op != nil && op.targets[i].Via == nil {
		s.stopThroughHost(op, w, i)
	}
}

// Detached members only have an address. They belong to no world and are not supervised.

// maxDetached bounds the number of Detached members.
const maxDetached = 1 << 17

// joinDetached stores the caller as a Detached member.
func (s *State) joinDetached(j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is a member of its world (incarnation %d): a detached member cannot take its place", m, present.incarnation)
	}
	removed := s.core.LastDetachedRemoval
	present := s.detached[m]
	if present != nil {
		removed = present.incarnation
	}
	if removed > j.Issued {
		return s.refuseStale(m)
	}
	if present == nil && len(s.detached) >= maxDetached {
		return refuse(musterv1.Reason_REASON_FULL, "there are %d detached members: let some leave", len(s.detached))
	}
	if present == nil {
		held := countOf(s.detached, func(rec *record) string { return rec.extras().team })
		if out := s.checkShare("detached members", 1, len(s.detached), maxDetached, held); out != nil {
			return out
		}
	}
	if present != nil {
		s.verdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
	rec := s.recordOfJoin(m, musterv1.Mode_MODE_DETACHED, j, s.core.Settings.GetTimeouts())
	rec.setTeam(s.entry.rights.Team)
	s.putDetached(rec)
	return s.joined(0, rec)
}

// supersedeDetached takes a seat from its Detached member, if it has one.
func (s *State) supersedeDetached(m id.Seat) {
	if old := s.detached[m]; old != nil {
		s.dropDetached(m)
		s.verdict(old.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
}

// holder returns the record of the member that holds a seat, Detached or not; nil if it is vacant.
func (s *State) holder(m id.Seat) *record {
	if _, rec := s.lookup(m); rec != nil {
		return rec
	}
	return s.detached[m]
}

// moved reports to the leader that the address or the incarnation of a worker has changed.
func (s *State) moved(rec *record) {
	if rec.role() != musterv1.Role_ROLE_HOST {
		s.entry.effects.Moved = append(s.entry.effects.Moved, rec.ref())
	}
}

// movedWorld is moved for all workers of a world that gets an address, or loses it.
func (s *State) movedWorld(rec *musterv1.WorldRecord) {
	if rec.Spec.GetAddress() != "" {
		s.entry.effects.MovedWorlds = append(s.entry.effects.MovedWorlds, rec.World)
	}
}

// hasMoved reports whether the holder of a seat, nil before the first one, has another address or
// incarnation now.
func hasMoved(before, now *record) bool {
	return before == nil || before.incarnation != now.incarnation || before.address() != now.address()
}

// IsDetached reports whether p is a Detached member under its incarnation.
func (s *State) IsDetached(p *musterv1.ProcRef) bool {
	rec := s.detached[id.SeatOf(p)]
	return rec != nil && rec.incarnation == p.GetIncarnation()
}
