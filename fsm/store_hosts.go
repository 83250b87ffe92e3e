package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The pool has all hosts, and knows what room they have left. A host is a member of the pool as a
// proc is one of its world: its seat has no world, and its number as the rank.

// pool is the hosts, and the worlds that wait for some.
type pool struct {
	members *world // its record is never stored
	hosts   map[uint32]*host
	byName  map[string]*host
	byKey   map[string]*host
	classes map[profile]*hostClass
	// Hosts that are reserved for some worlds, by number.
	reserved map[uint32]*host

	// Hosts that are not reserved and have free slots, the fullest first.
	open *btree.BTreeG[*host]
	// Worlds that wait for hosts, by priority and age.
	waiting *btree.BTreeG[*world]
	// Generations of the worlds that are to be preempted.
	victims btree.Set[uint64]

	// For rules of version 1, see v1_scheduler.go.
	demands []*countedDemand // of the waiting worlds
	grown   bool             // a waiting world may fit since the last fillPlaces
	queue   []*world         // a buffer of fillPlaces
}

func newPool() pool {
	options := btree.Options{NoLocks: true}
	members := newWorld()
	members.rec = &musterv1.WorldRecord{Condition: &musterv1.Condition{}}
	return pool{
		members: members, hosts: map[uint32]*host{}, byName: map[string]*host{}, byKey: map[string]*host{},
		classes: map[profile]*hostClass{}, reserved: map[uint32]*host{},
		open:    btree.NewBTreeGOptions(compareOpen, options),
		waiting: btree.NewBTreeGOptions(compareWaiting, options),
	}
}

// compareOpen prefers hosts with few free slots, so that large gaps remain for large places.
func compareOpen(a, b *host) bool {
	return cmp.Or(cmp.Compare(a.free.Slots, b.free.Slots), cmp.Compare(a.name, b.name)) < 0
}

func compareWaiting(a, b *world) bool {
	return cmp.Or(cmp.Compare(b.rec.Spec.GetPriority(), a.rec.Spec.GetPriority()), cmp.Compare(a.rec.Generation, b.rec.Generation)) < 0
}

// host is a member of the pool.
type host struct {
	rec    *musterv1.HostRecord
	slot   Slot
	name   string
	labels []*musterv1.Label
	places []*musterv1.PlaceRecord // that it has, in order of (world, place)
	used   Room                    // by those places

	closed     obstacle   // why it takes no place of any world
	free, size Room       // what it offers now, and would if it were idle
	allowance  int64      // of those slots; see host_allowance.go
	class      *hostClass // nil while it is withdrawn
}

// isDraining returns false if h is nil.
func (h *host) isDraining() bool {
	return h != nil && h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_DRAINING
}

// isReserved reports whether the host runs only some worlds.
func (h *host) isReserved() bool { return len(h.rec.Spec.GetWorlds()) > 0 }

// isReservedFor reports whether the host runs the present generation of w, and not just any world.
func (h *host) isReservedFor(w *musterv1.WorldRecord) bool {
	return h.serves(w.Team) && slices.ContainsFunc(h.rec.Spec.GetWorlds(), func(r *musterv1.ReservedWorld) bool {
		return r.World == w.World && (r.Generation == 0 || r.Generation == w.Generation)
	})
}

// serves reports whether the host runs worlds of a team.
func (h *host) serves(team string) bool { return h.rec.Team == "" || h.rec.Team == team }

func (h *host) seat() id.Seat { return id.Host(h.rec.Number) }

// freeDevices returns the devices that no place has, in the order of the agent.
func (h *host) freeDevices() []string {
	return slices.DeleteFunc(slices.Clone(h.rec.Spec.GetDevices()), func(device string) bool {
		return h.survivorHas(device) || isOut(h.gpu(device)) ||
			slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool { return slices.Contains(p.Devices, device) })
	})
}

// unused returns the room that no place has, even if the host is closed. It is negative where the
// host has joined again with less.
func (h *host) unused() Room {
	room := h.offered().Minus(h.used).Minus(h.survivorRoom())
	room.GPUs = int64(len(h.freeDevices()))
	return room
}

// hasPlaceOf reports whether a host has a place of w. A reserved host has one at most.
func (s *State) hasPlaceOf(h *host, w *world) bool {
	return slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool { return p.World == w.rec.World })
}

// hostAt returns the host of a number; nil if there is none.
func (s *State) hostAt(number uint32) *host { return s.pool.hosts[number] }

