package fsm

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides who gets a seat, and what happens when its holder leaves.
//
// Four kinds of callers join. The first row that applies decides:
//
//	caller                               function        becomes
//	an agent                             joinPool        a host (rules_pool_hosts.go)
//	a process that names a hosted rank   joinHostedRank  that rank, if it has the pass
//	a process in the mode Detached       joinDetached    a member with an address and no world
//	any other process                    joinByItself    a member of a world
//
// The network may repeat or delay a join, and other processes may want the same seat. Three fields
// of the request settle that:
//
//   - The nonce identifies the join. A repeated join gets its answer again, and changes no seat.
//     The nonce also proves later that a caller is the member, for example when it leaves.
//   - Issued is the number of the state when the caller first sent the join. The join is refused as
//     stale if its seat has changed since. A living caller then sends it again with the present
//     number. A delayed copy has no such caller, so it has no effect.
//   - The key identifies the holder. While a holder's lease runs, a caller with another key gets
//     the seat only in the cases that checkSeat lists.
//
// A seat has at most one holder: a member of the world, or a Detached member. A member of the world
// displaces a Detached member, but never the reverse. A new holder gets a new incarnation, and its
// predecessor gets the verdict SUPERSEDED. Only the program of a hosted rank joins under the
// present incarnation of its seat.
//
// Scripts in testdata: join_one_holder.txt, join_generation.txt, join_stale_after_leave.txt,
// join_stale_next_world.txt, leave.txt, detached.txt. For hosted ranks: hosts_claim.txt,
// hosts_claim_late.txt, hosts_leave.txt.

// applyJoin makes the caller a member. It checks the form of the request, and passes it on to the
// rules for hosts or for workers.
func (s *State) applyJoin(j *musterv1.JoinRequest) *musterv1.Outcome {
	number := s.draw()
	m := id.Worker(j.GetWorld(), j.GetRank())
	if m.Rank >= id.MaxProcs {
		return refuseField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "rank",
			"rank %d: must be below %d", m.Rank, id.MaxProcs)
	}
	if out := checkJoinSize(j); out != nil {
		return out
	}
	if j.Issued == 0 { // the table of requests must then store when this nonce first arrived
		if out := s.checkRequestShare(); out != nil {
			return out
		}
	}
	j = s.withIssuedNumber(j, number)
	if j.Role == musterv1.Role_ROLE_HOST {
		return s.joinPool(j)
	}
	return s.joinAsWorker(j, m, number)
}

// joinAsWorker applies the checks that all workers share, and then the rule for the kind of the
// caller. The command has drawn number.
func (s *State) joinAsWorker(j *musterv1.JoinRequest, m id.Seat, number uint64) *musterv1.Outcome {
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
		return s.joinHostedRank(w, present, j)
	}
	if j.Issued < s.core.RestoreEpoch {
		return s.refuseStale(m) // the join belongs to a history that a restore has replaced
	}
	if j.GetMode() == musterv1.Mode_MODE_DETACHED {
		return s.joinDetached(j, m)
	}
	return s.joinByItself(w, j, m, number)
}

// checkGeneration refuses a join that names a generation other than that of w, which may be nil.
// Another generation is another world, even under the same name.
func (s *State) checkGeneration(w *world, j *musterv1.JoinRequest) *musterv1.Outcome {
	if j.Generation == 0 || s.isWorldNamedByJoin(w, j) {
		return nil
	}
	for _, old := range s.ended {
		if old.World == j.World && old.Generation == j.Generation {
			return refuse(musterv1.Reason_REASON_WORLD_ENDED, "world %s (generation %d) has ended (%s)",
				j.World, j.Generation, StatusName(old.Condition.Status))
		}
	}
	why := "it has ended, and its record was deleted"
	if j.Epoch != s.core.Epoch {
		why = "a restored state or a new cluster does not have it"
	}
	return refuseField(musterv1.Reason_REASON_NOT_FOUND, "generation",
		"world %s (generation %d) is gone: %s; create it again if you still need it", j.World, j.Generation, why)
}

