package scheduler

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The Pool lets the scheduler plan without the state's lock. Its user repeats these steps:
//
//  1. It takes the changes of the state, or Everything for a new Pool.
//  2. It calls Update until all changes are read, and then AddUsage.
//  3. It calls Plan, if TakeChanged or the passing of time gives a reason.
//
// A stored host or world never changes: an update replaces it. So a Result can keep the versions
// that its pass has seen. Each update also keeps the sorted lists and the teams' allocations
// current, so that a pass need not compute them.
//
// A Pool that has followed the changes gives the same plan as a Pool that is built anew, apart from
// rounding in the sums of usage (TestPlan_IsAFunctionOfTheState).

// Pool is the scheduler's copy of the state. Create it with NewPool. It is not safe for concurrent
// use, but a Result does not depend on its later changes.
type Pool struct {
	// Number is the state's number when the last changes were taken from it.
	Number uint64

	settings    *musterv1.Settings
	topology    []string                        // the keys of that setting, the widest first
	allowsLoans bool                            // the rules allow loans
	limits      map[string]*musterv1.TeamLimits // by team
	hasLimits   bool                            // some team has more than allowances or shared output

	hosts   map[uint32]*host // by number
	inOrder []*host          // by compareHosts

	// A world that has some hosts and wants more is both running and waiting.
	worlds  map[uint64]*world      // by generation
	running []*world               // the worlds with hosts, by compareEnds
	waiting []*world               // the worlds that want hosts, by compareWaiting
	inGangs int                    // how many waiting worlds are in a gang
	growing []*world               // see ifGrowing; by compareWaiting
	leaving []*world               // see ifLeaving; by compareWaiting
	held    map[string]fsm.Holding // the allocation of each team
	owned   fsm.Owned              // the allocation of each owner
	usage   usage

	// nextRoles has the result of fsm.State.RolesAfterLoss for the leaving worlds, by jobOf.
	nextRoles map[uint64][]fsm.FutureRole

	changed bool // see TakeChanged

	// wallAheadMs is the wall clock minus the cluster clock, for dates in explanations.
	wallAheadMs int64
}

// NewPool returns an empty Pool.
func NewPool() *Pool {
	return &Pool{
		hosts:  map[uint32]*host{},
		worlds: map[uint64]*world{},
		held:   map[string]fsm.Holding{},
		owned:  fsm.Owned{},
		usage:  newUsage(),
	}
}

// Everything returns the changes that fill an empty Pool from a state.
func Everything(s *fsm.State) fsm.PoolChanges {
	all := s.WholePool()
	firstDay := uint32(max(s.WallMs()/fsm.DayMs-usageDays, 0))
	all.Usage = s.RecordedUsage(firstDay)
	return all
}

// pageCost bounds one Update, which holds the state's lock. The other constants are what it costs
// to read a host and a world. Each place of a world costs 1 more.
const (
	pageCost      = 2000
	hostReadCost  = 2
	worldReadCost = 5
)

// Update reads some of the changes from the state, and removes them from the lists. Call it until
// it returns false, and then call AddUsage.
func (p *Pool) Update(s *fsm.State, c *fsm.PoolChanges) (more bool) {
	if c.Rules {
		p.SetRules(s.Settings(), s.TeamRecords())
		c.Rules = false
	}
	p.allowsLoans = s.StoresLoans()
	p.wallAheadMs = s.WallMs() - time.Duration(s.ClockNs()).Milliseconds()
	cost := 0
	for ; len(c.Hosts) > 0 && cost < pageCost; c.Hosts = c.Hosts[1:] {
		h, _ := s.PoolHost(c.Hosts[0])
		p.SetHost(c.Hosts[0], h)
		cost += hostReadCost
	}
	for ; len(c.Worlds) > 0 && cost < pageCost; c.Worlds = c.Worlds[1:] {
		w, _ := s.PoolWorld(c.Worlds[0])
		p.SetWorld(c.Worlds[0], w)
		cost += worldReadCost + len(w.Places)
	}
	if len(c.Hosts)+len(c.Worlds) > 0 {
		return true
	}
	p.readNextRoles(s)
	return false
}

