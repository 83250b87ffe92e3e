package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxFailedActors is the number of failed actors that a member's record lists; the others are
// counted.
const maxFailedActors = 64

// applyReport applies the reports that the leader has collected. It returns a verdict for each
// member that must not just continue.
func (s *State) applyReport(b *musterv1.ReportBatch) *musterv1.Outcome {
	var verdicts verdictList
	for _, g := range b.Groups {
		s.reportGroup(g, &verdicts)
	}
	for _, r := range b.Reports {
		verdicts.add(s.reportOne(r))
	}
	return verdicts.outcome()
}

// verdictList is what a command returns to members.
type verdictList []*musterv1.Verdict

// add appends a verdict unless it is nil.
func (v *verdictList) add(one *musterv1.Verdict) {
	if one != nil {
		*v = append(*v, one)
	}
}

// outcome returns the verdicts in order of (world, role, rank).
func (v verdictList) outcome() *musterv1.Outcome {
	if len(v) == 0 {
		return &musterv1.Outcome{}
	}
	slices.SortStableFunc(v, func(a, b *musterv1.Verdict) int {
		return cmp.Or(id.SeatOf(a.Proc).Compare(id.SeatOf(b.Proc)), cmp.Compare(a.Proc.Incarnation, b.Proc.Incarnation))
	})
	return &musterv1.Outcome{Body: &musterv1.Outcome_Verdicts{Verdicts: &musterv1.Verdicts{Verdicts: v}}}
}

// reportGroup renews the leases of ranks whose incarnations are those of the time when the state
// was at g.Number. Incarnations are numbers of the state, so a later one is greater.
func (s *State) reportGroup(g *musterv1.ReportGroup, verdicts *verdictList) {
	m := id.Seat{World: g.GetRanks().GetWorld(), Role: id.RoleOf(g.GetRanks().GetRole())}
	w := s.home(m)
	for from, to := range id.Intervals(g.GetRanks().GetRuns()) {
		for m.Rank = from; m.Rank < to; m.Rank++ {
			slot, present := Slot(0), false
			if w != nil {
				slot, present = w.members.at(m.Rank)
			}
			// Nearly every report takes the first branch, which does not touch the record.
			if present && s.alive[slot] != 0 && s.alive[slot] <= g.Number {
				s.noteReport(slot, m.Role)
			} else if present {
				verdicts.add(s.reportMember(g, w, slot))
			} else {
				verdicts.add(s.unknownOrEnded(m, g.Number, 0))
			}
		}
	}
}

// noteReport starts the lease of a member anew. A host counts as late if the report comes nearer to
// the end of its lease than to the time when it was due.
func (s *State) noteReport(slot Slot, role musterv1.Role) {
	if role == musterv1.Role_ROLE_HOST {
		t := s.recs.at(slot).timeouts
		if s.core.ClockNs-s.lastReport.at(slot) > (t.GetReportIntervalNs()+t.GetLeaseNs())/2 {
			s.entry.effects.LateHosts++
		}
	}
	s.lastReport.set(slot, s.core.ClockNs)
}

// reportMember applies the report of a group about one member.
func (s *State) reportMember(g *musterv1.ReportGroup, w *world, slot Slot) *musterv1.Verdict {
	rec := s.recs.at(slot)
	if rec.incarnation > g.Number {
		return &musterv1.Verdict{Proc: rec.seat().Ref(0), Kind: musterv1.Verdict_KIND_SUPERSEDED}
	}
	return s.renew(w, slot, rec)
}

// reportOne applies the report of one incarnation, or of a host about one rank.
func (s *State) reportOne(r *musterv1.ProcReport) *musterv1.Verdict {
	m := id.SeatOf(r.Proc)
	w := s.home(m)
	slot, rec := s.lookup(m)
	if r.HeldOrder != 0 {
		v := s.HeldVerdict(r.Proc, r.HeldOrder)
		if v == nil && rec.isAlive() && !rec.claimed {
			s.actorsFailed(w, slot, rec, r.FailedActors)
		}
		return v
	}
	incarnation := r.Proc.GetIncarnation()
	switch {
	case s.IsDetached(r.Proc):
		return nil
	case rec == nil || rec.incarnation < incarnation:
		return s.unknownOrEnded(m, incarnation, incarnation)
	case rec.incarnation > incarnation:
		return s.SupersededVerdict(r.Proc)
	case r.Health != musterv1.Health_HEALTH_UNSPECIFIED && r.Health == rec.health:
		return nil // a repeated report of its end
	}
	if v := s.renew(w, slot, rec); v != nil {
		return v
	}
	rec = s.actorsFailed(w, slot, rec, r.FailedActors)
	s.memberEnded(w, slot, rec, r)
	return nil
}

