package scheduler

import (
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A preemptible world may use reserved room if it can give that back in time. The world with the
// reservation is its lender, and may preempt it whatever their priorities and quotas are.

// recallLeadNs is how much earlier than necessary a loan is recalled, since plans take time.
const recallLeadNs = int64(time.Second)

// isLoanOf reports whether v has started in the room of a lender during its present wait.
func (v *world) isLoanOf(lender *world) bool {
	return lender != nil && slices.Contains(v.lenders, lender.generation) && v.placedNs >= lender.attemptSinceNs
}

// loansOf returns the worlds that run in the room of w, and are not leaving yet.
func (p *pass) loansOf(w *world) []*world {
	if p.loans == nil {
		p.loans = map[uint64][]*world{}
		for _, v := range p.pool.running {
			for _, generation := range v.lenders {
				if v.isLoanOf(p.pool.worlds[generation]) && v.Record.Preemption == nil && !p.isEnding(v) {
					p.loans[generation] = append(p.loans[generation], v)
				}
			}
		}
	}
	return p.loans[w.generation]
}

// inheritLoans lets w, which is about to reserve hosts, recall the loans of others that have
// overtaken it: their lenders may have left, or lost their turn. It spares those that their quota
// would start again before w.
func (p *pass) inheritLoans(w *world) {
	loans, comesLast := p.loansOf(w), p.tierOf(w) == lacksQuota
	for _, v := range p.pool.running {
		if len(v.lenders) == 0 || v.isLoanOf(w) || v.is(w) || v.Record.Preemption != nil || p.isEnding(v) {
			continue
		}
		t := *p.teamOf(v.team)
		t.held = t.held.With(v.Record, v.Held.Times(-1))
		hasOvertaken := v.priority <= w.priority && v.placedNs >= w.attemptSinceNs && (w.turn < v.turn || p.isPromoted(w))
		if hasOvertaken && (!comesLast || t.standingOf(v, v.Held) != isWithin) {
			loans = append(loans, v)
		}
	}
	p.loans[w.generation] = loans
}

// mayRecall reports whether v is among the loans of w.
func (p *pass) mayRecall(w, v *world) bool {
	return len(v.lenders) > 0 && slices.Contains(p.loansOf(w), v)
}

// withLoans is the free room for a preemptible world that ends at a time.
func (p *pass) withLoans(w *world, endNs int64) view {
	own, backNs := unreserved(freeView, endNs), p.nowNs+p.settings.GetMinRunNs()+p.yieldNs(w)+recallLeadNs
	return func(n *node) fsm.Room {
		if n.kept != nil && n.kept.lender != 0 && backNs < n.kept.atNs {
			return n.free
		}
		return own(n)
	}
}

// lendersOf returns the generations of the worlds whose reserved room a layout uses.
func lendersOf(w *world, l *layout, endNs int64) (lenders []uint64) {
	for n, need := range l.byNode(w) {
		if !unreserved(freeView, endNs)(n).Covers(need) {
			lenders = append(lenders, n.kept.lender)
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

// limitedFor is limited for w, whose loans end as soon as it can recall them.
func (p *pass) limitedFor(w *world) []*world {
	loans := p.loansOf(w)
	if len(loans) == 0 {
		return p.limited()
	}
	worlds := slices.DeleteFunc(slices.Clone(p.limited()), func(v *world) bool { return p.mayRecall(w, v) })
	for _, v := range loans {
		recalled := *v
		recalled.endNs = min(v.endNs, p.goneNs(v))
		worlds = replace(worlds, nil, &recalled, compareEnds)
	}
	return worlds
}

// recall preempts the loans that are in the way of w's reservation, as late as its time allows.
func (p *pass) recall(w *world, r *reservation) {
	m := &musterv1.Preempt{Place: p.message(w, &layout{}), Recall: true}
	for _, v := range p.loansOf(w) {
		if v.endNs <= r.atNs || p.goneNs(v) > r.atNs || p.spares(r, v) {
			continue
		}
		if dueNs := max(p.protectedNs(v), r.atNs-p.yieldNs(v)-recallLeadNs); dueNs > p.nowNs {
			p.dueNs = min(p.dueNs, dueNs)
		} else {
			m.Victims = append(m.Victims, v.generation)
		}
	}
	if slices.Sort(m.Victims); len(m.Victims) > 0 {
		p.commands, p.cut = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Preempt{Preempt: m}}), true
	}
}

// spares reports whether a reservation can do without the end of v. Then v keeps its room.
func (p *pass) spares(r *reservation, v *world) bool {
	left := map[*node]fsm.Room{}
	for _, place := range v.Places {
		n := p.nodeOf(place.Host)
		if spare, ok := r.spare[n]; ok {
			if left[n] = left[n].Plus(place.Room); !spare.Covers(left[n]) {
				return false
			}
		}
	}
	for n, room := range left {
		r.spare[n] = r.spare[n].Minus(room)
	}
	return true
}
