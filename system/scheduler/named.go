package scheduler

import (
	"fmt"
	"slices"

	"muster/fsm"
)

// A world may name hosts, or avoid some by name. Both only narrow its choice (hosts.go), with one
// exception: a world with required hosts (fsm.RequiredHosts) must have all of those, and needs
// others too. It has no kind. Each required host gets a place first, and the usual search seats
// the places that are left (seatsFor).
//
// Tests: TestNamedHosts_*. Script in fsm/testdata: hosts_named.txt.

// nodeNamed returns the node with a name; nil if there is none. The first call builds an index,
// since many worlds may each name a host of their own.
func (p *pass) nodeNamed(name string) *node {
	if p.byName == nil {
		p.byName = make(map[string]*node, len(p.nodes))
		for _, n := range p.inOrder {
			p.byName[n.Name] = n
		}
	}
	return p.byName[name]
}

// nodesNamed returns the nodes with some names, in the order of the hosts.
func (p *pass) nodesNamed(names []string) (nodes []*node) {
	for _, name := range names {
		if n := p.nodeNamed(name); n != nil {
			nodes = append(nodes, n)
		}
	}
	slices.SortFunc(nodes, func(a, b *node) int { return a.index - b.index })
	return slices.Compact(nodes)
}

// runsOnlyOnNamed reports whether w may have no other hosts than those that it names.
func (w *world) runsOnlyOnNamed() bool { return len(w.Record.Spec.GetHosts()) > len(w.required) }

// needsRequired reports whether the next layout of w must include required hosts. As in the state,
// that ends once a place has completed and has no host.
func (w *world) needsRequired() bool {
	return len(w.required) > 0 && len(w.Places)+len(w.Vacant) >= int(fsm.PlacesOf(w.Record))
}

// missingRequired returns the required hosts on which w keeps no place. With anew it keeps none. ok
// is false if the pool lacks one of them.
func (p *pass) missingRequired(w *world, anew bool) (missing map[*node]bool, ok bool) {
	missing = map[*node]bool{}
	for _, n := range p.nodesNamed(w.required) {
		missing[n] = true
	}
	ok = len(missing) == len(w.required)
	if !anew {
		for _, place := range w.Places {
			delete(missing, p.nodeOf(place.Host))
		}
	}
	return missing, ok
}

// hasRequired reports whether w has all its required hosts with a layout.
func (p *pass) hasRequired(w *world, l *layout) bool {
	if !w.needsRequired() {
		return true
	}
	missing, ok := p.missingRequired(w, l.anew)
	for _, n := range l.nodes {
		delete(missing, n)
	}
	return ok && len(missing) == 0
}

// seatsFor is cheapestSeats, except that the seats include the required hosts of w.
func (p *pass) seatsFor(w *world, offers []*offer, want request) []seat {
	if !w.needsRequired() {
		return p.cheapestSeats(w, offers, want)
	}
	missing, ok := p.missingRequired(w, want.anew)

	// Each required host takes the largest place that it can. The sizes of a request descend.
	var seats []seat
	rest := request{ranks: want.ranks, sizes: slices.Clone(want.sizes)}
	for _, o := range offers {
		if !missing[o.node] {
			continue
		}
		i := slices.IndexFunc(rest.sizes, func(size int) bool { return size <= o.room })
		differsInSame := len(seats) > 0 && o.value != seats[0].value
		if i < 0 || differsInSame {
			return nil
		}
		seats = append(seats, seat{o, rest.sizes[i]})
		rest.ranks -= rest.sizes[i]
		rest.sizes = slices.Delete(rest.sizes, i, i+1)
	}
	if !ok || len(seats) < len(missing) {
		return nil
	}
	if len(rest.sizes) == 0 {
		return seats
	}

	others := slices.DeleteFunc(slices.Clone(offers), func(o *offer) bool {
		differsInSame := len(seats) > 0 && o.value != seats[0].value
		return missing[o.node] || differsInSame
	})
	more := p.cheapestSeats(w, others, rest)
	if more == nil {
		return nil
	}
	seats = append(seats, more...)
	slices.SortFunc(seats, func(a, b seat) int { return a.index - b.index })
	return seats
}

// whyNamedHostsFail explains why hosts that w names could not run it even if they were idle. It
// returns "" if there are no such hosts.
func (p *pass) whyNamedHostsFail(w *world) string {
	var clauses []string
	for _, name := range w.Record.Spec.GetHosts() {
		if h := p.hindranceOn(w, p.nodeNamed(name)); h != noHindrance {
			clauses = append(clauses, h.describe(w, name))
		}
	}
	return joinHindrances(clauses)
}

// printPlace describes the ranks of w that must share a host, as in "2 ranks with 1 GPU each".
func printPlace(w *world) string {
	if w.placeSize() == 1 {
		return "a rank with " + printEach(w.demand.Each)
	}
	return fmt.Sprintf("%d ranks with %s each", w.placeSize(), printEach(w.demand.Each))
}

// printChoice returns the words that precede a statement on the hosts of w, if w does not consider
// all of them.
func printChoice(w *world) string {
	switch {
	case w.runsOnlyOnNamed():
		return "among the hosts that it names, "
	case len(w.Record.Spec.GetAvoidHosts()) > 0:
		return "apart from the hosts that it avoids, "
	}
	return ""
}
