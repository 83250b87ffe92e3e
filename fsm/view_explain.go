package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	maxExplained       = 20 // procs, orders and missing hosts in an answer
	maxExplainedEvents = 40
	maxExplainedRanks  = 4096    // missing ranks in an answer
	explainStep        = 4096    // ranks of a role that one call visits, since its caller holds a lock
	maxExplainRank     = 1 << 20 // missing ranks and hosts beyond it are only counted
	maxStopOutcomes    = 1000    // targets on a page of ViewStop
)

// Explain reports why a world, or one of its members, has its present status, and what happens
// next. The answer is nil if the world or member is unknown. If next is not 0, pass it to
// ExplainMore to find more missing ranks.
func (s *State) Explain(rights Rights, q *musterv1.ExplainRequest) (r *musterv1.ExplainResponse, next uint32) {
	w, rec := s.worlds[q.GetWorld()], s.latestRecord(q.GetWorld())
	if rec == nil {
		return cmp.Or(s.explainPart(rights, q), s.explainPast(rights, q)), 0
	}
	r = &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: s.noted(rights, rec).view()}
	if !q.GetOmitEvents() {
		events := s.Events(rec.Generation, 0)
		r.Events = events[max(0, len(events)-maxExplainedEvents):]
	}
	if s.staged != nil {
		note(r, "a restore is in progress: until it ends, nothing expires or is evicted, and changes are refused")
	}
	if s.Braked() && w != nil {
		note(r, "the mass-expiry brake is on: %d of %d agents are silent at once, so no member expires and no world is evicted "+
			"until one lease has passed or `muster alarm release` is run", s.core.Brake.Silent, s.core.Brake.Agents)
	}
	if rec.UlimitsNote != "" {
		note(r, "%s", rec.UlimitsNote)
	}
	if rec.LogFileNote != "" {
		note(r, "%s", rec.LogFileNote)
	}
	if w == nil || !q.GetOneRank() {
		s.explainRefused(r, rights, rec)
	}
	if w == nil {
		r.Next = s.nextActions(rec)
		s.explainUnconfirmed(r, rec)
		s.explainNextRun(r, rights)
		if q.GetOneRank() {
			s.explainOutcome(r, rec, q.GetRank())
		}
		return r, 0
	}
	if !q.GetOneRank() {
		return r, s.explainWorld(r, w)
	}
	if !s.explainMember(r, w, id.Worker(w.rec.World, q.GetRank())) {
		return nil, 0
	}
	return r, 0
}

// explainOutcome explains one rank of an ended world.
func (s *State) explainOutcome(r *musterv1.ExplainResponse, w *musterv1.WorldRecord, rank uint32) {
	if rec := s.outcomeOf(w, rank); rec != nil {
		r.Procs = append(r.Procs, notedMember{rec: rec, ended: true}.view(s.calendar()))
	} else {
		note(r, "the rank was no member when the world ended, or its outcome is no longer kept")
	}
}

// explainUnconfirmed notes that an ended world has not waited for some of its ranks.
func (s *State) explainUnconfirmed(r *musterv1.ExplainResponse, w *musterv1.WorldRecord) {
	op := s.stops[w.Stop]
	if op == nil {
		return
	}
	var first, count uint32
	for _, t := range op.targets {
		if t.Outcome == OutcomeNoAnswer && t.Proc.GetWorld() == w.World {
			if count++; count == 1 {
				first = t.Proc.GetRank()
			}
		}
	}
	if count > 0 {
		note(r, "its stop has timed out: %s did not answer and may still run, such as rank %d", plural(count, "rank"), first)
	}
}