// isWorldNamedByJoin reports whether w, which may be nil, is the world that a join names by its
// generation and epoch.
func (s *State) isWorldNamedByJoin(w *world, j *musterv1.JoinRequest) bool {
	if w == nil || w.rec.Generation != j.Generation {
		return false
	}
	// Generations repeat after a restore. A caller from another epoch cannot mean a world that was
	// created in this epoch.
	isFromOtherEpoch := j.Epoch != 0 && j.Epoch != s.core.Epoch
	return !isFromOtherEpoch || w.rec.Created < s.core.Epoch
}

// repeatedJoin returns the answer to a join that has made the present holder of its seat. It
// returns nil for any other join.
func (s *State) repeatedJoin(m id.Seat, j *musterv1.JoinRequest) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil && present.joinedWith(j.Nonce) {
		return s.answerJoin(s.worlds[m.World].rec.Generation, present)
	}
	if present := s.detached[m]; present != nil && present.joinedWith(j.Nonce) {
		return s.answerJoin(0, present)
	}
	return nil
}

// refusePhase refuses a request that needs a running system.
func (s *State) refusePhase() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_SYSTEM_STOPPING,
		"the system is %s: %s", PhaseName(s.core.Phase),
		s.reworded("no member may join, and no world may be created", "nothing may start or join until 'muster start'"))
}

// refuseStale refuses a join that may be a delayed copy. The refusal contains the number with which
// the caller can send the join again.
func (s *State) refuseStale(m id.Seat) *musterv1.Outcome {
	return s.refuseNumber(musterv1.Reason_REASON_STALE,
		"%s has changed since the request was first sent (number %d now): send it again with issued = that number if you still mean it",
		m, s.core.Number)
}

// Workers that join by themselves.

// joinByItself applies the join of a process that no host runs. If w is nil, the join creates a
// world without a spec, at the number that the command has drawn.
func (s *State) joinByItself(w *world, j *musterv1.JoinRequest, m id.Seat, number uint64) *musterv1.Outcome {
	if out := s.checkWorldAllowsJoin(w, j, m); out != nil {
		return out
	}
	if out := s.checkSeat(w, j, m); out != nil {
		return out
	}
	if out := s.checkJoinShare(m); out != nil {
		return out
	}
	if w == nil {
		if out := s.checkWorldCount(); out != nil {
			return out
		}
		w = s.createWorld(m.World, number, nil)
	}
	s.giveToCallersTeam(w)
	return s.admitWorker(w, m, j)
}

// checkWorldAllowsJoin refuses a join if its world is stopping or does not have the rank. If w is
// nil, it refuses a name that belongs to an ended world or to a job.
func (s *State) checkWorldAllowsJoin(w *world, j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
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
	if size, definite := wantedSize(w.rec.Spec); definite && m.Rank >= size {
		return refuseField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "rank",
			"rank %d is outside world %s, whose shape has ranks 0 to %d", m.Rank, m.World, size-1)
	}
	return nil
}

// checkSeat refuses a join that is stale, or whose seat has a living holder. The caller may replace
// a living holder if it has the same key, asks to take over, or the leader found the holder gone.
func (s *State) checkSeat(w *world, j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	slot, present := s.lookup(m)
	if s.seatChangedSince(w, m, present, j.Issued) {
		return s.refuseStale(m)
	}
	if present == nil {
		return nil
	}
	lastReport := s.lastReport.at(slot)
	deadline := s.expiryDeadline(present, lastReport)
	leaseRuns := present.isAlive() && s.core.ClockNs <= deadline
	// The leader names the last report of a holder that it found gone. A holder that has come back
	// since then has a later report.
	holderIsGone := j.HolderGoneNs != 0 && j.HolderGoneNs == lastReport
	mayReplace := present.key() == j.Key || j.TakeOver || holderIsGone
	if leaseRuns && !mayReplace {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is held by incarnation %d on machine %q, and its lease still runs: stop that process, wait %v, or join with take over",
			m, present.incarnation, present.machine(), nanoseconds(deadline-s.core.ClockNs))
	}
	return nil
}

