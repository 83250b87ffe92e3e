package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file applies what members send through their sessions. There are three commands:
//
//	Report   Members are alive. Some also report failed or recovered actors, or their own end.
//	Hello    A session opens, or its members have changed. This counts as a report of each member.
//	Answers  Members confirm orders, and report what came of them.
//
// A report renews the lease of a member that is Alive. A member that must not simply continue gets
// a verdict instead. The first row that applies decides:
//
//	the state has                                         verdict
//	a Detached member with that incarnation               none
//	no such incarnation, and a record of its ended world  ENDED, with the status of that world
//	a later incarnation in the seat                       SUPERSEDED
//	no such incarnation                                   UNKNOWN
//	the same end that the member reports                  none
//	a member that is Alive, or has not begun              none
//	a member that is lost                                 EXPIRED: it must join again
//	a member that is Completed, Failed or Stopped         ENDED, with the status of its world
//
// That is applyProcReport. Nearly all reports arrive packed in groups instead, which are cheaper:
// see applyReportGroup. A report never revives a member, and repeating a report is harmless.
//
// A host reports about a program by its spawn order, and not by an incarnation. Those reports have
// their own verdicts, in rules_member_runs.go.
//
// Scripts in testdata: report_after_new_incarnation.txt, failed_actors.txt,
// hosts_failed_actors.txt, recovered_actors.txt, actor_state.txt, member_ends.txt, impostors.txt.

// applyReport applies the reports that the leader has collected, and returns their verdicts.
func (s *State) applyReport(b *musterv1.ReportBatch) *musterv1.Outcome {
	var verdicts verdictList
	for _, g := range b.Groups {
		s.applyReportGroup(g, &verdicts)
	}
	for _, r := range b.Reports {
		verdicts.add(s.applyProcReport(r))
	}
	return verdicts.outcome()
}

// applyReportGroup renews the leases of a set of ranks. A group has no incarnations: the leader has
// checked them when the state was at g.Number. Incarnations are numbers of the state, so an
// incarnation above g.Number has taken its seat since, and the report is not about it.
func (s *State) applyReportGroup(g *musterv1.ReportGroup, verdicts *verdictList) {
	m := id.Seat{World: g.GetRanks().GetWorld(), Role: id.RoleOf(g.GetRanks().GetRole())}
	w := s.worldOrPool(m)
	for from, to := range id.Intervals(g.GetRanks().GetRuns()) {
		for m.Rank = from; m.Rank < to; m.Rank++ {
			var slot Slot
			var present bool
			if w != nil {
				slot, present = w.members.at(m.Rank)
			}
			switch {
			case present && s.alive[slot] != 0 && s.alive[slot] <= g.Number:
				// Nearly every report takes this branch, which reads no record of a worker.
				s.renewLease(slot, m.Role)
			case present:
				verdicts.add(s.applyGroupMember(g, w, slot))
			default:
				verdicts.add(s.unknownOrEnded(m, g.Number, 0))
			}
		}
	}
}

// applyGroupMember applies the report of a group to one member that is not Alive, or that has taken
// its seat after the leader checked the group.
func (s *State) applyGroupMember(g *musterv1.ReportGroup, w *world, slot Slot) *musterv1.Verdict {
	rec := s.recs.at(slot)
	if rec.incarnation > g.Number {
		return &musterv1.Verdict{Proc: rec.seat().Ref(0), Kind: musterv1.Verdict_KIND_SUPERSEDED}
	}
	return s.renewIfAlive(w, slot, rec)
}

// applyProcReport applies the report of one incarnation, or of a host about the actors of one run.
// It returns the verdict; nil if the reporter may continue.
func (s *State) applyProcReport(r *musterv1.ProcReport) *musterv1.Verdict {
	m := id.SeatOf(r.Proc)
	w := s.worldOrPool(m)
	slot, rec := s.lookup(m)
	if r.HeldOrder != 0 { // a host reports failed actors, until the program speaks for itself
		v := s.HeldVerdict(r.Proc, r.HeldOrder)
		if v == nil && rec.isAlive() && !rec.programJoined {
			s.noteActors(w, slot, rec, r)
		}
		return v
	}
	incarnation := r.Proc.GetIncarnation()
	switch {
	case s.IsDetached(r.Proc):
		return nil // it has no lease
	case rec == nil || rec.incarnation < incarnation:
		return s.unknownOrEnded(m, incarnation, incarnation)
	case rec.incarnation > incarnation:
		return s.SupersededVerdict(r.Proc)
	case r.Health != musterv1.Health_HEALTH_UNSPECIFIED && r.Health == rec.health:
		return nil // it repeats the report of its end
	}
	v := s.renewIfAlive(w, slot, rec)
	if v != nil {
		return v
	}
	rec = s.noteActors(w, slot, rec, r)
	s.applyOwnEnd(w, slot, rec, r)
	return nil
}

