package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// gang is waiting worlds that get their hosts together. None of them has a host.
type gang struct {
	members []*world // by generation
	groups  []group  // the hardest to fit first
	// need is the least room that they take within the limits of their team. Of that, preemptible
	// members take mayBorrow. The others take at most mostFirm, with the GPUs of their slots.
	need, mayBorrow, mostFirm fsm.Room
}

// group is members of one kind, such as the replicas of a role.
type group []*world

// isInGang returns false if w is nil.
func (w *world) isInGang() bool { return w.ifWaiting() != nil && w.Record.Gang != 0 }

// entries returns the waiting worlds by compareWaiting, with one world for each gang.
func (p *Pool) entries() []*world {
	if p.inGangs == 0 {
		return p.waiting
	}
	type key struct {
		number uint64
		team   string
	}
	entries, gangs := make([]*world, 0, len(p.waiting)), map[key][]*world{}
	for _, w := range p.waiting {
		if k := (key{w.Record.Gang, w.Record.Team}); k.number != 0 {
			gangs[k] = append(gangs[k], w)
		} else {
			entries = append(entries, w)
		}
	}
	for _, members := range gangs {
		entries = append(entries, standFor(members))
	}
	slices.SortFunc(entries, compareWaiting)
	return entries
}

// standFor returns a world that stands for the members of a gang. It has their lowest priority, so
// none overtakes or preempts a world that it could not alone. It lasts as long as the longest, and
// its demand is what a rank of each member needs at least.
func standFor(members []*world) *world {
	slices.SortFunc(members, func(a, b *world) int { return cmp.Compare(a.generation, b.generation) })
	first := members[0]
	if len(members) == 1 {
		return first
	}
	g := &gang{members: members, groups: groupsOf(members)}
	spec := &musterv1.WorldSpec{Exec: first.Record.Spec.Exec, ReservedOnly: true}
	w := &world{gang: g, generation: first.generation, priority: first.priority, account: first.account, hasProgram: true, endNs: never}
	w.turn = first.turn
	w.Record = &musterv1.WorldRecord{
		Generation: first.generation, Attempt: first.Record.Attempt, AttemptSinceNs: first.Record.AttemptSinceNs,
		Team: first.Record.Team, Owner: first.Record.Owner, Spec: spec,
	}
	w.demand, w.attemptSinceNs = fsm.Demand{Each: first.demand.Each, Team: first.Record.Team}, first.attemptSinceNs
	for _, m := range members {
		w.priority, w.lengthNs, w.ranks = min(w.priority, m.priority), max(w.lengthNs, m.lengthNs), w.ranks+m.ranks
		w.hasClaim, w.Unannounced, w.isHeld = w.hasClaim || m.hasClaim, w.Unannounced || m.Unannounced, w.isHeld || m.isHeld
		w.demand.Each, w.stopNs = w.demand.Each.Min(m.demand.Each), max(w.stopNs, m.stopNs)
		spec.Preemptible, spec.ReservedOnly = spec.Preemptible || m.isPreemptible, spec.ReservedOnly && m.Record.Spec.ReservedOnly
		g.count(m)
	}
	w.mayBorrow, w.isPreemptible = spec.Preemptible, !slices.ContainsFunc(members, func(m *world) bool { return !m.isPreemptible })
	w.team, w.onlyReserved, w.recalls = first.team, fsm.OnlyReserved(spec), first.recalls
	w.filter, w.kind = g.keys()
	return w
}

// count adds what a member needs.
func (g *gang) count(m *world) {
	if m.onlyReserved {
		return
	}
	need := m.need()
	if g.need = g.need.Plus(need); m.isPreemptible {
		g.mayBorrow = g.mayBorrow.Plus(need)
		return
	}
	if m.demand.SlotGPUs {
		need.GPUs = need.Slots
	}
	g.mostFirm = g.mostFirm.Plus(need)
}

// groupsOf returns the groups of some members. Those that need GPUs come first, then those that
// need certain hosts, then those with large places. The last ones fill any gap.
func groupsOf(members []*world) (groups []group) {
	indexes := map[unique.Handle[kind]]int{}
	for _, m := range members {
		i, ok := indexes[m.kind]
		if !ok || !m.isPlain() {
			i, indexes[m.kind], groups = len(groups), len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], m)
	}
	hardness := func(m *world) (n int) {
		if m.demand.Each.GPUs > 0 {
			n += 2
		}
		if len(m.demand.On) > 0 || m.demand.Same != "" {
			n++
		}
		return n
	}
	place := func(m *world) fsm.Room { return m.demand.Each.Times(m.placeSize()) }
	slices.SortStableFunc(groups, func(a, b group) int {
		return cmp.Or(hardness(b[0])-hardness(a[0]), compareRooms(place(b[0]), place(a[0])), b[0].ranks-a[0].ranks)
	})
	return groups
}