func note(r *musterv1.ExplainResponse, format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func (s *State) explainWorld(r *musterv1.ExplainResponse, w *world) (next uint32) {
	n, definite := wanted(w.rec.Spec)
	if definite {
		r.MissingCount = n - w.joined
	}
	if w.reserved.Len() > 0 || w.rec.Spec.GetExec() != nil {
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
	s.explainRestart(r, w)
	s.explainDrain(r, w)
	explainRequeues(r, w.rec)
	s.explainWarnings(r, w)
	s.explainWaiting(r, w)
	s.explainUnixUser(r, w)
	s.explainSize(r, w)
	explainPlaces(r, w)
	s.explainTopology(r, w)
	s.explainStandby(r, w)
	s.explainGPUs(r, w)
	return next
}

// explainPlaces notes a division of the ranks that some programs do not expect.
func explainPlaces(r *musterv1.ExplainResponse, w *world) {
	hosts, places, least, greatest := map[uint32]bool{}, 0, uint32(maxPerHost), uint32(0)
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		from, to := RanksOf(w.rec, place)
		hosts[p.Host], places, least, greatest = true, places+1, min(least, to-from), max(greatest, to-from)
		return places < explainStep
	})
	if w.rec.ProcsPerHostChosen && w.rec.Spec.GetExec() != nil && least < greatest {
		note(r, "its places are unequal, with %d to %d ranks, since no equal ones fitted; Lightning refuses that, and --procs-per-host prevents it",
			least, greatest)
	}
	if len(hosts) < places {
		note(r, "its %d places share %s, since no more had room: each acts as a node of its own, so LOCAL_RANK repeats; "+
			"--distinct-hosts prevents that", places, plural(uint32(len(hosts)), "host"))
	}
}

// explainTopology notes the first host of w that lacks a label of the setting topology.
func (s *State) explainTopology(r *musterv1.ExplainResponse, w *world) {
	keys, seen := Topology(s.core.Settings), 0
	if len(keys) == 0 || OnlyReserved(w.rec.Spec) {
		return
	}
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		for _, key := range keys {
			if _, ok := LabelValue(h.labels, key); !ok {
				note(r, "its host %s lacks the label %s of the setting topology; all such hosts count as one domain, however far apart", h.name, key)
				return false
			}
		}
		seen++
		return seen < explainStep
	})
}

// explainRestart says what follows when ranks have failed, are lost or stall.
func (s *State) explainRestart(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Stop != 0 && w.rec.End == nil {
		note(r, "ranks end first; when the last one has ended, attempt %d begins", w.rec.Attempt+1)
	}
	if stalled := w.rec.Stalled; stalled.GetNamed() {
		if _, rec := s.lookup(id.SeatOf(stalled.Progress.Proc)); rec != nil {
			note(r, "rank %d on %s %s", rec.rank, rec.machine(), w.describeStall(stalled, s.core.ClockNs))
		}
	}
	for _, straggler := range s.stragglersOf(w) {
		note(r, "%v", straggler)
	}
}

// ExplainMore adds missing ranks to an answer of Explain about a world, from a rank on.
// It returns the rank at which to continue, or 0 at the end. The counts in r stay as they are, and
// it lists no more than they say.
func (s *State) ExplainMore(r *musterv1.ExplainResponse, from uint32) (next uint32) {
	w := s.byGeneration[r.GetWorld().GetGeneration()]
	if w == nil || from >= maxExplainRank {
		return 0
	}
	return s.listMissing(r, w, from)
}

// listMissing visits explainStep ranks. Its result is that of ExplainMore.
func (s *State) listMissing(r *musterv1.ExplainResponse, w *world, from uint32) (next uint32) {
	n, _ := wanted(w.rec.Spec) // 0 in an open world, where no rank is missing
	to, mostRanks := from+explainStep, min(int(r.MissingCount), maxExplainedRanks)
	ranks := slices.Collect(id.Ranks(r.Missing))
	for rank := from; rank < min(n, to) && len(ranks) < mostRanks; rank++ {
		if slot, ok := w.members.at(rank); !ok || !countsForLive(s.recs.at(slot)) {
			ranks = append(ranks, rank)
		}
	}
	r.Missing = id.AppendRuns(nil, ranks)
	if len(ranks) == mostRanks || to >= n {
		return 0
	}
	return to
}