// renewIfAlive renews the lease of a member that is Alive. It returns a verdict for a member that
// is lost or has ended.
func (s *State) renewIfAlive(w *world, slot Slot, rec *record) *musterv1.Verdict {
	switch rec.health {
	case musterv1.Health_HEALTH_ALIVE:
		s.renewLease(slot, rec.role())
		return nil
	case musterv1.Health_HEALTH_UNSPECIFIED:
		return nil // the rank has not begun
	case musterv1.Health_HEALTH_EXPIRED, musterv1.Health_HEALTH_CONNECTION_FAILURE:
		return &musterv1.Verdict{Proc: rec.ref(), Kind: musterv1.Verdict_KIND_EXPIRED}
	default:
		return &musterv1.Verdict{Proc: rec.ref(), Kind: musterv1.Verdict_KIND_ENDED, Status: w.expectedStatus()}
	}
}

// renewLease starts the lease of a member anew. It also counts late hosts for the leader. A report
// is late if it arrives nearer to the end of the lease than to the time when it was due.
func (s *State) renewLease(slot Slot, role musterv1.Role) {
	if role == musterv1.Role_ROLE_HOST {
		t := s.recs.at(slot).timeouts
		silentNs := s.core.ClockNs - s.lastReport.at(slot)
		if silentNs > (t.GetReportIntervalNs()+t.GetLeaseNs())/2 {
			s.entry.effects.LateHosts++
		}
	}
	s.lastReport.set(slot, s.core.ClockNs)
}

// maxFailedActors is the number of failed actors that the record of a member lists.
const maxFailedActors = 64

// noteActors applies what a report says about actors, and returns the present record of the member.
// A report usually has changes. After a rejoin it lists all failed actors instead, since a restore
// may have undone changes, and a new incarnation starts without failed actors.
func (s *State) noteActors(w *world, slot Slot, rec *record, r *musterv1.ProcReport) *record {
	recovered := r.RecoveredActors
	if r.ListsAllFailed && s.follows(membersReportActorState) {
		rec = s.forgetUnlistedActors(w, slot, rec)
		recovered = failuresNotIn(rec.failedActors(), r.FailedActors)
	}
	rec = s.noteRecoveredActors(w, slot, rec, recovered)
	return s.noteFailedActors(w, slot, rec, r.FailedActors)
}

// forgetUnlistedActors forgets that more actors have failed than the record of a member lists, and
// returns the present record.
func (s *State) forgetUnlistedActors(w *world, slot Slot, rec *record) *record {
	if rec.failedActorCount() <= maxFailedActors {
		return rec
	}
	rec = rec.clone()
	rec.setFailedActors(rec.failedActors(), uint32(len(rec.failedActors())))
	s.replaceMember(w, slot, rec)
	return rec
}

// failuresNotIn returns the stored failures that a member no longer reports. An actor that is
// reported with another cause has recovered, and has then failed again.
func failuresNotIn(stored, reported []*musterv1.FailedActor) []*musterv1.FailedActor {
	return slices.DeleteFunc(slices.Clone(stored), func(old *musterv1.FailedActor) bool {
		return slices.ContainsFunc(reported, func(f *musterv1.FailedActor) bool {
			return clipTo(f.Actor, MaxName) == old.Actor && f.Pid == old.Pid && clip(f.Cause) == old.Cause
		})
	})
}

// noteFailedActors stores the first cause of each failed actor, and returns the present record of
// the member. One failed actor makes the member unhealthy. Only the first new actor of a report
// gets an event.
func (s *State) noteFailedActors(w *world, slot Slot, rec *record, reported []*musterv1.FailedActor) *record {
	actors := slices.Clone(rec.failedActors())
	count := rec.failedActorCount()
	var firstNew *musterv1.FailedActor
	for _, f := range reported {
		actor := &musterv1.FailedActor{Actor: clipTo(f.Actor, MaxName), Pid: f.Pid, Cause: clip(f.Cause)}
		i, isListed := slices.BinarySearchFunc(actors, actor, compareActors)
		if isListed {
			continue
		}
		if len(actors) == maxFailedActors {
			// This count means "and more". An exact count is impossible, since a repeated report of
			// an actor that is not listed looks like a new one.
			count = maxFailedActors + 1
			continue
		}
		actors = slices.Insert(actors, i, actor)
		count++
		if firstNew == nil {
			firstNew = actor
		}
	}
	if count == rec.failedActorCount() {
		return rec
	}
	rec = rec.clone()
	rec.setFailedActors(actors, count)
	s.replaceMember(w, slot, rec)
	if firstNew != nil {
		s.emitFailedActor(w, rec, firstNew)
	}
	return rec
}

