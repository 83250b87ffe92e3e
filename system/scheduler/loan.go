package scheduler

import (
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A preemptible world may start in reserved room if it can give that room back in time. It is then
// a loan, and the world with the reservation is its lender. A lender may preempt its loans whatever
// their priorities and quotas are.
//
//  1. withLoans offers reserved room to a world that could run for min-run, save and stop before
//     the time of the reservation.
//  2. The command that places the world names its lenders, and the state stores them.
//  3. The lender's later reservations count on its loans as worlds that end (withKnownEndsFor). A
//     world that reserves hosts also inherits the loans that have overtaken it (inheritLoans).
//  4. recallLoans preempts the loans in the way as late as the reservation allows. A recall makes
//     no claim. A lender may instead preempt its loans as victims, with a claim (preempt.go).
//
// Tests: TestPlan_LendsReservedRoomAndGetsItBack, TestLoan_*. Script in fsm/testdata:
// hosts_lent.txt.

// recallLeadNs is how much earlier than necessary a loan is recalled, since plans take time.
const recallLeadNs = int64(time.Second)

// withLoans returns the free room for a preemptible world that ends at a time. That includes the
// reserved room which the world could give back in time.
func (p *pass) withLoans(w *world, endNs int64) view {
	withoutLoans := unreserved(freeView, endNs)
	backNs := p.nowNs + p.settings.GetMinRunNs() + p.yieldNs(w) + recallLeadNs
	return func(n *node) fsm.Room {
		if n.reservation != nil && n.reservation.lender != 0 && backNs < n.reservation.atNs {
			return n.free
		}
		return withoutLoans(n)
	}
}

// lendersOf returns the generations of the worlds whose reserved room a layout uses, ascending.
func lendersOf(w *world, l *layout, endNs int64) (lenders []uint64) {
	for n, need := range l.byNode(w) {
		if !unreserved(freeView, endNs)(n).Covers(need) {
			lenders = append(lenders, n.reservation.lender)
		}
	}
	slices.Sort(lenders)
	return slices.Compact(lenders)
}

// noteLenders adds lenders to a Place or PlaceGang.
func noteLenders(c *musterv1.Command, lenders []uint64) {
	if m := c.GetPlace(); m != nil {
		m.Lenders = lenders
	}
	for _, m := range c.GetPlaceGang().GetPlaces() {
		m.Lenders = lenders
	}
}

// loansOf returns the loans of w that are not leaving yet. That includes those which w has
// inherited in this pass.
func (p *pass) loansOf(w *world) []*world {
	if p.loans == nil {
		p.loans = map[uint64][]*world{}
		for _, v := range p.pool.running {
			for _, generation := range v.lenders {
				if v.isLoanOf(p.pool.worlds[generation]) && !p.isVictimOrEnding(v) {
					p.loans[generation] = append(p.loans[generation], v)
				}
			}
		}
	}
	return p.loans[w.generation]
}

// isLoanOf reports whether v has started in the room of a lender, during the lender's present wait.
// The lender may be nil.
func (v *world) isLoanOf(lender *world) bool {
	return lender != nil && slices.Contains(v.lenders, lender.generation) && v.placedNs >= lender.attemptSinceNs
}

func (p *pass) isVictimOrEnding(v *world) bool { return v.Record.Preemption != nil || p.isEnding(v) }

// mayRecall reports whether v is among the loans of w.
func (p *pass) mayRecall(w, v *world) bool {
	return len(v.lenders) > 0 && slices.Contains(p.loansOf(w), v)
}

// inheritLoans gives w, which is about to reserve hosts, the loans of other lenders that have
// overtaken it. Those lenders may have left, or lost their turn. It spares a loan that its quota
// would start again before w.
func (p *pass) inheritLoans(w *world) {
	loans := p.loansOf(w)
	isInLastTier := p.tierOf(w) == lacksQuota
	for _, v := range p.pool.running {
		isLoanOfOthers := len(v.lenders) > 0 && !v.isLoanOf(w)
		if !isLoanOfOthers || v.is(w) || p.isVictimOrEnding(v) {
			continue
		}
		teamWithout := *p.teamOf(v.team)
		teamWithout.held = teamWithout.held.With(v.Record, v.Held.Times(-1))
		wouldStartFirst := isInLastTier && teamWithout.standingOf(v, v.Held) == isWithin
		if p.loanHasOvertaken(v, w) && !wouldStartFirst {
			loans = append(loans, v)
		}
	}
	p.loans[w.generation] = loans
}

// loanHasOvertaken reports whether v has started during the wait of w, although w came first.
func (p *pass) loanHasOvertaken(v, w *world) bool {
	if v.priority > w.priority || v.placedNs < w.attemptSinceNs {
		return false
	}
	return w.turn < v.turn || p.isPromoted(w)
}

// withKnownEndsFor returns the running worlds whose ends w can count on, earliest first. It assumes
// that w recalls its loans as soon as it may.
func (p *pass) withKnownEndsFor(w *world) []*world {
	loans := p.loansOf(w)
	if len(loans) == 0 {
		return p.withKnownEnds()
	}
	worlds := slices.DeleteFunc(slices.Clone(p.withKnownEnds()), func(v *world) bool { return p.mayRecall(w, v) })
	for _, v := range loans {
		recalled := *v
		recalled.endNs = min(v.endNs, p.goneNs(v))
		worlds = replace(worlds, nil, &recalled, compareEnds)
	}
	return worlds
}

// recallLoans preempts the loans that are in the way of w's reservation, as late as its time
// allows. For a loan that may still run, it makes a plan due at that time.
func (p *pass) recallLoans(w *world, r *reservation) {
	m := &musterv1.Preempt{Place: p.placeMessage(w, &layout{}), Recall: true}
	for _, v := range p.loansOf(w) {
		if v.endNs <= r.atNs { // it ends by itself, or the reservation has no time
			continue
		}
		if p.goneNs(v) > r.atNs { // the reservation does not count on its room
			continue
		}
		isSpared := p.trySpareLoan(r, v)
		if isSpared {
			continue
		}
		dueNs := max(p.protectedUntilNs(v), r.atNs-p.yieldNs(v)-recallLeadNs)
		if dueNs > p.nowNs {
			p.dueNs = min(p.dueNs, dueNs)
		} else {
			m.Victims = append(m.Victims, v.generation)
		}
	}
	if len(m.Victims) > 0 {
		slices.Sort(m.Victims)
		p.addPreempt(m)
		p.cut = true
	}
}

// trySpareLoan reports whether a reservation can do without the end of v. If so, it takes the room
// of v from what the reservation can spare.
func (p *pass) trySpareLoan(r *reservation, v *world) bool {
	used := map[*node]fsm.Room{}
	for _, place := range v.Places {
		n := p.nodeOf(place.Host)
		spare, isReserved := r.spare[n]
		if !isReserved {
			continue
		}
		used[n] = used[n].Plus(place.Room)
		if !spare.Covers(used[n]) {
			return false
		}
	}
	for n, room := range used {
		r.spare[n] = r.spare[n].Minus(room)
	}
	return true
}