// TakeChanged reports whether the Pool has changed since the last call, so that a plan for the same
// time may differ.
func (p *Pool) TakeChanged() bool {
	changed := p.changed
	p.changed = false
	return changed
}

// SetRules replaces the settings and the limits of all teams.
func (p *Pool) SetRules(settings *musterv1.Settings, teams []*musterv1.TeamRecord) {
	p.changed = true
	p.limits = map[string]*musterv1.TeamLimits{}
	p.hasLimits = false
	for _, t := range teams {
		p.limits[t.Team] = t.Limits
		p.hasLimits = p.hasLimits || !fsm.LimitsNothing(t.Limits)
	}
	if proto.Equal(settings, p.settings) {
		return
	}
	// The order of the hosts and the ends of the worlds depend on the settings.
	p.settings, p.topology = settings, fsm.Topology(settings)
	for i, h := range p.inOrder {
		p.inOrder[i] = newHost(h.PoolHost, p.topology)
		p.hosts[h.Record.Number] = p.inOrder[i]
	}
	slices.SortFunc(p.inOrder, compareHosts)
	for _, w := range slices.Concat(p.running, p.waiting) {
		p.SetWorld(w.Record.Generation, w.PoolWorld)
	}
}

// SetHost stores a host. If from has no record, SetHost removes the host.
func (p *Pool) SetHost(number uint32, from fsm.PoolHost) {
	var h *host
	if from.Record != nil {
		h = newHost(from, p.topology)
	}
	p.inOrder = replace(p.inOrder, p.hosts[number], h, compareHosts)
	if h == nil {
		delete(p.hosts, number)
	} else {
		p.hosts[number] = h
	}
	p.changed = true
}

// SetWorld stores a world. If from has no record, SetWorld removes the world.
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
	p.leaving = replace(p.leaving, old.ifLeaving(), w.ifLeaving(), compareWaiting)
	p.addAllocation(old, -1)
	p.addAllocation(w, +1)
	if w == nil {
		delete(p.worlds, generation)
	} else {
		p.worlds[generation] = w
	}
	p.changed = p.changed || !old.runsAs(w) || !old.growsAs(w) || !old.leavesAs(w)
}

// addAllocation adds the room of a world, which may be nil, to the allocations of its team and its
// owner. With by = -1 it subtracts that room.
func (p *Pool) addAllocation(w *world, by int) {
	if w == nil {
		return
	}
	room := w.Held.Times(by)
	p.owned.Add(w.Record, room)
	team := w.Record.Team
	p.held[team] = p.held[team].With(w.Record, room)
	if p.held[team] == (fsm.Holding{}) {
		delete(p.held, team)
	}
}

// replace removes old from a sorted list and inserts item. Either may be nil.
func replace[T any](list []*T, old, item *T, compare func(a, b *T) int) []*T {
	if old != nil {
		i, _ := slices.BinarySearchFunc(list, old, compare)
		if item != nil && compare(old, item) == 0 {
			list[i] = item
			return list
		}
		list = slices.Delete(list, i, i+1)
	}
	if item != nil {
		i, _ := slices.BinarySearchFunc(list, item, compare)
		list = slices.Insert(list, i, item)
	}
	return list
}

// compareEnds puts the world first that ends earlier.
func compareEnds(a, b *world) int {
	return cmp.Or(cmp.Compare(a.endNs, b.endNs), cmp.Compare(a.generation, b.generation))
}

// compareWaiting puts the higher priority first, and then the earlier arrival in the queue.
func compareWaiting(a, b *world) int {
	return cmp.Or(
		cmp.Compare(b.priority, a.priority),
		cmp.Compare(a.turn, b.turn),
		cmp.Compare(a.taskTurn, b.taskTurn),
		cmp.Compare(a.generation, b.generation),
	)
}

// Free returns the room of all hosts that no world has.
func (p *Pool) Free() (free fsm.Room) {
	for _, h := range p.inOrder {
		free = free.Plus(h.Free)
	}
	return free
}