// noteRecoveredActors removes actors from the failed actors of a member, and returns the present
// record of the member. The member is healthy again when none is left. Only the first recovered
// actor of a report gets an event.
//
// A member with more failed actors than its record lists cannot recover, since the state could not
// tell when the last one has.
func (s *State) noteRecoveredActors(w *world, slot Slot, rec *record, reported []*musterv1.FailedActor) *record {
	if len(reported) == 0 || !s.follows(actorsMayRecover) || rec.failedActorCount() > maxFailedActors {
		return rec
	}
	actors := slices.Clone(rec.failedActors())
	var first *musterv1.FailedActor
	for _, r := range reported {
		// Omits Cause: this is only a search key.
		actor := &musterv1.FailedActor{Actor: clipTo(r.Actor, MaxName), Pid: r.Pid}
		i, isListed := slices.BinarySearchFunc(actors, actor, compareActors)
		if isListed {
			actors = slices.Delete(actors, i, i+1)
			first = cmp.Or(first, actor)
		}
	}
	if first == nil {
		return rec
	}
	rec = rec.clone()
	rec.setFailedActors(actors, uint32(len(actors)))
	s.replaceMember(w, slot, rec)
	s.emitMember(w, musterv1.Event_KIND_ACTOR_RECOVERED, rec, fmt.Sprintf("actor %s[%d] recovered", first.Actor, first.Pid))
	return rec
}

// compareActors orders failed actors by name, and then by pid.
func compareActors(a, b *musterv1.FailedActor) int {
	return cmp.Or(cmp.Compare(a.Actor, b.Actor), cmp.Compare(a.Pid, b.Pid))
}

// emitFailedActor emits the event for a failed actor of rec, and notes the failure as a possible
// cause of the trouble of w.
func (s *State) emitFailedActor(w *world, rec *record, actor *musterv1.FailedActor) {
	text := fmt.Sprintf("actor %s[%d] failed: %s", actor.Actor, actor.Pid, w.quoteReason(actor.Cause))
	s.emitMember(w, musterv1.Event_KIND_ACTOR_FAILED, rec, text)
	what := fmt.Sprintf("rank %d: %s", rec.rank, text)
	s.noteCause(w, rec, nil, what)
	s.noteUnhealthyReason(w, what)
}

// applyOwnEnd applies the report of a living worker that it has completed or failed, and ignores
// other reports. A worker that its world has asked to stop is Stopped in both cases. A hosted rank
// cannot complete this way, since only its host sees the exit of the program.
func (s *State) applyOwnEnd(w *world, slot Slot, present *record, r *musterv1.ProcReport) {
	if present.role() != musterv1.Role_ROLE_WORKER || !present.isAlive() {
		return
	}
	hasFailed := r.Health == musterv1.Health_HEALTH_FAILED
	hasCompleted := r.Health == musterv1.Health_HEALTH_COMPLETED && !present.isHosted()
	if !hasFailed && !hasCompleted {
		return
	}
	rec := present.clone()
	var text string
	switch {
	case s.isStopTarget(w, rec):
		text = "stopped"
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
	case hasFailed:
		text = "failed"
		if r.Cause != "" {
			text = clip("failed: " + w.quoteReason(r.Cause))
		}
		rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
	default:
		text = completedText
		rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
	}
	s.putEnded(w, slot, rec, text, nil)
}

// Hellos.

// applyHello opens a session. It applies the members of the session first, and then the runs that
// the hosts among them list.
func (s *State) applyHello(hello *musterv1.Hello) *musterv1.Outcome {
	var verdicts verdictList
	if hello.Epoch != s.core.Epoch { // the state was restored since, so every member must join again
		for _, member := range hello.Members {
			verdicts.add(&musterv1.Verdict{Proc: member.Proc, Kind: musterv1.Verdict_KIND_REJOIN})
		}
		return verdicts.outcome()
	}
	proven := map[id.Seat]bool{} // the members whose nonces the session has shown
	for _, member := range hello.Members {
		verdicts.add(s.applyHelloMember(member, proven))
	}
	for _, run := range hello.Ranks {
		verdicts.add(s.applyHelloRun(run, proven))
	}
	for _, member := range hello.Members {
		isHost := member.Proc.GetRole() == musterv1.Role_ROLE_HOST && proven[id.SeatOf(member.Proc)]
		if h := s.hostAt(member.Proc.GetRank()); isHost && !member.Again && s.hostRecord(h).isAlive() {
			s.dropEndedPredecessors(h, member, hello.Ranks)
		}
	}
	return verdicts.outcome()
}

