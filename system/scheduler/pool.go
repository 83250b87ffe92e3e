package scheduler

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// pageCost bounds one Update, which holds the state's lock: each host, world and place costs 1.
const pageCost = 2000

// Pool is the scheduler's copy of the state. Create it with NewPool. It is not safe for concurrent
// use, but a Result does not depend on its later changes.
type Pool struct {
	// Number is that of the state when the last changes were taken from it.
	Number uint64

	settings *musterv1.Settings
	topology []string
	lends    bool // the rules allow loans
	limits   map[string]*musterv1.TeamLimits

	hosts   map[uint32]*host
	inOrder []*host // by compareHosts

	worlds  map[uint64]*world
	running []*world // those with hosts, by compareEnds
	waiting []*world // those that want some, by compareWaiting
	inGangs int      // how many of those are in a gang
	growing []*world // see ifGrowing; by compareWaiting
	held    map[string]fsm.Holding
	owned   fsm.Owned
	usage   usage

	changed bool
}

// NewPool returns an empty Pool.
func NewPool() *Pool {
	return &Pool{hosts: map[uint32]*host{}, worlds: map[uint64]*world{}, held: map[string]fsm.Holding{}, owned: fsm.Owned{}, usage: newUsage()}
}

// Everything returns the changes that fill an empty Pool from a state.
func Everything(s *fsm.State) fsm.PoolChanges {
	all := s.WholePool()
	all.Usage = s.RecordedUsage(uint32(max(s.WallMs()/fsm.DayMs-usageDays, 0)))
	return all
}

// Update reads some of the changes from the state, and removes them from the lists. Call it until
// it returns false, and then AddUsage.
func (p *Pool) Update(s *fsm.State, c *fsm.PoolChanges) (more bool) {
	if c.Rules {
		p.SetRules(s.Settings(), s.TeamRecords())
		c.Rules = false
	}
	p.lends = s.StoresLoans()
	cost := 0
	for ; len(c.Hosts) > 0 && cost < pageCost; c.Hosts = c.Hosts[1:] {
		h, _ := s.PoolHost(c.Hosts[0])
		p.SetHost(c.Hosts[0], h)
		cost += 2
	}
	for ; len(c.Worlds) > 0 && cost < pageCost; c.Worlds = c.Worlds[1:] {
		w, _ := s.PoolWorld(c.Worlds[0])
		p.SetWorld(c.Worlds[0], w)
		cost += 5 + len(w.Places)
	}
	return len(c.Hosts)+len(c.Worlds) > 0
}

// TakeChanged reports whether a plan may differ from that at the last call, at the same time.
func (p *Pool) TakeChanged() bool {
	changed := p.changed
	p.changed = false
	return changed
}

// SetRules replaces the settings and the limits of all teams.
func (p *Pool) SetRules(settings *musterv1.Settings, teams []*musterv1.TeamRecord) {
	p.limits, p.changed = map[string]*musterv1.TeamLimits{}, true
	for _, t := range teams {
		p.limits[t.Team] = t.Limits
	}
	if proto.Equal(settings, p.settings) {
		return
	}
	p.settings, p.topology = settings, fsm.Topology(settings)
	for i, h := range p.inOrder {
		p.inOrder[i] = newHost(h.PoolHost, p.topology)
		p.hosts[h.Record.Number] = p.inOrder[i]
	}
	slices.SortFunc(p.inOrder, compareHosts)
	for _, w := range slices.Concat(p.running, p.waiting) { // their ends depend on the settings
		p.SetWorld(w.Record.Generation, w.PoolWorld)
	}
}

// SetHost stores a host. One without a record is removed.
func (p *Pool) SetHost(number uint32, from fsm.PoolHost) {
	var h *host
	if from.Record != nil {
		h = newHost(from, p.topology)
	}
	p.inOrder = replace(p.inOrder, p.hosts[number], h, compareHosts)
	if p.hosts[number] = h; h == nil {
		delete(p.hosts, number)
	}
	p.changed = true
}

// SetWorld stores a world. One without a record is removed.
func (p *Pool) SetWorld(generation uint64, from fsm.PoolWorld) {
	old := p.worlds[generation]
	var w *world
	if from.Record != nil {
		w = newWorld(from, p.settings)
		w.account = p.usage.accountOf(from.Record.Team, from.Record.Owner)
	}
	p.running = replace(p.running, old.ifPlaced(), w.ifPlaced(), compareEnds)
	p.waiting = replace(p.waiting, old.ifWaiting(), w.ifWaiting(), compareWaiting)
	if old.isInGang() {
		p.inGangs--
	}
	if w.isInGang() {
		p.inGangs++
	}
	p.growing = replace(p.growing, old.ifGrowing(), w.ifGrowing(), compareWaiting)
	p.hold(old, -1)
	p.hold(w, +1)
	if p.worlds[generation] = w; w == nil {
		delete(p.worlds, generation)
	}
	p.changed = p.changed || !old.runsAs(w) || !old.growsAs(w)
}

// hold counts what a world, which may be nil, holds for its team. by is +1 or -1.
func (p *Pool) hold(w *world, by int) {
	if w == nil {
		return
	}
	p.owned.Add(w.Record, w.Held.Times(by))
	team := w.Record.Team
	if p.held[team] = p.held[team].With(w.Record, w.Held.Times(by)); p.held[team] == (fsm.Holding{}) {
		delete(p.held, team)
	}
}

// replace removes old from a sorted list and adds now. Either may be nil.
func replace[T any](list []*T, old, now *T, compare func(a, b *T) int) []*T {
	if old != nil {
		i, _ := slices.BinarySearchFunc(list, old, compare)
		if now != nil && compare(old, now) == 0 {
			list[i] = now
			return list
		}
		list = slices.Delete(list, i, i+1)
	}
	if now != nil {
		i, _ := slices.BinarySearchFunc(list, now, compare)
		list = slices.Insert(list, i, now)
	}
	return list
}

func compareEnds(a, b *world) int {
	return cmp.Or(cmp.Compare(a.endNs, b.endNs), cmp.Compare(a.generation, b.generation))
}

func compareWaiting(a, b *world) int {
	return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.turn, b.turn), cmp.Compare(a.generation, b.generation))
}