// explainWaiting notes why nothing happens although members are missing or unhealthy.
func (s *State) explainWaiting(r *musterv1.ExplainResponse, w *world) {
	exec := w.rec.Spec.GetExec()
	switch {
	case w.rec.Spec == nil:
		note(r, "members have joined, but the world has not been created: nothing is started or evicted")
	case w.rec.Stop != 0 || w.rec.PausedUntilNs != 0:
	case len(w.vacant) > 0:
		note(r, "it %s", s.whyWaiting(w))
	case w.rec.AwaitsRoles:
		note(r, "it has its hosts, and %s", s.whyAwaiting(w))
	case exec != nil && w.rec.MasterPort == 0:
		note(r, "the other hosts wait until that of rank 0 has reported the port at which the procs meet")
	case w.reserved.Len() == 0 && r.MissingCount > 0 && exec == nil:
		note(r, "the world has no program: its procs join by themselves")
	}
	if w.rec.Condition.Status == musterv1.Status_STATUS_UNHEALTHY && w.rec.Condition.WasLive && w.rec.Timeouts.EvictionNs == Never {
		note(r, "its eviction timeout is off: it stays unhealthy until its members recover or an operator stops it")
	}
}

// explainMember explains one member. It returns false if there can be no such member.
func (s *State) explainMember(r *musterv1.ExplainResponse, w *world, m id.Seat) bool {
	slot, rec := s.lookup(m)
	if rec == nil {
		n, definite := wanted(w.rec.Spec)
		if !definite || m.Rank >= n {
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
		if h := s.hostOf(w, m.Rank); h != nil && rec.assigned() != musterv1.Assignment_STATE_ENDED {
			s.explainHost(r, h)
		}
		s.addHostOrders(orders, w, m)
		if !hasBegun(rec) && rec.order == 0 {
			s.explainWaiting(r, w)
		}
		if rec.assigned() == musterv1.Assignment_STATE_STARTED && !hasBegun(rec) {
			note(r, "its program runs, but has not joined yet (ready: join)")
		}
		s.explainWarningsOf(r, w, rec)
	}
	s.explainOrders(r, orders)
	s.explainNext(r, Timer{Kind: TimerMember, Slot: slot, ID: rec.incarnation}, "it expires unless it reports before then")
	s.explainNext(r, Timer{Kind: TimerDelivery, Slot: slot, ID: rec.incarnation}, "it counts as unreachable unless it accepts its orders or reports before then")
	return true
}

// explainHost says when the host of a rank is given up, and the rank with it.
func (s *State) explainHost(r *musterv1.ExplainResponse, h *host) {
	rec := s.hostRecord(h)
	if !rec.isAlive() {
		cause, _ := s.describeLoss(h)
		note(r, "its host %s is %s: %s", h.name, strings.ToLower(HealthName(rec.health)), cause)
		return
	}
	s.explainNext(r, Timer{Kind: TimerMember, Slot: h.slot, ID: rec.incarnation}, "it is lost unless its host "+h.name+" reports before then")
}

// explainNext adds what happens when the timer of a member ends, if it is set.
func (s *State) explainNext(r *musterv1.ExplainResponse, t Timer, what string) {
	if at, ok := s.Deadline(t); ok {
		r.Next = append(r.Next, &musterv1.NextAction{AtNs: s.afterBrake(at), What: what})
	}
}

// afterBrake delays an expiry or an eviction while the brake is on.
func (s *State) afterBrake(atNs int64) int64 {
	if s.Braked() {
		return max(atNs, s.BrakeEnds())
	}
	return atNs
}

// nextActions returns what the cluster will do to a whole world, earliest first.
func (s *State) nextActions(rec *musterv1.WorldRecord) (next []*musterv1.NextAction) {
	ended := s.byGeneration[rec.Generation] == nil
	if at, ok := s.Deadline(Timer{Kind: TimerStop, ID: rec.Stop}); ok && !ended {
		then := "the world ends"
		if rec.End == nil {
			then = fmt.Sprintf("attempt %d begins", rec.Attempt+1)
		}
		next = append(next, &musterv1.NextAction{AtNs: at, What: "ranks that have not ended are given up, and " + then})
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

// oldestOrders collects the maxExplained oldest pending orders and counts all of them.
type oldestOrders struct {
	count  uint32
	oldest []addressed // ascending
}

type addressed struct {
	to id.Seat
	pendingOrder
}

func (o *oldestOrders) add(to id.Seat, waiting []pendingOrder) {
	o.count += uint32(len(waiting))
	for _, d := range waiting {
		i, _ := slices.BinarySearchFunc(o.oldest, d, func(a addressed, d pendingOrder) int { return comparePending(a.pendingOrder, d) })
		if i == maxExplained {
			return
		}
		o.oldest = slices.Insert(o.oldest, i, addressed{to, d})
		o.oldest = o.oldest[:min(len(o.oldest), maxExplained)]
	}
}

// explainAllOrders adds the pending orders that are about a world's ranks.
func (s *State) explainAllOrders(r *musterv1.ExplainResponse, w *world) {
	o := &oldestOrders{}
	visited := 0
	for rank, slot := range w.members.from(0) {
		if visited++; visited > explainStep {
			note(r, "the world is large: the orders are those of its first %d ranks; explain a rank to see its own", explainStep)
			break
		}
		m := id.Worker(w.rec.World, rank)
		o.add(m, s.pending[m])
		if s.recs.at(slot).isHosted() {
			s.addHostOrders(o, w, m)
		}
	}
	s.explainOrders(r, o)
}

// addHostOrders adds the orders about a rank that its host has not accepted.
func (s *State) addHostOrders(o *oldestOrders, w *world, m id.Seat) {
	h := s.hostOf(w, m.Rank)
	if h == nil {
		return
	}
	for _, d := range s.pending[h.seat()] {
		if d.subject == m {
			o.add(h.seat(), []pendingOrder{d})
		}
	}
}

func (s *State) explainOrders(r *musterv1.ExplainResponse, o *oldestOrders) {
	r.OrderCount = o.count
	for _, d := range o.oldest {
		what := "end"
		switch d.kind {
		case orderSpawn:
			what = fmt.Sprintf("start rank %d", d.subject.Rank)
		case orderStopRank:
			what = fmt.Sprintf("end rank %d", d.subject.Rank)
		}
		order := &musterv1.DueOrder{Id: d.id, To: d.to.Ref(0), What: what, AgeNs: s.core.ClockNs - d.dueNs}
		if d.to.Role == musterv1.Role_ROLE_HOST {
			order.Host = s.hostAt(d.to.Rank).name
		}
		r.Orders = append(r.Orders, order)
	}
}

// ViewStop returns a page of a stop operation; nil if the operation is unknown.
func (s *State) ViewStop(rights Rights, q *musterv1.ViewStopRequest) *musterv1.ViewStopResponse {
	op := s.stops[q.GetOperation()]
	if op == nil {
		return nil
	}
	r := &musterv1.ViewStopResponse{
		Reason: op.rec.Reason, Done: op.rec.Done, Total: uint32(len(op.targets)), ClockNs: s.core.ClockNs, DeadlineNs: op.rec.DeadlineNs,
		Number: s.core.Number,
	}
	if !rights.has(roleReader) || !rights.covers(op.rec.Team) { // it learns only when its own world is done
		own := func(rec *musterv1.WorldRecord) bool { return rec.Stop == op.rec.Operation && s.sees(rights, rec) }
		if !slices.ContainsFunc(s.ended, own) && !slices.ContainsFunc(unsorted(nil, s.worlds), func(w *world) bool { return own(w.rec) }) {
			return nil
		}
		r.Reason, r.Total = "", 0
		return r
	}
	from := min(int(q.GetSkip()), len(op.targets))
	for _, t := range op.targets[from:min(from+maxStopOutcomes, len(op.targets))] {
		r.Targets = append(r.Targets, &musterv1.StopOutcome{
			Proc: t.Proc, Done: t.Done, Outcome: t.Outcome, Accepted: t.Accepted, ActorsStopped: t.ActorsStopped, ActorsAborted: t.ActorsAborted,
		})
	}
	return r
}