// seatChangedSince reports whether seat m may have changed its holder after a number. Its world w
// and its member present may be nil. A vacant seat has no record, so the last removal of any member
// of w counts. Without a world, the last drop of any world counts.
func (s *State) seatChangedSince(w *world, m id.Seat, present *record, number uint64) bool {
	if detached := s.detached[m]; detached != nil && detached.incarnation > number {
		return true
	}
	switch {
	case present != nil:
		return present.incarnation > number
	case w != nil:
		return w.rec.LastRemoval > number
	default:
		return s.core.LastWorldDropped > number
	}
}

// admitWorker gives a seat to the caller, under a new incarnation.
func (s *State) admitWorker(w *world, m id.Seat, j *musterv1.JoinRequest) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil {
		s.supersede(w, present)
	}
	s.supersedeDetached(m)
	mode := musterv1.Mode_MODE_MANAGED_BY_SYSTEM
	if j.Mode == musterv1.Mode_MODE_MANAGING_SYSTEM {
		mode = j.Mode
	}
	rec := s.recordOfJoin(m, mode, j, w.rec.Timeouts)
	s.putAlive(w, rec)
	s.gatherEvent(w, musterv1.Event_KIND_PROC_JOINED, rec, "on ", "")
	if mode == musterv1.Mode_MODE_MANAGING_SYSTEM { // such a member does not count toward Live
		s.noteUnhealthyReason(w, fmt.Sprintf("rank %d was taken by a member that manages the system", m.Rank))
	}
	return s.answerJoin(w.rec.Generation, rec)
}

// supersede ends the present incarnation of a seat with an event and a verdict. The caller must
// store the next incarnation.
func (s *State) supersede(w *world, present *record) {
	text := fmt.Sprintf("incarnation %d on %s", present.incarnation, present.machine())
	if !present.isAlive() {
		text += ", was " + HealthName(present.health)
		if present.cause() != "" {
			text += ": " + present.cause()
		}
	}
	s.emitMember(w, musterv1.Event_KIND_PROC_SUPERSEDED, present, text)
	s.sendVerdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
}

// recordOfJoin returns the record of a caller that joins, with a new incarnation and sorted labels.
func (s *State) recordOfJoin(
	m id.Seat, mode musterv1.Mode, j *musterv1.JoinRequest, timeouts *musterv1.Timeouts,
) *record {
	labels := slices.Clone(j.Labels)
	slices.SortFunc(labels, func(a, b *musterv1.Label) int { return strings.Compare(a.Key, b.Key) })
	s.shared.internLabels(labels)
	rec := s.newRecord(m, mode, timeouts)
	rec.machineName = s.shared.pointer(j.Machine)
	rec.health = musterv1.Health_HEALTH_ALIVE
	rec.setTexts(j.Key, j.Address, j.Nonce)
	rec.setLabels(labels)
	return rec
}

// putAlive stores rec as a member that is Alive, and starts its lease.
func (s *State) putAlive(w *world, rec *record) {
	rec.health = musterv1.Health_HEALTH_ALIVE
	slot := s.putMember(w, rec, s.core.ClockNs)
	s.reportTimer(Timer{AtNs: s.expiryDeadline(rec, s.core.ClockNs), Kind: TimerMember, Slot: slot, ID: rec.incarnation})
}

