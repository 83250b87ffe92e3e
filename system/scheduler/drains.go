package scheduler

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"muster/fsm"
)

// A host with a planned drain and backfill is open only to the worlds that end before the drain.
//
// So the hosts that a world may use depend on its end, and on the time of the pass. A pool has few
// different deadlines. Worlds that miss the same number of them may use the same hosts, so that
// number is part of the keys by which worlds share a choice and a verdict.
//
// The members of a gang start together, and are treated as if each had the length of the longest.
//
// A world that waits for others starts later. So a reservation, a prospect and a preemption use
// such a host only if the world would still end in time after those others have gone. A lender
// recalls loans only for its reservation. A claim is withdrawn if a drain that is planned later
// would keep its world out, unless all its victims are stopping already.
//
// Scripts in fsm/testdata: drain_backfill.txt, drain_backfill_preempt.txt.

// startLeadNs is added to a start that a pass foresees, since the commands for it take time.
const startLeadNs = int64(time.Second)

// drains has what a pass knows about hosts with backfill.
type drains struct {
	deadlines   []int64          // ascending, each once
	gangLengths map[uint64]int64 // by WorldRecord.gang
	wallAheadMs int64            // see Pool.wallAheadMs
}

// noteDrains sets p.drains, which stays empty if no host has backfill.
func (p *pass) noteDrains(pool *Pool) {
	d := &p.drains
	for _, h := range pool.inOrder {
		if h.BackfillEndNs != 0 {
			d.deadlines = append(d.deadlines, h.BackfillEndNs)
		}
	}
	if len(d.deadlines) == 0 {
		return
	}
	slices.Sort(d.deadlines)
	d.deadlines = slices.Compact(d.deadlines)
	d.wallAheadMs = pool.wallAheadMs
	d.gangLengths = map[uint64]int64{}
	for _, w := range pool.waiting {
		if gang := w.Record.Gang; gang != 0 {
			d.gangLengths[gang] = max(d.gangLengths[gang], w.lengthNs)
		}
	}
}

// lengthFrom returns how long w would keep the hosts that it gets at a time.
func (p *pass) lengthFrom(w *world, startNs int64) int64 {
	if w.lengthNs == never {
		return never
	}
	return max(w.endFrom(startNs)-startNs, p.drains.gangLengths[w.Record.GetGang()])
}

// missedDrains returns how many deadlines would pass before w ends, if it started at present.
func (p *pass) missedDrains(w *world) int {
	if len(p.drains.deadlines) == 0 {
		return 0
	}
	lengthNs := p.lengthFrom(w, p.nowNs)
	return sort.Search(len(p.drains.deadlines), func(i int) bool {
		h := fsm.PoolHost{BackfillEndNs: p.drains.deadlines[i]}
		return h.Takes(p.nowNs, lengthNs)
	})
}

// isOpenTo reports whether a host takes places of w at present.
func (p *pass) isOpenTo(w *world, n *node) bool { return p.isOpenAt(w, n, p.nowNs) }

// isOpenAt reports whether a host takes places of w at a time.
func (p *pass) isOpenAt(w *world, n *node, startNs int64) bool {
	if n.BackfillEndNs == 0 { // this spares most hosts the length
		return n.Open
	}
	return n.Takes(startNs, p.lengthFrom(w, startNs))
}

// missesDrain reports whether a planned drain keeps w from a layout at a time.
func (p *pass) missesDrain(w *world, l *layout, startNs int64) (misses bool) {
	if len(p.drains.deadlines) == 0 {
		return false
	}
	l.eachPlace(w, func(n *node, _ fsm.Room) {
		misses = misses || (n.BackfillEndNs != 0 && !p.isOpenAt(w, n, startNs))
	})
	return misses
}