// keys returns the filter and the kind of the world that stands for g. So the equal jobs of a sweep
// share their hosts and their verdict, as equal worlds do.
func (g *gang) keys() (unique.Handle[string], unique.Handle[kind]) {
	var filters, kinds strings.Builder
	isPlain := true
	for _, group := range g.groups {
		m := group[0]
		fmt.Fprintf(&filters, "gang %t %q", m.onlyReserved, m.filter.Value())
		if isPlain = isPlain && m.isPlain(); isPlain {
			fmt.Fprintf(&kinds, "gang %d %#v", len(group), m.kind.Value())
		}
	}
	if !isPlain {
		return unique.Make(filters.String()), unique.Handle[kind]{}
	}
	return unique.Make(filters.String()), unique.Make(kind{filter: unique.Make(kinds.String())})
}

// firmPart returns how much of the gang's room goes to members that are not preemptible. It is too
// much if only some slots of both sorts of members bring GPUs.
func (g *gang) firmPart(room fsm.Room) fsm.Room { return room.Minus(g.mayBorrow).Min(g.mostFirm) }

// The limits of a team treat the two parts of a gang like worlds with these specs.
var (
	firmSpec      = &musterv1.WorldSpec{Exec: &musterv1.Exec{}}
	borrowingSpec = &musterv1.WorldSpec{Exec: &musterv1.Exec{}, Preemptible: true}
)

func (w *world) recordWith(spec *musterv1.WorldSpec) *musterv1.WorldRecord {
	return &musterv1.WorldRecord{Owner: w.Record.Owner, Spec: spec}
}

// exceeds is Holding.Exceeds for a world or a gang.
func (w *world) exceeds(limits *musterv1.TeamLimits, held fsm.Holding, room fsm.Room) fsm.Limit {
	if w.gang == nil {
		return held.Exceeds(limits, w.recordFor(limits), room)
	}
	return cmp.Or(held.Exceeds(limits, w.recordWith(borrowingSpec), room), held.Exceeds(limits, w.recordWith(firmSpec), w.gang.firmPart(room)))
}

var firmRecord, borrowingRecord = &musterv1.WorldRecord{Spec: firmSpec}, &musterv1.WorldRecord{Spec: borrowingSpec}

// recordFor returns a record that some limits treat as that of w. A shared one is quicker to read.
func (w *world) recordFor(limits *musterv1.TeamLimits) *musterv1.WorldRecord {
	switch {
	case !w.hasProgram || w.onlyReserved || fsm.LimitsUsers(limits):
		return w.Record
	case w.isPreemptible:
		return borrowingRecord
	}
	return firmRecord
}

// addTo is Holding.With for a world or a gang.
func (w *world) addTo(held fsm.Holding, room fsm.Room) fsm.Holding {
	if w.gang == nil {
		return held.With(w.Record, room)
	}
	firm := w.gang.firmPart(room)
	return held.With(w.recordWith(firmSpec), firm).With(w.recordWith(borrowingSpec), room.Minus(firm))
}

// choiceOfGang returns the hosts of the pool that suit any member.
func (p *pass) choiceOfGang(w *world) *choice {
	key := choiceKey{filter: w.filter}
	if p.ownsHosts[w.demand.Team] {
		key.team = w.demand.Team
	}
	if c := p.choices[key]; c != nil {
		return c
	}
	c, suits := &choice{}, make([]bool, len(p.nodes))
	for _, group := range w.gang.groups {
		for _, one := range p.choiceOf(group[0]).all {
			suits[one.index] = true
		}
	}
	for i, n := range p.inOrder {
		if suits[i] {
			c.all = append(c.all, feasibleHost{node: n})
		}
	}
	p.choices[key] = c.complete()
	return c
}

// placeGang places each member, in one command.
func (p *pass) placeGang(l *layout) {
	before := len(p.commands)
	for _, part := range l.parts {
		p.place(part.w, part.layout)
	}
	m := &musterv1.PlaceGang{Places: p.messages(p.enlarge(l.parts))}
	p.commands = append(p.commands[:before], &musterv1.Command{Body: &musterv1.Command_PlaceGang{PlaceGang: m}})
}

func (p *pass) postponeGang(g *gang) {
	for _, m := range g.members {
		if m.Unannounced {
			p.postpone(m, musterv1.Postpone_HOSTS_UNSPECIFIED)
		}
	}
}

// claimedByGang returns the layout in the claims of all members; nil unless each still wants its
// own.
func (p *pass) claimedByGang(g *gang) *layout {
	var parts []part
	for _, m := range g.members {
		if !m.hasClaim {
			return nil
		}
		l := p.claimed(m)
		if l == nil {
			return nil
		}
		parts = append(parts, part{m, l})
	}
	return layoutOf(parts)
}
