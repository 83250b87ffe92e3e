package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A gang is waiting worlds, its members, that get their hosts together or not at all. In the queue
// of a pass one world stands for all of them, and takes the same steps as any other (standFor):
//
//	priority              the lowest, so no member overtakes or preempts a world that it could
//	                      not overtake or preempt alone
//	turn, wait, owner     those of the first member
//	time to run or stop   the longest
//	room of one rank      what a rank of each member needs at least
//	hosts                 those that suit any member
//	preemptible           if all members are; but it may borrow if any member is
//
// The limits of a team apply to the sum of the members. The quota only binds the firm part of that
// sum, which belongs to the members that are not preemptible.
//
// This file has the steps in which a gang differs from a world, apart from its layout (gang_fit.go,
// gang_divide.go) and its explanation (gang_result.go).
//
// Tests: gang_test.go, gang_properties_test.go.

// gang is the members for which one world stands. None of them has a host.
type gang struct {
	members []*world // by generation
	groups  []group  // the hardest to fit first
	// need is the least room that the members take within the limits of their team. Of that, the
	// preemptible members take mayBorrow. The others take at most mostFirm, with the GPUs of their
	// slots.
	need, mayBorrow, mostFirm fsm.Room
	requiresHosts             bool // some member has required hosts (named.go)
}

// group is members of one kind, such as the replicas of a role.
type group []*world

// isInGang reports whether w waits as a member of a gang. w may be nil.
func (w *world) isInGang() bool { return w.ifWaiting() != nil && w.Record.Gang != 0 }

// members returns the worlds for which w stands: the members of its gang, or w itself.
func (w *world) members() []*world {
	if w.gang != nil {
		return w.gang.members
	}
	return []*world{w}
}