// earliestOpenRoom is earliestRoom, but only on hosts that still take the world when its room is
// free. It also returns the hosts of q, without those that it has found to close too soon.
func (p *pass) earliestOpenRoom(q search, worlds []*world, fromNs int64, allows func([]*world) bool) (*reservation, []feasibleHost) {
	for {
		r := p.earliestRoom(q, worlds, fromNs, allows)
		if r == nil || r.atNs == never {
			return r, q.hosts
		}
		startNs := r.atNs + startLeadNs
		if !p.missesDrain(q.w, r.layout, startNs) {
			return r, q.hosts
		}
		isClosed := func(h feasibleHost) bool { return !p.isOpenAt(q.w, h.node, startNs) }
		open := slices.DeleteFunc(slices.Clone(q.hosts), isClosed)
		if len(open) == len(q.hosts) { // the drain is that of a host which is reserved for the world
			return nil, q.hosts
		}
		q.hosts = open
	}
}

// findTimelyVictims is findVictims, but only for a layout whose hosts still take the world when
// the victims have gone. If the best victims are too slow, it tries each deadline in turn, with
// the hosts that are open until then and the candidates that would be gone in time. Last it tries
// the hosts without a planned drain.
func (s *victimSearch) findTimelyVictims(e *eligible) (victims []*world, l *layout) {
	w, hosts := s.q.w, s.q.hosts
	isTimely := func() bool {
		_, goneNs := s.preemptionTimes(victims)
		return !s.missesDrain(w, l, goneNs+startLeadNs)
	}
	victims, l = s.findVictims(e)
	if l == nil || isTimely() {
		return victims, l
	}
	s.hasMissedDrain = true
	for _, deadlineNs := range slices.Concat(s.drains.deadlines[s.missedDrains(w):], []int64{never}) {
		closesEarlier := func(h feasibleHost) bool { return !h.Open && h.BackfillEndNs < deadlineNs }
		s.q.hosts = slices.DeleteFunc(slices.Clone(hosts), closesEarlier)
		s.deadlineNs = deadlineNs
		victims, l = s.findVictims(e)
		if l != nil && isTimely() {
			return victims, l
		}
	}
	return nil, nil
}

// isTooSlow reports whether the world would miss the deadline of the search if it waited for v.
func (s *victimSearch) isTooSlow(v *world) bool {
	if s.deadlineNs == never {
		return false
	}
	startNs := s.goneNs(v) + startLeadNs
	h := fsm.PoolHost{BackfillEndNs: s.deadlineNs}
	return !h.Takes(startNs, s.lengthFrom(s.q.w, startNs))
}

// claimMissesDrain reports whether a victim that still runs would be stopped in vain for a claim.
func (p *pass) claimMissesDrain(w *world, l *layout, victims []*world) bool {
	stillRuns := func(v *world) bool { return v.GoneByNs == 0 }
	return slices.ContainsFunc(victims, stillRuns) && p.missesDrain(w, l, p.reasonForVictims(victims).startsNs)
}

// whyDrainsExclude explains that w would outlast hosts with backfill; empty if it would not.
func (r *Result) whyDrainsExclude(w *world) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.pass
	if p.missedDrains(w) == 0 {
		return ""
	}
	var last *node // of the hosts that it misses, the one with the latest drain
	count := 0
	for _, n := range p.inOrder {
		isMissedBy := func(m *world) bool { return p.hindranceOn(m, n) == isDrainedTooSoon }
		if slices.ContainsFunc(w.members(), isMissedBy) {
			count++
			if last == nil || n.BackfillEndNs > last.BackfillEndNs {
				last = n
			}
		}
	}
	if last == nil {
		return ""
	}
	hosts := "host " + last.Name
	if count > 1 {
		hosts = fmt.Sprint(count, " hosts")
	}
	date := time.UnixMilli(last.BackfillEndNs/int64(time.Millisecond) + p.drains.wallAheadMs).UTC().Format("2006-01-02 15:04 UTC")
	if w.lengthNs == never {
		return fmt.Sprintf("it has no time limit, and maintenance begins on %s by %s; give it a --time that ends before then", hosts, date)
	}
	return fmt.Sprintf("it would still run when maintenance begins on %s, by %s; a shorter --time may fit", hosts, date)
}
