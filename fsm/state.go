package fsm

import (
	"iter"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// MachineVersion is the newest version of the rules that this binary knows.
const MachineVersion = 2

// version2 lets credentials expire by the calendar, worlds need features of hosts, and restarts
// wait for orders that are on their way.
const version2 = 2

// follows reports whether the rules of a version apply.
func (s *State) follows(version uint32) bool { return s.core.MachineVersion >= version }

// Slot is the index of a member in this State's tables. Slots differ between replicas and never
// enter the log.
type Slot uint32

// addWorld adds a living world to the indexes.
func (s *State) addWorld(name string, generation uint64, w *world) {
	s.worlds[name], s.byGeneration[generation] = w, w
	s.names.Insert(name)
	s.generations.Insert(generation)
}

// dropWorld removes a world from the indexes, and frees its hosts.
func (s *State) dropWorld(w *world) {
	for _, p := range w.places.Values() {
		s.vacate(w, p)
	}
	s.endWait(w)
	delete(s.worlds, w.rec.World)
	delete(s.byGeneration, w.rec.Generation)
	s.names.Delete(w.rec.World)
	s.generations.Delete(w.rec.Generation)
}

// worldsFrom yields the living worlds in order of their names, from one on.
func (s *State) worldsFrom(first string) iter.Seq2[string, *world] {
	return func(yield func(string, *world) bool) {
		s.names.Ascend(first, func(name string) bool { return yield(name, s.worlds[name]) })
	}
}

// world is a living world: its record, the slots of its members, and counts of them. The pool is
// one whose members are hosts.
type world struct {
	rec     *musterv1.WorldRecord
	members rankTable

	places   btree.Map[uint32, *musterv1.PlaceRecord] // those that have a host
	reserved btree.Map[string, *host]                 // hosts that are reserved for it, by name
	vacant   []uint32                                 // places that want a host, ascending; not empty: it waits
	demand   *demand                                  // while it waits, unless that began with this command
	queued   *musterv1.WorldRecord                    // rec, if fillPlaces has nothing to change in it; see isBlocked

	// Workers that are managed by the system: all, those that are healthy, those that have completed.
	// The world is Live if all are healthy.
	joined, healthy, completed uint32
	// Workers that have failed.
	failed uint32
	// Ranks that hosts run and that are lost, and those of them whose hosts are lost as well.
	lost, hostless uint32
	// Members that are Alive: all, those that hosts have started, those with failed actors.
	alive struct{ all, started, withFailedActors uint32 }
	// Supervised members of any role, and those of them that are not healthy.
	supervised uint32
	unhealthy  btree.Set[uint32] // by rank

	// Set while a command is applied, see world_settle.go.
	touched bool
	reason  string

	gathering *gathering // its open event, while an entry is applied
}

func newWorld() *world { return &world{} }

// stop is a stop operation, see world_stop.go.
type stop struct {
	rec     *musterv1.StopRecord
	targets []*musterv1.StopTarget
	index   map[id.Seat]int // of targets
	open    map[uint64]int  // number of targets not done, by generation; Detached members have generation 0
	left    int             // number of targets not done
}

func newStop() *stop {
	return &stop{index: map[id.Seat]int{}, open: map[uint64]int{}}
}

// count adds a target of w, which is nil for Detached members, or removes it. by is +1 or -1.
func (op *stop) count(w *world, by int) {
	generation := uint64(0)
	if w != nil {
		generation = w.rec.Generation
	}
	op.open[generation] += by
	op.left += by
}

// State is the replicated state of a cluster. Create it with New. It is not safe for concurrent
// use.
type State struct {
	core   *musterv1.CoreRecord // changed in place, so only copies of it are returned
	digest [32]byte

	nodes        map[string]*musterv1.NodeRecord
	worlds       map[string]*world
	byGeneration map[uint64]*world
	names        btree.Set[string] // names of worlds, in order
	generations  btree.Set[uint64] // of worlds, in order
	pool         pool
	detached     map[id.Seat]*record
	inOrder      *btree.BTreeG[id.Seat] // the Detached members, in order
	stops        map[uint64]*stop
	ended        []*musterv1.WorldRecord // oldest end first
	outcomes     outcomeTable
	requests     requestTable
	events       eventLog
	staged       *staged
	access       *accessTable
	audit        []*musterv1.Event // oldest first

	// Members, by slot. Records are replaced, never changed. Last reports are apart because they
	// change all the time.
	recs       column[*record]
	lastReport column[int64]
	alive      []uint64 // the incarnation of a member that is Alive, else 0
	free       []Slot
	unhealthy  uint32   // number of supervised members that are not healthy
	shared     interner // strings in their records

	pending      map[id.Seat][]pendingOrder // derived: due orders by addressee, ascending, see member_orders.go
	pendingCount int                        // how many those are

	entry entryContext
}

// entryContext is set while an entry is applied.
type entryContext struct {
	wallMs   int64
	stampNs  int64
	rights   Rights // of the present command
	caller   string // its caller, if events name it
	effects  Effects
	broken   []string
	digest   digester
	touched  []*world     // to be settled
	gathered []*gathering // open events
}

// New returns an empty state.
func New() *State {
	return &State{
		core:         &musterv1.CoreRecord{},
		nodes:        map[string]*musterv1.NodeRecord{},
		worlds:       map[string]*world{},
		byGeneration: map[uint64]*world{},
		detached:     map[id.Seat]*record{},
		inOrder:      btree.NewBTreeGOptions(func(a, b id.Seat) bool { return a.Compare(b) < 0 }, btree.Options{NoLocks: true}),
		stops:        map[uint64]*stop{},
		outcomes:     outcomeTable{worlds: map[uint64]worldOutcomes{}},
		pool:         newPool(),
		requests:     newRequestTable(),
		events:       newEventLog(),
		access:       newAccessTable(),
		pending:      map[id.Seat][]pendingOrder{},
	}
}

// draw returns the next number. Numbers identify incarnations, orders, operations and events.
func (s *State) draw() uint64 {
	s.core.Number++
	return s.core.Number
}

// home returns the world of a seat, or for a host the pool; nil if there is no such world.
func (s *State) home(m id.Seat) *world {
	switch {
	case m.Role != musterv1.Role_ROLE_HOST:
		return s.worlds[m.World]
	case m.World == "":
		return s.pool.members
	}
	return nil
}

// lookup returns a proc or a host; nil if its seat is vacant.
func (s *State) lookup(m id.Seat) (Slot, *record) {
	w := s.home(m)
	if w == nil {
		return 0, nil
	}
	slot, ok := w.members.at(m.Rank)
	if !ok {
		return 0, nil
	}
	return slot, s.recs.at(slot)
}

// putMember stores the record of a member, and the time of its last report.
func (s *State) putMember(w *world, rec *record, lastReport int64) Slot {
	if hasBegun(rec) && !rec.isAlive() && rec.extras().sinceMs == 0 {
		rec.setSince(s.entry.wallMs)
	}
	slot, before := s.storeMember(w, rec, lastReport)
	s.touch(w)
	if hasMoved(before, rec) {
		s.moved(rec)
	}
	s.entry.digest.member(rec)
	return slot
}

// storeMember is the part of putMember that loading needs, too.
func (s *State) storeMember(w *world, rec *record, lastReport int64) (slot Slot, before *record) {
	slot, present := w.members.at(rec.rank)
	switch {
	case present:
		before = s.recs.at(slot)
		s.count(w, before, -1)
	case len(s.free) > 0:
		slot = s.free[len(s.free)-1]
		s.free = s.free[:len(s.free)-1]
	default:
		slot = s.recs.add(nil)
		s.lastReport.add(0)
		s.alive = append(s.alive, 0)
	}
	w.members.set(rec.rank, slot)
	s.recs.set(slot, rec)
	s.lastReport.set(slot, lastReport)
	s.alive[slot] = aliveIncarnation(rec)
	s.count(w, rec, +1)
	return slot, before
}

// replaceMember stores the new record of the member in a slot.
func (s *State) replaceMember(w *world, slot Slot, rec *record) {
	s.putMember(w, rec, s.lastReport.at(slot))
}

// dropMember removes a member.
func (s *State) dropMember(w *world, slot Slot) {
	rec := s.recs.at(slot)
	m := rec.seat()
	s.touch(w)
	s.count(w, rec, -1)
	w.members.drop(m.Rank)
	s.recs.set(slot, nil)
	s.lastReport.set(slot, 0)
	s.alive[slot] = 0
	s.free = append(s.free, slot)
	s.setPending(m, nil)
	s.cancelSpawn(w, rec)
	s.moved(rec)
	s.entry.digest.dropped("proc", rec.ref())
}

// count adds a member to the counts of its world, or removes it. by is +1 or -1.
func (s *State) count(w *world, rec *record, by int) {
	add := func(n *uint32, yes bool) {
		if yes {
			*n = uint32(int(*n) + by)
		}
	}
	healthy := isHealthy(rec)
	add(&w.failed, rec.role() == musterv1.Role_ROLE_WORKER && rec.health == musterv1.Health_HEALTH_FAILED)
	add(&w.lost, rec.isHosted() && isLost(rec))
	add(&w.hostless, rec.isHosted() && isLost(rec) && !rec.claimed)
	if rec.isAlive() {
		add(&w.alive.all, true)
		add(&w.alive.started, rec.assigned() == musterv1.Assignment_STATE_STARTED)
		add(&w.alive.withFailedActors, !healthy)
	}
	add(&w.supervised, isSupervised(rec))
	if isSupervised(rec) && !healthy {
		add(&s.unhealthy, true)
		if by > 0 {
			w.unhealthy.Insert(rec.rank)
		} else {
			w.unhealthy.Delete(rec.rank)
		}
	}
	if countsForLive(rec) {
		add(&w.joined, true)
		add(&w.healthy, healthy)
		add(&w.completed, rec.health == musterv1.Health_HEALTH_COMPLETED)
	}
}

// countsForLive reports whether a member is one of the workers that a world wants.
func countsForLive(rec *record) bool {
	return rec.role() == musterv1.Role_ROLE_WORKER && rec.mode() == musterv1.Mode_MODE_MANAGED_BY_SYSTEM && hasBegun(rec)
}

func isSupervised(rec *record) bool {
	return rec.mode() != musterv1.Mode_MODE_DETACHED && hasBegun(rec)
}

// hasBegun reports whether a rank was started. Until then it has no health.
func hasBegun(rec *record) bool { return rec.health != musterv1.Health_HEALTH_UNSPECIFIED }

// hasLease reports whether a member must report to stay alive. The host of a rank reports for it,
// unless its program has joined by itself.
func hasLease(rec *record) bool { return isSupervised(rec) && (!rec.isHosted() || rec.claimed) }

// isHealthy reports whether a member is Alive without failed actors, or Completed.
func isHealthy(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_ALIVE && rec.failedActorCount() == 0 ||
		rec.health == musterv1.Health_HEALTH_COMPLETED
}

// updateWorld stores a changed copy of w's record.
func (s *State) updateWorld(w *world, change func(rec *musterv1.WorldRecord)) {
	rec := proto.CloneOf(w.rec)
	change(rec)
	s.putWorld(w, rec)
}

// updateRecord is updateWorld for a world that may have ended.
func (s *State) updateRecord(generation uint64, change func(rec *musterv1.WorldRecord)) {
	if w := s.byGeneration[generation]; w != nil {
		s.updateWorld(w, change)
		return
	}
	i := s.endedIndex(generation)
	s.ended[i] = proto.CloneOf(s.ended[i])
	change(s.ended[i])
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Ended{Ended: s.ended[i]}})
}

