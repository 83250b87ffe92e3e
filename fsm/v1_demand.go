package fsm

import (
	"maps"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// countedDemand is a demand with the number of its places that fit. Under rules of version 1, the
// waiting worlds that ask for the same share one.
type countedDemand struct {
	*demand

	worlds int // that wait with it
	// Places that hosts could take now, and could if all of them were idle, by the value of the
	// label `same`. Reserved hosts do not count.
	free, size tally
}

func (d *demand) equal(o *demand) bool {
	return d.ranks == o.ranks && d.Each == o.Each && d.Same == o.Same && d.Team == o.Team && slices.Equal(d.Needs, o.Needs) &&
		slices.EqualFunc(d.On, o.On, func(a, b *musterv1.Label) bool { return a.Key == b.Key && a.Value == b.Value })
}

// count adds a number of hosts like h to the counts, or removes them.
func (d *countedDemand) count(h *host, by int) {
	if value, ok := d.suits(h); ok {
		d.free.add(value, by*d.places(h, h.free))
		d.size.add(value, by*d.places(h, h.size))
	}
}

// countDemandFor makes sure that w has counts. New counts take a visit of every host class.
func (s *State) countDemandFor(w *world) {
	if w.demand != nil || s.follows(LeaderSchedules) {
		return
	}
	asks := demandOf(w)
	i := slices.IndexFunc(s.pool.demands, func(d *countedDemand) bool { return d.equal(asks) })
	if i < 0 {
		i = len(s.pool.demands)
		counted := &countedDemand{demand: asks, free: newTally(), size: newTally()}
		for h, n := range s.pool.samples {
			if !h.isReserved() {
				counted.count(h, n)
			}
		}
		s.pool.demands = append(s.pool.demands, counted)
	}
	w.demand = s.pool.demands[i]
	w.demand.worlds++
}

// dropDemand ends the share of w in its counts, if it has any.
func (s *State) dropDemand(w *world) {
	if w.demand == nil {
		return
	}
	s.pool.grown = true // hosts may have been kept for it
	if w.demand.worlds--; w.demand.worlds == 0 {
		s.pool.demands = slices.DeleteFunc(s.pool.demands, func(d *countedDemand) bool { return d == w.demand })
	}
	w.demand = nil
}

// tally has a count for each value of a label, and the greatest of them.
type tally struct {
	of   map[string]int // no counts of 0, so that it stays small
	with map[int]int    // how many values have a count
	most int
}

func newTally() tally { return tally{of: map[string]int{}, with: map[int]int{}} }

func (t *tally) clone() tally {
	return tally{of: maps.Clone(t.of), with: maps.Clone(t.with), most: t.most}
}

// add adds n to a count.
func (t *tally) add(value string, n int) {
	if n == 0 {
		return
	}
	before := t.of[value]
	now := before + n
	if t.with[before]--; t.with[before] <= 0 {
		delete(t.with, before)
	}
	if t.of[value] = now; now == 0 {
		delete(t.of, value)
	} else {
		t.with[now]++
	}
	for t.most = max(t.most, now); t.most > 0 && t.with[t.most] == 0; {
		t.most-- // at most n times: this count is not smaller
	}
}