// answerJoin returns the answer to the join that has made rec. It settles first, since the answer
// contains the number of the state. The generation is 0 for a host or a Detached member.
func (s *State) answerJoin(generation uint64, rec *record) *musterv1.Outcome {
	s.settle()
	// Every join needs an answer, so all parts of the answer share one allocation.
	parts := &struct {
		musterv1.Outcome
		body musterv1.Outcome_Join
		join musterv1.JoinResponse
		proc musterv1.ProcRef
	}{}

	proc := &parts.proc
	proc.World = rec.world()
	proc.Role = rec.role()
	proc.Rank = rec.rank
	proc.Incarnation = rec.incarnation

	join := &parts.join
	join.Proc = proc
	join.Timeouts = rec.timeouts
	join.Generation = generation
	join.HighestOrder = rec.highestOrder()
	join.Number = s.core.Number
	join.Epoch = s.core.Epoch
	if s.core.Settings.GetOrphanStop() {
		join.OrphanNs = s.core.Settings.GetOrphanNs()
	}

	parts.body.Join = join
	parts.Body = &parts.body
	return &parts.Outcome
}

// A program that a host runs may join as its rank. From then on it speaks for itself: it has its
// own lease, and receives its own stop orders. Its host still reports how it ends.

// joinHostedRank applies a join as a rank that a host runs. Only the program of the present run may
// join, and it proves that with the pass from its spawn order.
func (s *State) joinHostedRank(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	m := present.seat()
	if present.assigned() == musterv1.Assignment_STATE_ENDED || !s.hasPass(w, present, j.Pass) {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is run by host %q (incarnation %d): only the program that the host started may join as it",
			m, present.machine(), present.incarnation)
	}
	if out := s.checkWorldAllowsJoin(w, j, m); out != nil {
		return out
	}
	if hasFinalHealth(present) {
		return refuse(musterv1.Reason_REASON_SUPERSEDED,
			"%s is already %s: its program can no longer join", m, HealthName(present.health))
	}
	if j.Issued < max(present.extras().joinOrLeaveNumber, s.core.RestoreEpoch) {
		return s.refuseStale(m)
	}
	return s.admitProgram(w, present, j)
}

// admitProgram lets a program speak for its rank. The rank keeps its incarnation, unless it was
// lost.
func (s *State) admitProgram(w *world, present *record, j *musterv1.JoinRequest) *musterv1.Outcome {
	s.cancelSpawn(w, present) // the join can overtake the host's confirmation of that order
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
	rec.setProgramJoined(true, s.core.Number)
	s.putAlive(w, rec)
	s.gatherEvent(w, musterv1.Event_KIND_PROC_JOINED, rec, text, "")
	return s.answerJoin(w.rec.Generation, rec)
}

// A Detached member only has an address. It belongs to no world, and is not supervised.

// maxDetached bounds the number of Detached members.
const maxDetached = 1 << 17