// hostRecord returns the member record of a host; nil for a nil host.
func (s *State) hostRecord(h *host) *record {
	if h == nil {
		return nil
	}
	return s.recs.at(h.slot)
}

// addHost adds a host to the indexes. Its member record is stored already.
func (s *State) addHost(rec *musterv1.HostRecord) *host {
	slot, _ := s.pool.members.members.at(rec.Number)
	member := s.recs.at(slot)
	h := &host{rec: rec, slot: slot, name: member.machine(), labels: member.labels()}
	h.allowance = s.allowanceOf(h)
	s.pool.hosts[rec.Number], s.pool.byName[h.name], s.pool.byKey[member.key()] = h, h, h
	for _, r := range rec.Spec.GetWorlds() {
		s.pool.reserved[rec.Number] = h
		if w := s.worlds[r.World]; w != nil && h.isReservedFor(w.rec) {
			w.reserved.Set(h.name, h)
		}
	}
	return h
}

// dropHost removes a host from the indexes.
func (s *State) dropHost(h *host) {
	delete(s.pool.hosts, h.rec.Number)
	delete(s.pool.reserved, h.rec.Number)
	delete(s.pool.byName, h.name)
	delete(s.pool.byKey, s.recs.at(h.slot).key())
	s.pool.grown = true // see offer
	s.hostChanged(h)
	for _, r := range h.rec.Spec.GetWorlds() {
		if w := s.worlds[r.World]; w != nil {
			w.reserved.Delete(h.name)
			s.wait(w)
			s.touch(w)
		}
	}
}

// putHost stores the record of a host.
func (s *State) putHost(h *host, rec *musterv1.HostRecord) {
	h.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Host{Host: rec}})
}

// updateHost stores a changed copy of a host's record. The host must be withdrawn if the change
// concerns its room.
func (s *State) updateHost(h *host, change func(rec *musterv1.HostRecord)) {
	rec := proto.CloneOf(h.rec)
	change(rec)
	s.putHost(h, rec)
}

// withdraw takes the room of a host out of the indexes. Call it before whatever may change that
// room, and offer afterwards.
func (s *State) withdraw(h *host) {
	s.account(h, -1)
	s.pool.delist(h)
}

// offer adds the room that a host has now. It notes if that is more than before. So it does if the
// host would offer less when idle: then a world may no longer fit for which other hosts were kept.
func (s *State) offer(h *host) {
	before, size := h.free, h.size
	h.free, h.size, h.allowance = Room{}, Room{}, s.allowanceOf(h)
	if h.closed = s.whyClosed(h); h.closed == noObstacle {
		h.size, h.free = h.offered().Minus(h.roomOut()), h.unused().Max(Room{})
	}
	s.account(h, +1)
	s.pool.enlist(h)
	s.hostChanged(h)
	s.pool.grown = s.pool.grown || h.free.Slots > before.Slots || h.free.GPUs > before.GPUs ||
		h.size.Slots < size.Slots || h.size.GPUs < size.GPUs
}

// account adds the room of a host to the indexes, or removes it. by is +1 or -1.
func (s *State) account(h *host, by int) {
	if h.isReserved() || h.size.Slots == 0 {
		return
	}
	if by > 0 && h.free.Slots > 0 {
		s.pool.open.Set(h)
	} else {
		s.pool.open.Delete(h)
	}
	for _, d := range s.pool.demands {
		d.count(h, by)
	}
}

// wait puts w on the list of waiting worlds, or updates its places there. It leaves the list if it
// has all hosts that it wants.
func (s *State) wait(w *world) {
	w.vacant = nil
	if w.rec.Stop == 0 {
		w.vacant = s.vacantPlaces(w)
	}
	switch {
	case len(w.vacant) > 0:
		s.pool.waiting.Set(w)
		s.worldChanged(w)
		s.pool.grown = true
	default:
		s.endWait(w)
	}
}

// endWait takes w off the list.
func (s *State) endWait(w *world) {
	w.vacant = nil
	if w.rec.Spec == nil {
		return
	}
	if _, waited := s.pool.waiting.Delete(w); waited {
		s.worldChanged(w)
	}
	s.dropDemand(w)
}

// A hostClass is the hosts that no world can distinguish. Rules that only count hosts visit the
// host classes, of which even a large pool has few, unless each host has a label of its own.
type hostClass struct {
	profile profile
	sample  host // a copy of one of them, without its name and places
	hosts   int
}

