package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file answers `muster explain`: why a world or a rank has its status, and what happens next.
// The state stores no part of an answer, so the wording may change without a gate. Some phrases
// come from the rules, though, such as the text of whyWaiting.
//
// The first case that applies decides what a request means:
//
//	the name belongs to                 the answer comes from
//	a living world                      explainWorld, or explainMember for one rank
//	an ended world (the latest)         explainEndedWorld
//	a task or replica without a world   explainPart
//	a job in the history                explainPast, in view_jobs.go
//
// An answer about a living world has five parts:
//
//	missing ranks   ranks that have not joined or started (listMissing)
//	procs           the first unhealthy members, or the requested rank
//	orders          the oldest orders that their addressees have not accepted (explainAllOrders)
//	next actions    what the timers will do, and when (nextActions, explainNext)
//	notes           sentences about anything unexpected (view_explain_notes.go)
//
// The caller holds the state's lock, so one call reads only the first explainStep ranks of a large
// world. ExplainMore continues the list of missing ranks, and nothing else.
//
// See hosts_waiting.txt, starting.txt and restart_stalled.txt in testdata.

const (
	explainStep        = 4096    // ranks, places or hosts that one walk visits
	maxExplained       = 20      // procs in an answer, and orders
	maxExplainedEvents = 40      // events in an answer
	maxExplainedRanks  = 4096    // missing ranks in an answer
	maxExplainRank     = 1 << 20 // missing ranks from this rank on are only counted
)

// Explain reports why a world, or one of its members, has its present status, and what happens
// next. The answer is nil if the world or member is unknown. If next is not 0, pass it to
// ExplainMore to find more missing ranks.
func (s *State) Explain(rights Rights, q *musterv1.ExplainRequest) (r *musterv1.ExplainResponse, next uint32) {
	rec := s.latestRecord(q.GetWorld())
	if rec == nil {
		if part := s.explainPart(rights, q); part != nil {
			return part, 0
		}
		return s.explainPast(rights, q), 0
	}

	w := s.worlds[q.GetWorld()] // nil if the world has ended
	r = &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: s.captureWorld(rights, rec).view()}
	if !q.GetOmitEvents() {
		events := s.Events(rec.Generation, 0)
		r.Events = events[max(0, len(events)-maxExplainedEvents):]
	}
	s.explainSuspendedTimers(r, w != nil)
	explainStoredNotes(r, rec)
	explainRegistry(r, rec)
	switch {
	case w == nil:
		s.explainEndedWorld(r, rights, q, rec)
		return r, 0
	case q.GetOneRank():
		exists := s.explainMember(r, w, id.Worker(w.rec.World, q.GetRank()))
		if !exists {
			return nil, 0
		}
		return r, 0
	default:
		s.explainRefusedHost(r, rights, rec)
		next = s.explainWorld(r, w)
		s.explainDeferral(r, rights, rec)
		return r, next
	}
}

// explainWorld explains a living world as a whole. Its result is that of ExplainMore.
func (s *State) explainWorld(r *musterv1.ExplainResponse, w *world) (next uint32) {
	if size, definite := wantedSize(w.rec.Spec); definite {
		r.MissingCount = size - w.joined
	}
	if runsOnHosts := w.reserved.Len() > 0 || w.rec.Spec.GetExec() != nil; runsOnHosts {
		r.Places = PlacesOf(w.rec)
		r.MissingPlaces = r.Places - uint32(w.places.Len())
	}
	next = s.listMissing(r, w, 0)
	for _, slot := range w.unhealthyMembers() {
		if len(r.Procs) == maxExplained {
			break
		}
		r.Procs = append(r.Procs, s.viewProc(w, slot))
	}
	if s.pendingCount > 0 {
		s.explainAllOrders(r, w)
	}
	r.Next = s.nextActions(w.rec)
	s.addNotesOnWorld(r, w)
	return next
}

// ExplainMore adds missing ranks to an answer of Explain about a world, from a rank on. It returns
// the rank at which to continue, or 0 at the end. The counts in r stay as they are, and the list
// never grows beyond them.
func (s *State) ExplainMore(r *musterv1.ExplainResponse, from uint32) (next uint32) {
	w := s.byGeneration[r.GetWorld().GetGeneration()]
	if w == nil || from >= maxExplainRank {
		return 0
	}
	return s.listMissing(r, w, from)
}

// listMissing visits explainStep ranks, and adds the missing ones to r. Its result is that of
// ExplainMore.
func (s *State) listMissing(r *musterv1.ExplainResponse, w *world, from uint32) (next uint32) {
	size, _ := wantedSize(w.rec.Spec) // 0 in an open world, where no rank is missing
	to := from + explainStep
	limit := min(int(r.MissingCount), maxExplainedRanks)
	missing := slices.Collect(id.Ranks(r.Missing))
	for rank := from; rank < min(size, to) && len(missing) < limit; rank++ {
		if slot, ok := w.members.at(rank); !ok || !countsForLive(s.recs.at(slot)) {
			missing = append(missing, rank)
		}
	}
	r.Missing = id.AppendRuns(nil, missing)
	if len(missing) == limit || to >= size {
		return 0
	}
	return to
}