// SupersededVerdict returns the verdict for an incarnation whose seat has a later one: superseded,
// or how its own world ended.
func (s *State) SupersededVerdict(p *musterv1.ProcRef) *musterv1.Verdict {
	v := s.unknownOrEnded(id.SeatOf(p), p.GetIncarnation(), p.GetIncarnation())
	if v.Kind == musterv1.Verdict_KIND_UNKNOWN {
		v.Kind = musterv1.Verdict_KIND_SUPERSEDED
	}
	return v
}

// renew renews the lease of a member that is Alive, and returns a verdict for any other.
func (s *State) renew(w *world, slot Slot, rec *record) *musterv1.Verdict {
	switch rec.health {
	case musterv1.Health_HEALTH_ALIVE:
		s.noteReport(slot, rec.role())
		return nil
	case musterv1.Health_HEALTH_UNSPECIFIED:
		return nil // its host has not started it yet
	case musterv1.Health_HEALTH_EXPIRED, musterv1.Health_HEALTH_CONNECTION_FAILURE:
		return &musterv1.Verdict{Proc: rec.ref(), Kind: musterv1.Verdict_KIND_EXPIRED}
	}
	return &musterv1.Verdict{Proc: rec.ref(), Kind: musterv1.Verdict_KIND_ENDED, Status: w.status()}
}

// unknownOrEnded returns the verdict for a member that the state does not have: how the world ended
// that had its name when the state was at a number, or unknown.
func (s *State) unknownOrEnded(m id.Seat, number, incarnation uint64) *musterv1.Verdict {
	if rec := s.endedAt(m.World, number); rec != nil {
		return &musterv1.Verdict{Proc: m.Ref(incarnation), Kind: musterv1.Verdict_KIND_ENDED, Status: rec.Condition.Status}
	}
	return &musterv1.Verdict{Proc: m.Ref(incarnation), Kind: musterv1.Verdict_KIND_UNKNOWN}
}

// actorsFailed stores the first cause of each failed actor, and returns the member's new record.
// One failed actor makes the member unhealthy.
func (s *State) actorsFailed(w *world, slot Slot, rec *record, failed []*musterv1.FailedActor) *record {
	actors, count := slices.Clone(rec.failedActors()), rec.failedActorCount()
	var first *musterv1.FailedActor
	for _, f := range failed {
		f = &musterv1.FailedActor{Actor: clipTo(f.Actor, MaxName), Pid: f.Pid, Cause: clip(f.Cause)}
		i, found := slices.BinarySearchFunc(actors, f, compareActors)
		switch {
		case found:
		case len(actors) == maxFailedActors:
			count = maxFailedActors + 1 // "and more": repeated reports of the others are not recognised
		default:
			actors = slices.Insert(actors, i, f)
			count++
			if first == nil {
				first = f
			}
		}
	}
	if count == rec.failedActorCount() {
		return rec
	}
	rec = rec.clone()
	rec.setFailedActors(actors, count)
	s.replaceMember(w, slot, rec)
	if first != nil {
		text := fmt.Sprintf("actor %s[%d] failed: %s", first.Actor, first.Pid, w.quoteReason(first.Cause))
		s.emitMember(w, musterv1.Event_KIND_ACTOR_FAILED, rec, text)
		what := fmt.Sprintf("rank %d: %s", rec.rank, text)
		s.noteCause(w, rec, nil, what)
		s.because(w, what)
	}
	return rec
}

func compareActors(a, b *musterv1.FailedActor) int {
	return cmp.Or(cmp.Compare(a.Actor, b.Actor), cmp.Compare(a.Pid, b.Pid))
}

