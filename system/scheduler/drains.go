package scheduler

import (
	"fmt"
	"slices"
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
// A reservation uses such a host only if the world would end in time after its reserved start.
//
// Script in fsm/testdata: drain_backfill.txt.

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

// endIfStarted returns when w would end if it got hosts at present.
func (p *pass) endIfStarted(w *world) int64 {
	endNs := w.endFrom(p.nowNs)
	ofGangNs := p.drains.gangLengths[w.Record.GetGang()]
	if ofGangNs == never {
		return never
	}
	return max(endNs, p.nowNs+ofGangNs)
}

// missedDrains returns how many deadlines would pass before w ends.
func (p *pass) missedDrains(w *world) int {
	if len(p.drains.deadlines) == 0 {
		return 0
	}
	missed, _ := slices.BinarySearch(p.drains.deadlines, p.endIfStarted(w))
	return missed
}

// isOpenTo reports whether a host takes places of w.
func (p *pass) isOpenTo(w *world, n *node) bool {
	return n.Open || (n.BackfillEndNs != 0 && p.endIfStarted(w) <= n.BackfillEndNs)
}

// withoutMissedDrains returns the hosts on which w could start at the time of a reservation. ok is
// false if the reservation needs no other host, or is nil.
func withoutMissedDrains(w *world, r *reservation, hosts []feasibleHost) (_ []feasibleHost, ok bool) {
	if r == nil || r.atNs == never {
		return nil, false
	}
	isMissed := func(n *node) bool { return n.BackfillEndNs != 0 && n.BackfillEndNs < w.endFrom(r.atNs) }
	r.layout.eachPlace(w, func(n *node, _ fsm.Room) { ok = ok || isMissed(n) })
	if !ok {
		return nil, false
	}
	left := slices.DeleteFunc(slices.Clone(hosts), func(h feasibleHost) bool { return isMissed(h.node) })
	return left, len(left) < len(hosts)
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