// entries returns the waiting worlds by compareWaiting, with one world for each gang.
func (p *Pool) entries() []*world {
	if p.inGangs == 0 {
		return p.waiting
	}
	type key struct {
		number uint64
		team   string
	}
	entries := make([]*world, 0, len(p.waiting))
	gangs := map[key][]*world{}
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

// standFor returns a world that stands for the members of a gang. A single member stands for
// itself. The record of the result is not in the state, and has only the fields that a pass needs.
func standFor(members []*world) *world {
	slices.SortFunc(members, func(a, b *world) int { return cmp.Compare(a.generation, b.generation) })
	first := members[0]
	if len(members) == 1 {
		return first
	}
	g := &gang{members: members, groups: groupsOf(members)}
	w := &world{
		gang:           g,
		generation:     first.generation,
		turn:           first.turn,
		team:           first.team,
		account:        first.account,
		attemptSinceNs: first.attemptSinceNs,
		agesSinceNs:    first.agesSinceNs,
		recalls:        first.recalls,
		hasProgram:     true,
		endNs:          never,
		// The loop below corrects these for the other members.
		priority:      first.priority,
		demand:        fsm.Demand{Each: first.demand.Each, Team: first.Record.Team},
		isPreemptible: true,
	}
	reservedOnly := true
	for _, m := range members {
		w.priority = min(w.priority, m.priority)
		w.demand.Each = w.demand.Each.Min(m.demand.Each)
		w.ranks += m.ranks
		w.lengthNs = max(w.lengthNs, m.lengthNs)
		w.stopNs = max(w.stopNs, m.stopNs)
		w.hasClaim = w.hasClaim || m.hasClaim
		w.replaces = w.replaces || m.replaces
		w.Unannounced = w.Unannounced || m.Unannounced
		w.isSuspended = w.isSuspended || m.isSuspended
		w.mayBorrow = w.mayBorrow || m.isPreemptible
		w.isPreemptible = w.isPreemptible && m.isPreemptible
		reservedOnly = reservedOnly && m.Record.Spec.ReservedOnly
		g.requiresHosts = g.requiresHosts || len(m.required) > 0
		g.addNeed(m)
	}
	// Omits 33 fields.
	spec := &musterv1.WorldSpec{Exec: first.Record.Spec.Exec, Preemptible: w.mayBorrow, ReservedOnly: reservedOnly}
	// Omits 101 fields.
	w.Record = &musterv1.WorldRecord{
		Generation: first.generation, Attempt: first.Record.Attempt, AttemptSinceNs: first.Record.AttemptSinceNs,
		Team: first.Record.Team, Owner: first.Record.Owner, Spec: spec, Replica: first.Record.Replica,
	}
	w.onlyReserved = fsm.OnlyReserved(spec)
	w.filter, w.kind = g.filterAndKind()
	return w
}

// groupsOf returns the groups of some members, the hardest to fit first. Those that name hosts come
// first, then those that need GPUs or whole hosts, then those that need labels, then those with
// large places. The last ones fill gaps.
func groupsOf(members []*world) (groups []group) {
	indexes := map[unique.Handle[kind]]int{}
	for _, m := range members {
		i, ok := indexes[m.kind]
		if !ok || !m.isPlain() { // a member without a kind has a group of its own
			i = len(groups)
			indexes[m.kind] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], m)
	}
	hardness := func(m *world) (n int) {
		if len(m.Record.Spec.GetHosts()) > 0 {
			n += 4
		}
		if m.demand.Each.GPUs > 0 || m.isWhole {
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

// addNeed adds the room that a member needs within the limits of the team.
func (g *gang) addNeed(m *world) {
	if m.onlyReserved {
		return
	}
	need := m.need()
	g.need = g.need.Plus(need)
	if m.isPreemptible {
		g.mayBorrow = g.mayBorrow.Plus(need)
		return
	}
	if m.demand.SlotGPUs {
		need.GPUs = need.Slots
	}
	if m.isWhole { // its hosts may have any size
		need.Slots, need.GPUs = math.MaxInt32, math.MaxInt32
	}
	g.mostFirm = g.mostFirm.Plus(need)
}

// filterAndKind returns the filter and the kind of the world that stands for g. Equal gangs, such
// as the jobs of a sweep, get equal results, and so share their hosts and their verdict. A gang
// only has a kind if all its members have one.
func (g *gang) filterAndKind() (unique.Handle[string], unique.Handle[kind]) {
	var filters, kinds strings.Builder
	isPlain := true
	for _, group := range g.groups {
		m := group[0]
		fmt.Fprintf(&filters, "gang %t %q", m.onlyReserved, m.filter.Value())
		isPlain = isPlain && m.isPlain()
		if isPlain {
			fmt.Fprintf(&kinds, "gang %d %#v", len(group), m.kind.Value())
		}
	}
	if !isPlain {
		return unique.Make(filters.String()), unique.Handle[kind]{}
	}
	// The text describes all groups. It is stored as a filter, which no single world has.
	return unique.Make(filters.String()), unique.Make(kind{filter: unique.Make(kinds.String())})
}

// The limits of a team.

// fsm.Holding reads only the owner and the spec of a record. Records with these specs stand for
// room that is firm, and for room that may be borrowed.
var (
	firmSpec      = &musterv1.WorldSpec{Exec: &musterv1.Exec{}}
	borrowingSpec = &musterv1.WorldSpec{Exec: &musterv1.Exec{}, Preemptible: true}

	firmRecord      = &musterv1.WorldRecord{Spec: firmSpec}
	borrowingRecord = &musterv1.WorldRecord{Spec: borrowingSpec}
)

// exceeds returns the limit that keeps a world or a gang from more room, as Holding.Exceeds does.
// All room of a gang must be within the limits on borrowing, and its firm part within the quota.
func (w *world) exceeds(limits *musterv1.TeamLimits, held fsm.Holding, room fsm.Room) fsm.Limit {
	if w.gang == nil {
		return held.Exceeds(limits, w.recordFor(limits), room)
	}
	if limit := held.Exceeds(limits, w.recordWith(borrowingSpec), room); limit != (fsm.Limit{}) {
		return limit
	}
	return held.Exceeds(limits, w.recordWith(firmSpec), w.gang.firmPart(room))
}

// addTo returns an allocation with more room of a world or a gang, as Holding.With does.
func (w *world) addTo(held fsm.Holding, room fsm.Room) fsm.Holding {
	if w.gang == nil {
		return held.With(w.Record, room)
	}
	firm := w.gang.firmPart(room)
	return held.With(w.recordWith(firmSpec), firm).With(w.recordWith(borrowingSpec), room.Minus(firm))
}

// recordFor returns a record that some limits treat like that of w. It prefers a shared record,
// which is quicker to read.
func (w *world) recordFor(limits *musterv1.TeamLimits) *musterv1.WorldRecord {
	switch {
	case !w.hasProgram || w.onlyReserved || fsm.LimitsUsers(limits):
		return w.Record
	case w.isPreemptible:
		return borrowingRecord
	}
	return firmRecord
}

// recordWith returns a record with only the owner of w and a spec.
func (w *world) recordWith(spec *musterv1.WorldSpec) *musterv1.WorldRecord {
	// Omits 106 fields.
	return &musterv1.WorldRecord{Owner: w.Record.Owner, Spec: spec}
}

// firmPart returns how much of the gang's room goes to members that are not preemptible. The result
// is too high if only some slots of both sorts of members bring GPUs.
func (g *gang) firmPart(room fsm.Room) fsm.Room { return room.Minus(g.mayBorrow).Min(g.mostFirm) }

// The steps of a pass.

// choiceOfGang returns the hosts of the pool that suit any member.
func (p *pass) choiceOfGang(w *world) *choice {
	key := choiceKey{filter: w.filter, missedDrains: p.missedDrains(w)}
	if p.ownsHosts[w.demand.Team] {
		key.team = w.demand.Team
	}
	if c := p.choices[key]; c != nil {
		return c
	}
	suits := make([]bool, len(p.nodes))
	for _, group := range w.gang.groups {
		for _, one := range p.choiceOf(group[0]).all {
			suits[one.index] = true
		}
	}
	c := &choice{}
	for i, n := range p.inOrder {
		if suits[i] {
			c.all = append(c.all, feasibleHost{node: n})
		}
	}
	p.choices[key] = c.complete()
	return c
}

// placeGang places each member, and gives elastic members further places. It then replaces the
// commands of those steps with one PlaceGang.
func (p *pass) placeGang(l *layout) {
	before := len(p.commands)
	for _, part := range l.parts {
		p.place(part.w, part.layout)
	}
	parts := p.enlargeMembers(l.parts)
	m := &musterv1.PlaceGang{Places: p.messages(parts)}
	p.commands = append(p.commands[:before], &musterv1.Command{Body: &musterv1.Command_PlaceGang{PlaceGang: m}})
}

// postponeGang postpones the members that are not Pending yet.
func (p *pass) postponeGang(g *gang) {
	for _, m := range g.members {
		if m.Unannounced {
			p.postpone(m, musterv1.Postpone_HOSTS_UNSPECIFIED)
		}
	}
}

// claimedGangLayout returns the layout in the claims of all members. It returns nil unless each
// member has a claim, and still wants those places.
func (p *pass) claimedGangLayout(g *gang) *layout {
	var parts []part
	for _, m := range g.members {
		if !m.hasClaim {
			return nil
		}
		l := p.claimedLayout(m)
		if l == nil {
			return nil
		}
		parts = append(parts, part{m, l})
	}
	return layoutOf(parts)
}