// explainMember explains one rank of a living world. It returns false if the rank has no member,
// and the world does not expect one.
func (s *State) explainMember(r *musterv1.ExplainResponse, w *world, m id.Seat) bool {
	slot, rec := s.lookup(m)
	if rec == nil {
		size, definite := wantedSize(w.rec.Spec)
		if !definite || m.Rank >= size {
			return false
		}
		r.Missing, r.MissingCount = id.AppendRuns(nil, []uint32{m.Rank}), 1
		s.explainWaiting(r, w)
		return true
	}
	r.Procs = append(r.Procs, s.viewProc(w, slot))

	orders := &oldestOrders{}
	orders.add(m, s.pending[m])
	if rec.isHosted() {
		s.addHostOrders(orders, w, m)
		s.explainHostedRank(r, w, rec)
	}
	s.explainOrders(r, orders)

	expiry := Timer{Kind: TimerMember, Slot: slot, ID: rec.incarnation}
	s.explainNext(r, expiry, "it expires unless it reports before then")
	delivery := Timer{Kind: TimerDelivery, Slot: slot, ID: rec.incarnation}
	s.explainNext(r, delivery, "it counts as unreachable unless it accepts its orders or reports before then")
	return true
}

// explainHostedRank adds the state of a rank's host, the reason why the rank has not begun, and the
// warnings about its progress.
func (s *State) explainHostedRank(r *musterv1.ExplainResponse, w *world, rec *record) {
	if h := s.hostOf(w, rec.rank); h != nil && rec.assigned() != musterv1.Assignment_STATE_ENDED {
		s.explainHost(r, h)
	}
	lacksOrder := !hasBegun(rec) && rec.order == 0
	if lacksOrder || rec.imageWait() != notWaiting {
		s.explainWaiting(r, w)
	}
	if !hasBegun(rec) && rec.assigned() == musterv1.Assignment_STATE_STARTED {
		addNote(r, "its program runs, but has not joined yet (ready: join)")
	}
	s.explainWarningsOf(r, w, rec)
}

// explainHost adds when the host of a rank will expire, and the rank with it. For a host that is
// not alive, it adds the cause instead.
func (s *State) explainHost(r *musterv1.ExplainResponse, h *host) {
	rec := s.hostRecord(h)
	if !rec.isAlive() {
		cause, _ := s.describeLoss(h)
		addNote(r, "its host %s is %s: %s", h.name, strings.ToLower(HealthName(rec.health)), cause)
		return
	}
	expiry := Timer{Kind: TimerMember, Slot: h.slot, ID: rec.incarnation}
	s.explainNext(r, expiry, "it is lost unless its host "+h.name+" reports before then")
}

// explainEndedWorld explains an ended world, and the outcome of a rank if q names one.
func (s *State) explainEndedWorld(
	r *musterv1.ExplainResponse, rights Rights, q *musterv1.ExplainRequest, rec *musterv1.WorldRecord,
) {
	r.Next = s.nextActions(rec)
	s.explainRefusedHost(r, rights, rec)
	s.explainUnconfirmed(r, rec)
	s.explainNextRun(r, rights)
	if q.GetOneRank() {
		s.explainOutcome(r, rec, q.GetRank())
	}
}

// explainOutcome explains one rank of an ended world.
func (s *State) explainOutcome(r *musterv1.ExplainResponse, w *musterv1.WorldRecord, rank uint32) {
	if rec := s.outcomeOf(w, rank); rec != nil {
		r.Procs = append(r.Procs, capturedMember{rec: rec, ended: true}.view(s.calendar()))
	} else {
		addNote(r, "the rank did not exist at the end, or its outcome is no longer kept")
	}
}

// explainPart explains a task or replica of which the state has no world. It returns nil if the
// caller sees no such task or replica, or asks for one of its ranks.
func (s *State) explainPart(rights Rights, q *musterv1.ExplainRequest) *musterv1.ExplainResponse {
	p, ok := s.visiblePart(rights, q.GetWorld())
	if !ok || !p.exists() || q.GetOneRank() {
		return nil
	}
	j := p.role.job.rec
	view := &musterv1.WorldView{World: p.name(), Team: j.Team, Owner: j.Owner, Condition: s.conditionOfPart(p)}
	r := &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: view}
	addNote(r, "it is a %s of job %s, and does not run now; see `muster job get %[2]s`", p.kind(), j.Spec.Job)
	view.Deferral = p.role.deferralAt(p.position)
	if rights.PermitPrivate("read", p.role.job.asWorld()) != nil || !rights.covers(j.Team) {
		view.Deferral = concealedDeferral(view.Deferral) // Conceal needs a spec, which this view lacks.
	}
	s.explainDeferral(r, rights, p.role.job.asWorld())
	return r
}