// profile is what the hosts of a host class have in common.
type profile struct {
	team, labels        string
	features            string
	reserved            bool
	closed              obstacle
	offered, size, free Room
	allowance           int64
}

func (h *host) profile() profile {
	var labels []byte
	for _, l := range h.labels {
		labels = strconv.AppendQuote(strconv.AppendQuote(labels, l.Key), l.Value)
	}
	features := strings.Join(h.rec.Spec.GetFeatures(), " ")
	return profile{h.rec.Team, string(labels), features, h.isReserved(), h.closed, h.offered(), h.size, h.free, h.allowance}
}

// offered returns the agent's offer and the allowance, even if the host is closed.
func (h *host) offered() Room { return RoomOf(h.rec.Spec).Plus(Room{Slots: h.allowance}) }

// enlist adds a host to its host class.
func (p *pool) enlist(h *host) {
	p.delist(h)
	profile := h.profile()
	if h.class = p.classes[profile]; h.class == nil {
		rec := &musterv1.HostRecord{Team: h.rec.Team, Spec: h.rec.Spec}
		sample := host{rec: rec, labels: h.labels, closed: h.closed, free: h.free, size: h.size, allowance: h.allowance}
		h.class = &hostClass{profile: profile, sample: sample}
		p.classes[profile] = h.class
	}
	h.class.hosts++
}

// delist removes a host from its host class, if it has one.
func (p *pool) delist(h *host) {
	if c := h.class; c != nil {
		if c.hosts--; c.hosts == 0 {
			delete(p.classes, c.profile)
		}
	}
	h.class = nil
}

// samples yields a sample of each host class with its number of hosts. The caller must not depend
// on their order.
func (p *pool) samples(yield func(*host, int) bool) {
	for _, c := range unsorted(nil, p.classes) {
		if !yield(&c.sample, c.hosts) {
			return
		}
	}
}

// hasClosed reports whether any host takes no place for this reason.
func (p *pool) hasClosed(why obstacle) bool {
	for h := range p.samples {
		if h.closed == why {
			return true
		}
	}
	return false
}

// putPlace gives a place of w to a host, with the first devices that are free.
func (s *State) putPlace(w *world, place uint32, h *host) {
	from, to := RanksOf(w.rec, place)
	rec := &musterv1.PlaceRecord{World: w.rec.World, Place: place, Host: h.rec.Number}
	asks := DemandOf(w.rec)
	if n := int64(to-from) * asks.EachOn(h.rec.Spec).GPUs; n > 0 {
		rec.Devices = h.freeDevices()[:n]
	}
	s.beforePlacesChange(w)
	s.withdraw(h)
	s.linkPlace(w, rec, h)
	s.offer(h)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Place{Place: rec}})
}

func comparePlaces(a, b *musterv1.PlaceRecord) int {
	if c := strings.Compare(a.World, b.World); c != 0 {
		return c
	}
	return int(a.Place) - int(b.Place)
}

// linkPlace adds a place to the indexes of its world and its host.
func (s *State) linkPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	room := roomOfPlace(w.rec, rec)
	w.places.Set(rec.Place, rec)
	i, _ := slices.BinarySearchFunc(h.places, rec, comparePlaces)
	h.places = slices.Insert(h.places, i, rec)
	h.used = h.used.Plus(room)
	s.hold(w, room)
}

// The leader's scheduler keeps a copy of the pool, so that it can plan without the state's lock.
// Each entry names what has changed, and the scheduler reads that again.

// PoolChanges is what an entry may have changed for the scheduler. The lists may have duplicates.
type PoolChanges struct {
	Hosts  []uint32 // by number
	Worlds []uint64 // by generation
	// Usage has the records that were written. Their amounts only grow.
	Usage []*musterv1.Usage
	// Rules is true if the settings or the limits of teams have changed.
	Rules bool
}

func (s *State) hostChanged(h *host) {
	c := &s.entry.effects.Pool
	if n := len(c.Hosts); s.follows(LeaderSchedules) && (n == 0 || c.Hosts[n-1] != h.rec.Number) {
		c.Hosts = append(c.Hosts, h.rec.Number)
	}
}

func (s *State) worldChanged(w *world) {
	c := &s.entry.effects.Pool
	if n := len(c.Worlds); s.follows(LeaderSchedules) && (n == 0 || c.Worlds[n-1] != w.rec.Generation) {
		c.Worlds = append(c.Worlds, w.rec.Generation)
	}
}