// applyHelloMember applies a hello as a report of one member, and confirms the orders that the
// member has accepted. It adds the member to proven if the hello has the nonce of its join.
func (s *State) applyHelloMember(member *musterv1.HelloMember, proven map[id.Seat]bool) *musterv1.Verdict {
	if rec := s.joinedAs(member.Proc); rec != nil {
		if !rec.joinedWith(member.Nonce) {
			return &musterv1.Verdict{Proc: member.Proc, Kind: musterv1.Verdict_KIND_SUPERSEDED}
		}
		proven[rec.seat()] = true
	}
	v := s.applyProcReport(&musterv1.ProcReport{Proc: member.Proc})
	if v != nil {
		return v
	}
	isFirstHello := s.markGreeted(member.Proc)
	s.confirmOrders(member.Proc, member.HighestOrder)
	// The leader splits a long hello into several entries. Only the first one describes the host.
	if member.Proc.GetRole() == musterv1.Role_ROLE_HOST && !member.Again {
		s.endVanishedRuns(member, isFirstHello)
		s.declareFeatures(member)
		if h := s.hostAt(member.Proc.GetRank()); h != nil {
			s.reviewPausing(h)
			s.endExtension(h, member)
		}
		if isFirstHello {
			s.takeBackUnreceived(member)
			s.reviewRestoredRuns(member)
		}
		s.noteUnwell(member)
		s.noteSurvivors(member)
		s.declareAddress(member)
	}
	return nil
}

// markGreeted notes that a session has opened for a member, and reports whether it is the first of
// its incarnation. Only greeted members count as agents for the mass-expiry brake.
func (s *State) markGreeted(p *musterv1.ProcRef) (isFirst bool) {
	m := id.SeatOf(p)
	slot, rec := s.lookup(m)
	if rec == nil || rec.greeted {
		return false // the member is Detached, or has had a session before
	}
	rec = rec.clone()
	rec.greeted = true
	s.replaceMember(s.worldOrPool(m), slot, rec)
	return true
}

// applyHelloRun applies a run that a hello lists. The run has an effect only if its host is among
// the proven members of the session.
func (s *State) applyHelloRun(run *musterv1.HeldRank, proven map[id.Seat]bool) *musterv1.Verdict {
	host := s.HostOfRun(run.Proc, run.Order)
	byItsHost := host != nil && proven[id.SeatOf(host)]
	if byItsHost && run.MasterPort != 0 {
		port := &musterv1.MasterPort{World: run.Proc.GetWorld(), Order: run.Order, Port: run.MasterPort}
		s.setMasterPort(s.hostAt(host.Rank), port)
	}
	return s.applyRunReport(run, byItsHost)
}

// Answers.

// applyAnswers applies the answers of one session, in the order in which they were sent.
func (s *State) applyAnswers(a *musterv1.Answers) *musterv1.Outcome {
	var verdicts verdictList
	for _, answer := range a.GetAnswers() {
		switch body := answer.GetBody().(type) {
		case *musterv1.Answer_Confirm:
			s.applyConfirm(body.Confirm)
			for _, run := range body.Confirm.GetFetched() {
				verdicts.add(s.applyFetched(body.Confirm.Proc, run))
			}
		case *musterv1.Answer_StopResult:
			s.applyStopResult(body.StopResult)
		case *musterv1.Answer_Started:
			verdicts.add(s.applyStarted(answer.Host, body.Started))
		case *musterv1.Answer_Exited:
			verdicts.add(s.applyExited(answer.Host, body.Exited))
		case *musterv1.Answer_Gpus:
			s.applyGPUReport(body.Gpus)
		case *musterv1.Answer_Progress:
			for _, rank := range body.Progress.GetRanks() {
				verdicts.add(s.applyProgress(body.Progress.GetHost(), rank))
			}
		}
	}
	return verdicts.outcome()
}