// applyHello opens a session. It counts as a report of every member that it lists, and confirms the
// orders that each has accepted.
func (s *State) applyHello(h *musterv1.Hello) *musterv1.Outcome {
	var verdicts verdictList
	if h.Epoch != s.core.Epoch { // the state was restored since, so every member joins again
		for _, hm := range h.Members {
			verdicts.add(&musterv1.Verdict{Proc: hm.Proc, Kind: musterv1.Verdict_KIND_REJOIN})
		}
		return verdicts.outcome()
	}
	proven := map[id.Seat]bool{} // the session may speak for them
	for _, hm := range h.Members {
		if rec := s.joinedAs(hm.Proc); rec != nil && !rec.joinedWith(hm.Nonce) {
			verdicts.add(&musterv1.Verdict{Proc: hm.Proc, Kind: musterv1.Verdict_KIND_SUPERSEDED})
			continue
		} else if rec != nil {
			proven[rec.seat()] = true
		}
		if v := s.reportOne(&musterv1.ProcReport{Proc: hm.Proc}); v != nil {
			verdicts.add(v)
			continue
		}
		s.greet(hm.Proc)
		s.confirm(hm.Proc, hm.HighestOrder)
		if hm.Proc.GetRole() == musterv1.Role_ROLE_HOST && !hm.Again {
			s.failLostRanks(hm)
			s.declareFeatures(hm)
			s.noteUnwell(hm)
			s.noteSurvivors(hm)
			s.declareAddress(hm)
		}
	}
	for _, r := range h.Ranks {
		host := s.HostOfRun(r.Proc, r.Order)
		byItsHost := host != nil && proven[id.SeatOf(host)]
		if byItsHost && r.MasterPort != 0 {
			s.setMasterPort(s.hostAt(host.Rank), &musterv1.MasterPort{World: r.Proc.GetWorld(), Order: r.Order, Port: r.MasterPort})
		}
		verdicts.add(s.reportHeld(r, byItsHost))
	}
	return verdicts.outcome()
}

// greet notes that a session has opened for a member. Only such members count as agents for the
// brake.
func (s *State) greet(p *musterv1.ProcRef) {
	m := id.SeatOf(p)
	slot, rec := s.lookup(m)
	if rec == nil || rec.greeted {
		return // Detached, or greeted before
	}
	rec = rec.clone()
	rec.greeted = true
	s.replaceMember(s.home(m), slot, rec)
}

// applyAnswers applies a session's answers to orders.
func (s *State) applyAnswers(a *musterv1.Answers) *musterv1.Outcome {
	var verdicts verdictList
	for _, answer := range a.GetAnswers() {
		switch b := answer.GetBody().(type) {
		case *musterv1.Answer_Confirm:
			s.confirm(b.Confirm.Proc, b.Confirm.HighestOrder)
			if rec := s.joinedAs(b.Confirm.Proc); rec != nil && rec.role() == musterv1.Role_ROLE_HOST {
				for _, port := range b.Confirm.MasterPorts {
					s.setMasterPort(s.hostAt(rec.rank), port)
				}
			}
		case *musterv1.Answer_StopResult:
			s.applyStopResult(b.StopResult)
		case *musterv1.Answer_Started:
			rank := &musterv1.HeldRank{Proc: b.Started.GetProc(), Order: b.Started.GetOrder(), Started: true, Capped: b.Started.GetCapped()}
			rank.LogFileError = b.Started.GetLogFileError()
			verdicts.add(s.reportHeld(rank, s.isHost(answer.Host, rank.Proc, rank.Order)))
		case *musterv1.Answer_Exited:
			exit := b.Exited.GetExit()
			if exit == nil {
				exit = &musterv1.Exit{}
			}
			rank := &musterv1.HeldRank{Proc: b.Exited.GetProc(), Order: b.Exited.GetOrder(), Exit: exit}
			verdicts.add(s.reportHeld(rank, s.isHost(answer.Host, rank.Proc, rank.Order)))
		case *musterv1.Answer_Gpus:
			s.reportGPUs(b.Gpus)
		case *musterv1.Answer_Progress:
			for _, rank := range b.Progress.GetRanks() {
				verdicts.add(s.reportProgress(b.Progress.GetHost(), rank))
			}
		}
	}
	return verdicts.outcome()
}