// joinDetached stores the caller as a Detached member. The caller replaces an earlier Detached
// member of its seat, whatever their keys are.
func (s *State) joinDetached(j *musterv1.JoinRequest, m id.Seat) *musterv1.Outcome {
	if _, member := s.lookup(m); member != nil {
		return refuse(musterv1.Reason_REASON_ALREADY_EXISTS,
			"%s is a member of its world (incarnation %d): a detached member cannot take its place",
			m, member.incarnation)
	}
	present := s.detached[m]
	lastChange := s.core.LastDetachedRemoval // of any seat, since a vacant seat has no record
	if present != nil {
		lastChange = present.incarnation
	}
	if lastChange > j.Issued {
		return s.refuseStale(m)
	}
	if present == nil {
		if out := s.checkDetachedCount(); out != nil {
			return out
		}
	} else {
		s.sendVerdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
	rec := s.recordOfJoin(m, musterv1.Mode_MODE_DETACHED, j, s.core.Settings.GetTimeouts())
	rec.setTeam(s.entry.rights.Team)
	s.putDetached(rec)
	return s.answerJoin(0, rec)
}

// checkDetachedCount refuses one more Detached member if their table is full, or if the caller's
// team has used its share of that table.
func (s *State) checkDetachedCount() *musterv1.Outcome {
	if len(s.detached) >= maxDetached {
		return refuse(musterv1.Reason_REASON_FULL, "there are %d detached members: let some leave", len(s.detached))
	}
	countOfTeam := teamCounter(s.detached, func(rec *record) string { return rec.extras().team })
	return s.checkShare("detached members", 1, len(s.detached), maxDetached, countOfTeam)
}

// supersedeDetached takes a seat from its Detached member, if it has one.
func (s *State) supersedeDetached(m id.Seat) {
	if old := s.detached[m]; old != nil {
		s.dropDetached(m)
		s.sendVerdict(old.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
}

// IsDetached reports whether p is the present incarnation of a Detached member.
func (s *State) IsDetached(p *musterv1.ProcRef) bool {
	rec := s.detached[id.SeatOf(p)]
	return rec != nil && rec.incarnation == p.GetIncarnation()
}

// Leaving.

// applyLeave ends a membership, whatever the health of the member. The caller must have the nonce
// of the join. If there is no such membership, the request succeeds and removes nothing.
func (s *State) applyLeave(l *musterv1.LeaveRequest) *musterv1.Outcome {
	s.draw()
	rec := s.joinedAs(l.Proc)
	hasJoined := rec != nil && speaksForItself(rec)
	if hasJoined {
		if !rec.joinedWith(l.Nonce) {
			return refuse(musterv1.Reason_REASON_SUPERSEDED,
				"%s cannot leave: another process joined as incarnation %d, and only that one may leave",
				rec.seat(), rec.incarnation)
		}
		s.endMembership(rec)
	}
	s.settle()
	answer := &musterv1.LeaveResponse{Removed: hasJoined, Number: s.core.Number}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Leave{Leave: answer}}
}

// endMembership applies the rule for the kind of member that leaves.
func (s *State) endMembership(rec *record) {
	switch {
	case rec.role() == musterv1.Role_ROLE_HOST:
		s.hostLeft(rec)
	case rec.mode() == musterv1.Mode_MODE_DETACHED:
		s.dropDetached(rec.seat())
		s.targetDone(nil, rec.ref(), "left")
	case rec.isHosted():
		s.programLeft(s.worlds[rec.world()], rec)
	default:
		s.workerLeft(s.worlds[rec.world()], rec)
	}
}

// programLeft gives a rank back to its host when its program leaves. The program keeps running, and
// its host reports how it ends. A stop order that the program has not answered goes to the host.
func (s *State) programLeft(w *world, present *record) {
	rec := s.handedBackToHost(present)
	host := s.hostRecord(s.hostOf(w, rec.rank))
	if rec.isAlive() && !host.isAlive() { // the rank lives by the lease of its host again
		rec.setHealth(musterv1.Health_HEALTH_EXPIRED, "its host was lost")
	}
	s.putMember(w, rec, s.core.ClockNs)
	s.emitMember(w, musterv1.Event_KIND_PROC_LEFT, rec, "its program keeps running on "+rec.machine())
	if op, i := s.openTarget(w, rec.ref()); op != nil && op.targets[i].Via == nil {
		s.stopThroughHost(op, w, i)
	}
}

// handedBackToHost returns a copy of a hosted rank whose program no longer speaks for it. The copy
// has no nonce, so the program must join again before it can speak for the rank.
func (s *State) handedBackToHost(present *record) *record {
	rec := present.clone()
	rec.setProgramJoined(false, s.core.Number)
	rec.setTexts(rec.key(), rec.address(), nil)
	return rec
}

// workerLeft removes a worker that has joined by itself from its world.
func (s *State) workerLeft(w *world, rec *record) {
	m := rec.seat()
	slot, _ := s.lookup(m)
	s.dropMember(w, slot)
	text := "left"
	if !rec.isAlive() {
		text = "left, was " + HealthName(rec.health)
	}
	s.emitMember(w, musterv1.Event_KIND_PROC_LEFT, rec, text)
	s.noteMemberRemoval(w)
	s.targetDone(w, rec.ref(), "left")
	s.noteUnhealthyReason(w, fmt.Sprintf("rank %d left", m.Rank))
}

// noteMemberRemoval stores the number at which a member of w was last removed. Older joins for the
// vacant seats of w are then stale.
func (s *State) noteMemberRemoval(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LastRemoval = s.core.Number })
}