// applyConfirm applies that a member has accepted orders. A host also names the ports that it has
// chosen for the worlds whose rank 0 it runs.
func (s *State) applyConfirm(c *musterv1.Confirm) {
	s.confirmOrders(c.Proc, c.HighestOrder)
	if rec := s.joinedAs(c.Proc); rec != nil && rec.role() == musterv1.Role_ROLE_HOST {
		for _, port := range c.MasterPorts {
			s.setMasterPort(s.hostAt(rec.rank), port)
		}
		for _, result := range c.Prefetched {
			s.applyPrefetched(rec.rank, result)
		}
	}
}

// applyStarted applies the report of a host that it has started a program.
func (s *State) applyStarted(host *musterv1.ProcRef, started *musterv1.Started) *musterv1.Verdict {
	run := &musterv1.HeldRank{
		Proc:         started.GetProc(),
		Order:        started.GetOrder(),
		Started:      true,
		Capped:       started.GetCapped(),
		LogFileError: started.GetLogFileError(),
	}
	byItsHost := s.isHostOfRun(host, run.Proc, run.Order)
	v := s.applyRunReport(run, byItsHost)
	if v == nil && byItsHost {
		s.noteResumed(s.worlds[run.Proc.GetWorld()], started.GetPausedNs())
	}
	return v
}

// applyExited applies the report of a host that a program has ended, or could not be started.
func (s *State) applyExited(host *musterv1.ProcRef, exited *musterv1.Exited) *musterv1.Verdict {
	exit := exited.GetExit()
	if exit == nil {
		exit = &musterv1.Exit{} // a run without an exit would count as still running
	}
	run := &musterv1.HeldRank{Proc: exited.GetProc(), Order: exited.GetOrder(), Exit: exit}
	return s.applyRunReport(run, s.isHostOfRun(host, run.Proc, run.Order))
}

// Verdicts.

// SupersededVerdict returns the verdict for an incarnation whose seat has a later one. That is
// ENDED if the state has a record that the world of p has ended, and otherwise SUPERSEDED.
func (s *State) SupersededVerdict(p *musterv1.ProcRef) *musterv1.Verdict {
	v := s.unknownOrEnded(id.SeatOf(p), p.GetIncarnation(), p.GetIncarnation())
	if v.Kind == musterv1.Verdict_KIND_UNKNOWN {
		v.Kind = musterv1.Verdict_KIND_SUPERSEDED
	}
	return v
}

// unknownOrEnded returns the verdict for an incarnation that the state does not have. The caller
// gives a number at which the member existed. The verdict is ENDED if an ended world had the name
// m.World at that number, and otherwise UNKNOWN.
func (s *State) unknownOrEnded(m id.Seat, number, incarnation uint64) *musterv1.Verdict {
	proc := m.Ref(incarnation)
	if ended := s.endedAt(m.World, number); ended != nil {
		return &musterv1.Verdict{Proc: proc, Kind: musterv1.Verdict_KIND_ENDED, Status: ended.Condition.Status}
	}
	return &musterv1.Verdict{Proc: proc, Kind: musterv1.Verdict_KIND_UNKNOWN}
}

// expectedStatus returns the status with which w will end, if that is decided. Otherwise it returns
// the present status.
func (w *world) expectedStatus() musterv1.Status {
	if w.rec.End != nil {
		return w.rec.End.Status
	}
	return w.rec.Condition.Status
}

// sendVerdict asks the leader to send a verdict at once. The member would otherwise get it with its
// next report.
func (s *State) sendVerdict(p *musterv1.ProcRef, kind musterv1.Verdict_Kind, status musterv1.Status) {
	v := &musterv1.Verdict{Proc: p, Kind: kind, Status: status}
	s.entry.effects.Verdicts = append(s.entry.effects.Verdicts, v)
}

// verdictList collects the verdicts of one command.
type verdictList []*musterv1.Verdict

// add appends a verdict unless it is nil.
func (v *verdictList) add(verdict *musterv1.Verdict) {
	if verdict != nil {
		*v = append(*v, verdict)
	}
}

// outcome returns the verdicts, sorted by world, role, rank and incarnation.
func (v verdictList) outcome() *musterv1.Outcome {
	if len(v) == 0 {
		return &musterv1.Outcome{}
	}
	slices.SortStableFunc(v, func(a, b *musterv1.Verdict) int {
		return cmp.Or(
			id.SeatOf(a.Proc).Compare(id.SeatOf(b.Proc)),
			cmp.Compare(a.Proc.Incarnation, b.Proc.Incarnation),
		)
	})
	return &musterv1.Outcome{Body: &musterv1.Outcome_Verdicts{Verdicts: &musterv1.Verdicts{Verdicts: v}}}
}