// Next actions.

// nextActions returns what the cluster will do to a whole world, earliest first. The deadlines are
// those of its stop operation and of the rows of worldTimers.
func (s *State) nextActions(rec *musterv1.WorldRecord) (next []*musterv1.NextAction) {
	ended := s.byGeneration[rec.Generation] == nil
	if at, ok := s.Deadline(Timer{Kind: TimerStop, ID: rec.Stop}); ok && !ended {
		then := "the job ends"
		if rec.End == nil {
			then = fmt.Sprintf("attempt %d begins", rec.Attempt+1)
		}
		what := "ranks that have not ended are given up, and " + then
		if s.awaitsXid(s.byGeneration[rec.Generation]) {
			what = "its crash counts, unless the fault of a GPU explains it by then"
		}
		next = append(next, &musterv1.NextAction{AtNs: at, What: what})
	}
	s.yieldWorldTimers(rec, ended, func(t Timer) bool {
		row := worldTimerOf(t.Kind)
		action := &musterv1.NextAction{AtNs: t.AtNs, What: row.explain(rec, t.AtNs)}
		if row.brake != ignoresBrake {
			action.AtNs = s.afterBrake(t.AtNs)
		}
		if action.What != "" {
			next = append(next, action)
		}
		return true
	})
	slices.SortStableFunc(next, func(a, b *musterv1.NextAction) int { return cmp.Compare(a.AtNs, b.AtNs) })
	return next
}

// explainNext adds the action at the deadline of a member's timer, if the timer has a deadline.
func (s *State) explainNext(r *musterv1.ExplainResponse, t Timer, what string) {
	if at, ok := s.Deadline(t); ok {
		r.Next = append(r.Next, &musterv1.NextAction{AtNs: s.afterBrake(at), What: what})
	}
}

// afterBrake returns the time of an expiry or an eviction, which the mass-expiry brake may delay.
func (s *State) afterBrake(atNs int64) int64 {
	if s.Braked() {
		return max(atNs, s.BrakeEnds())
	}
	return atNs
}

// Pending orders.

// explainAllOrders adds the pending orders that are about the first explainStep ranks of a world.
func (s *State) explainAllOrders(r *musterv1.ExplainResponse, w *world) {
	orders := &oldestOrders{}
	visited := 0
	for rank, slot := range w.members.from(0) {
		visited++
		if visited > explainStep {
			addNote(r, "the job is large: the orders are those of its first %d ranks; explain a rank to see its own",
				explainStep)
			break
		}
		m := id.Worker(w.rec.World, rank)
		orders.add(m, s.pending[m])
		if s.recs.at(slot).isHosted() {
			s.addHostOrders(orders, w, m)
		}
	}
	s.explainOrders(r, orders)
}

// oldestOrders collects the maxExplained oldest pending orders and counts all of them.
type oldestOrders struct {
	count  uint32
	oldest []addressedOrder // oldest first
}

// addressedOrder is a pending order with its addressee.
type addressedOrder struct {
	to id.Seat
	pendingOrder
}

// add adds pending orders of one addressee, which must be sorted with the oldest first.
func (o *oldestOrders) add(to id.Seat, pending []pendingOrder) {
	o.count += uint32(len(pending))
	byAge := func(a addressedOrder, b pendingOrder) int { return comparePending(a.pendingOrder, b) }
	for _, order := range pending {
		i, _ := slices.BinarySearchFunc(o.oldest, order, byAge)
		if i == maxExplained {
			return // the remaining orders are even newer
		}
		o.oldest = slices.Insert(o.oldest, i, addressedOrder{to, order})
		o.oldest = o.oldest[:min(len(o.oldest), maxExplained)]
	}
}

// addHostOrders adds the orders about a rank that its host has not accepted.
func (s *State) addHostOrders(orders *oldestOrders, w *world, m id.Seat) {
	h := s.hostOf(w, m.Rank)
	if h == nil {
		return
	}
	for _, order := range s.pending[h.seat()] {
		if order.subject == m {
			orders.add(h.seat(), []pendingOrder{order})
		}
	}
}

// explainOrders puts the collected orders in the answer.
func (s *State) explainOrders(r *musterv1.ExplainResponse, orders *oldestOrders) {
	r.OrderCount = orders.count
	for _, order := range orders.oldest {
		due := &musterv1.DueOrder{Id: order.id, To: order.to.Ref(0), AgeNs: s.core.ClockNs - order.dueNs}
		switch order.kind {
		case orderSpawn:
			due.What = fmt.Sprintf("start rank %d", order.subject.Rank)
		case orderStopRank:
			due.What = fmt.Sprintf("end rank %d", order.subject.Rank)
		default: // orderStop
			due.What = "end"
		}
		if order.to.Role == musterv1.Role_ROLE_HOST {
			due.Host = s.hostAt(order.to.Rank).name
		}
		r.Orders = append(r.Orders, due)
	}
}