// putWorld stores the record of w.
func (s *State) putWorld(w *world, rec *musterv1.WorldRecord) {
	w.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_World{World: rec}})
}

// putStopTarget stores the record of a target.
func (s *State) putStopTarget(op *stop, i int, rec *musterv1.StopTarget) {
	op.targets[i] = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_StopTarget{StopTarget: rec}})
}

// putStop stores the record of an operation.
func (s *State) putStop(op *stop, rec *musterv1.StopRecord) {
	op.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Stop{Stop: rec}})
}

// ClusterID returns the cluster's id; empty before the first TermStart.
func (s *State) ClusterID() string { return s.core.ClusterId }

// RestoreEpoch returns the epoch that the last restore began; 0 if there was none. Smaller numbers
// belong to a history that the restore has replaced.
func (s *State) RestoreEpoch() uint64 { return s.core.RestoreEpoch }

// Epoch returns the first number of the present history. A restore begins a new one.
func (s *State) Epoch() uint64 { return s.core.Epoch }

// Number returns the last number drawn.
func (s *State) Number() uint64 { return s.core.Number }

// ClockNs returns the cluster clock in nanoseconds.
func (s *State) ClockNs() int64 { return s.core.ClockNs }

// Unused reports whether the state has never had a world and was never restored.
func (s *State) Unused() bool { return s.core.Generation == 0 && s.core.RestoreEpoch == 0 }

// MachineVersion returns the version of the rules that Apply follows; 0 before the first TermStart.
func (s *State) MachineVersion() uint32 { return s.core.MachineVersion }

// Settings returns the present settings, which the caller must not change; nil before the first
// TermStart.
func (s *State) Settings() *musterv1.Settings { return s.core.Settings }

// BareTermStarts returns the number of leader changes since the last entry with another command.
func (s *State) BareTermStarts() uint32 { return s.core.BareTermStarts }
