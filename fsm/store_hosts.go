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

// This file stores the pool: the hosts, their places, and the worlds that wait for hosts.
//
// A host is a member of the pool, as a process is a member of its world. Its seat has no world, and
// the number of the host as its rank. So a host has two records. The member record has its name,
// key, labels and health. The HostRecord has its offer, its cordon and its GPUs. Each place on a
// host has a PlaceRecord. Everything else here is derived, and a load builds it again.
//
// A host has four amounts of room:
//
//	offered()  the offer of its agent, and its allowance
//	unused()   what places, survivors and GPUs that are out leave of that; it may be negative
//	size       what the host could give if it were idle; zero while it is closed
//	free       what the host can give at present; never negative, and zero while it is closed
//
// The indexes are ordered and grouped by size and free. So each change that may concern the room of
// a host stands between two calls: withdrawRoom takes the host out of those indexes, and offerRoom
// computes its room and puts it back.
//
// A world is in pool.waiting exactly while it has vacant places (updateWaiting), even if it may
// not ask for hosts (rules_pool_deferral.go).
//
// The leader's scheduler keeps a copy of the pool, so that it can plan without the state's lock.
// Each entry names the hosts and worlds that it has changed (PoolChanges), and the scheduler reads
// those again (view_pool.go).
//
// store_check.go checks the indexes. hosts_pool.txt and hosts_room.txt in testdata show the pool at
// work.

// pool has the hosts, and the worlds that wait for hosts.
type pool struct {
	// members has the member records of the hosts. The record of this world is never stored.
	members *world

	hosts    map[uint32]*host // by number
	byName   map[string]*host
	byKey    map[string]*host
	reserved map[uint32]*host // the hosts that are reserved for some worlds, by number
	classes  map[profile]*hostClass

	// open has the hosts that are not reserved and have free slots, the fullest first.
	open *btree.BTreeG[*host]
	// waiting has the worlds that wait for hosts, by priority and age.
	waiting *btree.BTreeG[*world]
	// victims has the generations of the worlds that are to be preempted.
	victims btree.Set[uint64]
	// growing has the generations of the worlds with a growth and an image.
	growing btree.Set[uint64]
	// deferrals has the worlds and jobs that may not ask for hosts.
	deferrals deferralIndex

	// These fields serve the rules of version 1, in rules_pool_version1.go.
	demands []*countedDemand // of the waiting worlds
	grown   bool             // a waiting world may fit since the last fillPlaces
	queue   []*world         // a buffer of fillPlaces
}

func newPool() pool {
	options := btree.Options{NoLocks: true}
	members := newWorld()
	members.rec = &musterv1.WorldRecord{Condition: &musterv1.Condition{}}
	return pool{
		members:  members,
		hosts:    map[uint32]*host{},
		byName:   map[string]*host{},
		byKey:    map[string]*host{},
		reserved: map[uint32]*host{},
		classes:  map[profile]*hostClass{},
		open:     btree.NewBTreeGOptions(compareOpen, options),
		waiting:  btree.NewBTreeGOptions(compareWaiting, options),

		deferrals: newDeferralIndex(),
	}
}

// compareOpen reports whether a precedes b in pool.open. Hosts with few free slots come first, so
// that large gaps remain for large places.
func compareOpen(a, b *host) bool {
	return cmp.Or(cmp.Compare(a.free.Slots, b.free.Slots), cmp.Compare(a.name, b.name)) < 0
}

// compareWaiting reports whether a precedes b in pool.waiting. A higher priority comes first, and
// then the older world.
func compareWaiting(a, b *world) bool {
	byPriority := cmp.Compare(b.rec.Spec.GetPriority(), a.rec.Spec.GetPriority())
	byAge := cmp.Compare(a.rec.Generation, b.rec.Generation)
	return cmp.Or(byPriority, byAge) < 0
}

// Hosts.

// host is a member of the pool. Each join replaces this struct, and the successor takes the places.
type host struct {
	rec    *musterv1.HostRecord
	slot   Slot // of its member record
	name   string
	labels []*musterv1.Label
	places []*musterv1.PlaceRecord // in the order of comparePlaces
	used   Room                    // by those places
	// isWhole is true if the host has a place of a world with whole hosts. That is its only place.
	isWhole bool

	// offerRoom computes these fields.
	closed     obstacle // why the host takes no place of any world; noObstacle if it is open
	hasLeft    bool     // it is closed as a lost host, but its agent was stopped
	free, size Room
	allowance  int64      // how many of its slots are for ranks without GPUs; see Allowance
	class      *hostClass // nil while its room is withdrawn
}

// hostAt returns the host with a number, or nil if there is none.
func (s *State) hostAt(number uint32) *host { return s.pool.hosts[number] }

// hostRecord returns the member record of h, or nil if h is nil.
func (s *State) hostRecord(h *host) *record {
	if h == nil {
		return nil
	}
	return s.recs.at(h.slot)
}

func (h *host) seat() id.Seat { return id.Host(h.rec.Number) }

// isDraining reports whether the drain of h has begun. It returns false if h is nil.
func (h *host) isDraining() bool {
	return h != nil && h.rec.Scheduling.GetState() == musterv1.Scheduling_STATE_DRAINING
}

// serves reports whether h runs worlds of a team. A host without a team serves all teams.
func (h *host) serves(team string) bool { return h.rec.Team == "" || h.rec.Team == team }

// isReserved reports whether h runs only the worlds that its spec names.
func (h *host) isReserved() bool { return len(h.rec.Spec.GetWorlds()) > 0 }

// isReservedFor reports whether h serves the team of w, and its spec names this generation of w.
func (h *host) isReservedFor(w *musterv1.WorldRecord) bool {
	namesWorld := func(r *musterv1.ReservedWorld) bool {
		coversGeneration := r.Generation == 0 || r.Generation == w.Generation
		return r.World == w.World && coversGeneration
	}
	return h.serves(w.Team) && slices.ContainsFunc(h.rec.Spec.GetWorlds(), namesWorld)
}

// indexHost adds a host to the indexes, except to those of its room. Its member record must be
// stored already.
func (s *State) indexHost(rec *musterv1.HostRecord) *host {
	slot, _ := s.pool.members.members.at(rec.Number)
	member := s.recs.at(slot)
	h := &host{rec: rec, slot: slot, name: member.machine(), labels: member.labels()}
	h.allowance = s.allowanceOf(h)
	s.pool.hosts[rec.Number] = h
	s.pool.byName[h.name] = h
	s.pool.byKey[member.key()] = h
	if h.isReserved() {
		s.pool.reserved[rec.Number] = h
	}
	for _, r := range rec.Spec.GetWorlds() {
		if w := s.worlds[r.World]; w != nil && h.isReservedFor(w.rec) {
			w.reserved.Set(h.name, h)
		}
	}
	return h
}

// unindexHost undoes indexHost. The room of h must be withdrawn already.
func (s *State) unindexHost(h *host) {
	delete(s.pool.hosts, h.rec.Number)
	delete(s.pool.reserved, h.rec.Number)
	delete(s.pool.byName, h.name)
	delete(s.pool.byKey, s.recs.at(h.slot).key())
	s.pool.grown = true // as for a host that has shrunk, see offerRoom
	s.hostChanged(h)
	for _, r := range h.rec.Spec.GetWorlds() {
		if w := s.worlds[r.World]; w != nil {
			w.reserved.Delete(h.name)
			s.updateWaiting(w)
			s.touch(w)
		}
	}
}

// putHost stores the record of a host.
func (s *State) putHost(h *host, rec *musterv1.HostRecord) {
	h.rec = rec
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Host{Host: rec}})
}

// updateHost stores a changed copy of the record of h. If the change concerns the room of h, that
// room must be withdrawn.
func (s *State) updateHost(h *host, change func(rec *musterv1.HostRecord)) {
	rec := proto.CloneOf(h.rec)
	change(rec)
	s.putHost(h, rec)
}

// dropHostRecords drops both records of a host that has no places, and whose room is withdrawn.
func (s *State) dropHostRecords(h *host) {
	s.unindexHost(h)
	s.dropMember(s.pool.members, h.slot)
	s.entry.digest.dropped("host", h.rec)
}

// The room of hosts.

// offered returns the offer of the agent and the allowance, even if h is closed.
func (h *host) offered() Room { return RoomOf(h.rec.Spec).Plus(Room{Slots: h.allowance}) }

// unused returns the room that a further place could have, even if h is closed. An amount is
// negative if the host has joined again with less than its places occupy.
func (h *host) unused() Room {
	if h.isWhole {
		return Room{}
	}
	room := h.offered().Minus(h.used).Minus(h.survivorRoom())
	room.GPUs = int64(len(h.freeDevices()))
	return room
}

// freeDevices returns the devices that a further place could have, in the order of the agent.
func (h *host) freeDevices() []string {
	isUnavailable := func(device string) bool {
		hasDevice := func(p *musterv1.PlaceRecord) bool { return slices.Contains(p.Devices, device) }
		return h.survivorHas(device) || h.isDeviceOut(device) || slices.ContainsFunc(h.places, hasDevice)
	}
	return slices.DeleteFunc(slices.Clone(h.rec.Spec.GetDevices()), isUnavailable)
}

// withdrawRoom takes the room of h out of the indexes. Call it before anything that may change that
// room, and call offerRoom afterwards.
func (s *State) withdrawRoom(h *host) {
	s.countHostRoom(h, -1)
	s.pool.removeFromClass(h)
}

// offerRoom computes the room that h has at present, and adds it to the indexes.
func (s *State) offerRoom(h *host) {
	oldFree, oldSize := h.free, h.size
	h.free, h.size = Room{}, Room{}
	h.allowance = s.allowanceOf(h)
	h.closed, h.hasLeft = s.whyClosed(h), s.hasLeft(h)
	if h.closed == noObstacle {
		h.size = h.offered().Minus(h.roomOut())
		h.free = h.unused().Max(Room{})
	}
	s.countHostRoom(h, +1)
	s.pool.addToClass(h)
	s.hostChanged(h)
	if h.isWhole { // the end of that world may free other room than before
		s.worldChanged(s.worlds[h.places[0].World])
	}

	// Rules of version 1 visit the waiting worlds again if there is more room. They also do if the
	// host has shrunk, since other hosts may be kept for a world that has ceased to fit.
	hasMoreFree := h.free.Slots > oldFree.Slots || h.free.GPUs > oldFree.GPUs
	hasShrunk := h.size.Slots < oldSize.Slots || h.size.GPUs < oldSize.GPUs
	if hasMoreFree || hasShrunk {
		s.pool.grown = true
	}
}

// countHostRoom adds h to pool.open and to the counts of the demands if by is +1, and removes it if
// by is -1. Reserved hosts and closed hosts are in neither.
func (s *State) countHostRoom(h *host, by int) {
	if h.isReserved() || h.size.Slots == 0 {
		return
	}
	if by > 0 && h.free.Slots > 0 {
		s.pool.open.Set(h)
	} else {
		s.pool.open.Delete(h)
	}
	for _, d := range s.pool.demands {
		d.addHosts(h, by)
	}
}

// A hostClass is a set of hosts that no world can distinguish. Rules that only count hosts visit
// the classes instead. Even a large pool has few classes, unless each host has a label of its own.
type hostClass struct {
	profile profile
	sample  host // a copy of one of the hosts, without its name and places
	hosts   int  // how many there are
}

// A profile is what the hosts of a class have in common. It is the key of the class in a map.
type profile struct {
	team, labels        string
	features            string
	reserved, hasLeft   bool
	closed              obstacle
	offered, size, free Room
	allowance           int64
}

func (h *host) profile() profile {
	var labels []byte
	for _, l := range h.labels {
		labels = strconv.AppendQuote(labels, l.Key)
		labels = strconv.AppendQuote(labels, l.Value)
	}
	return profile{
		team:      h.rec.Team,
		labels:    string(labels),
		features:  strings.Join(h.rec.Spec.GetFeatures(), " "),
		reserved:  h.isReserved(),
		hasLeft:   h.hasLeft,
		closed:    h.closed,
		offered:   h.offered(),
		size:      h.size,
		free:      h.free,
		allowance: h.allowance,
	}
}

// addToClass moves h to the class of its present profile. The first host creates the class.
func (p *pool) addToClass(h *host) {
	p.removeFromClass(h)
	profile := h.profile()
	h.class = p.classes[profile]
	if h.class == nil {
		sample := host{
			// Omits 15 fields.
			rec:       &musterv1.HostRecord{Team: h.rec.Team, Spec: h.rec.Spec},
			labels:    h.labels,
			closed:    h.closed,
			hasLeft:   h.hasLeft,
			free:      h.free,
			size:      h.size,
			allowance: h.allowance,
		}
		h.class = &hostClass{profile: profile, sample: sample}
		p.classes[profile] = h.class
	}
	h.class.hosts++
}

// removeFromClass removes h from its class, if it has one. The class ends with its last host.
func (p *pool) removeFromClass(h *host) {
	class := h.class
	if class == nil {
		return
	}
	class.hosts--
	if class.hosts == 0 {
		delete(p.classes, class.profile)
	}
	h.class = nil
}

// samples yields the sample of each class with its number of hosts. The caller must not depend on
// their order.
func (p *pool) samples(yield func(*host, int) bool) {
	for _, class := range unsorted(nil, p.classes) {
		if !yield(&class.sample, class.hosts) {
			return
		}
	}
}

// hasClosed reports whether any host is closed for this reason.
func (p *pool) hasClosed(why obstacle) bool {
	for h := range p.samples {
		if h.closed == why {
			return true
		}
	}
	return false
}

// Places.

// putPlace gives a place of w to h, with some devices that are free, or with all of them if w
// takes whole hosts. The place must fit.
func (s *State) putPlace(w *world, place uint32, h *host) {
	from, to := RanksOf(w.rec, place)
	rec := &musterv1.PlaceRecord{World: w.rec.World, Place: place, Host: h.rec.Number, IsBackfill: h.backfills()}
	asks := DemandOf(w.rec)
	if asks.allMemory {
		rec.MemoryBytes = h.rec.Spec.GetMemoryBytes()
	}
	if asks.wholeHosts {
		rec.Devices = h.freeDevices()
	} else if gpus := int64(to-from) * asks.EachOn(h.rec.Spec).GPUs; gpus > 0 {
		rec.Devices = s.chooseDevices(h, int(gpus))
		rec.IsProvisional = s.isProvisionalOn(h)
	}
	s.beforePlacesChange(w)
	s.withdrawRoom(h)
	s.linkPlace(w, rec, h)
	s.offerRoom(h)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Place{Place: rec}})
}

// replacePlace stores another record for a place, with the same host and as many devices.
func (s *State) replacePlace(w *world, old, rec *musterv1.PlaceRecord) {
	if proto.Equal(old, rec) {
		return
	}
	h := s.hostAt(rec.Host)
	s.worldChanged(w)
	s.withdrawRoom(h)
	s.unlinkPlace(w, old, h)
	s.linkPlace(w, rec, h)
	s.offerRoom(h)
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Place{Place: rec}})
}

// dropPlace undoes putPlace. Rules call it through vacatePlace.
func (s *State) dropPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	s.beforePlacesChange(w)
	s.withdrawRoom(h)
	s.unlinkPlace(w, rec, h)
	s.noteGPUsLeftInTrouble(w, rec, h)
	s.offerRoom(h)
	s.entry.digest.dropped("place", rec)
}

// linkPlace adds a place to the indexes of its world and its host, and to their allocations.
func (s *State) linkPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	room := h.allocationOf(w.rec, rec)
	h.isWhole = w.rec.Spec.GetWholeHosts()
	w.places.Set(rec.Place, rec)
	i, _ := slices.BinarySearchFunc(h.places, rec, comparePlaces)
	h.places = slices.Insert(h.places, i, rec)
	h.used = h.used.Plus(room)
	s.addTeamAllocation(w, room)
}

// unlinkPlace undoes linkPlace. It copies h.places, since a caller may be ranging over them.
func (s *State) unlinkPlace(w *world, rec *musterv1.PlaceRecord, h *host) {
	room := h.allocationOf(w.rec, rec)
	h.isWhole = false
	w.places.Delete(rec.Place)
	if i, found := slices.BinarySearchFunc(h.places, rec, comparePlaces); found {
		h.places = slices.Delete(slices.Clone(h.places), i, i+1)
	}
	h.used = h.used.Minus(room)
	s.addTeamAllocation(w, room.Times(-1))
}

// comparePlaces orders places by the name of their world, and then by their index.
func comparePlaces(a, b *musterv1.PlaceRecord) int {
	if c := strings.Compare(a.World, b.World); c != 0 {
		return c
	}
	return int(a.Place) - int(b.Place)
}

// hasPlaceOf reports whether h has a place of w. A reserved host has one at most.
func (s *State) hasPlaceOf(h *host, w *world) bool {
	return slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool { return p.World == w.rec.World })
}

// Waiting worlds.

// updateWaiting computes the vacant places of w. It puts w among the waiting worlds if there are
// any, and removes it otherwise. A world has no vacant places during a stop operation.
func (s *State) updateWaiting(w *world) {
	w.vacant = nil
	if w.rec.Stop == 0 {
		w.vacant = s.vacantPlaces(w)
	}
	if len(w.vacant) == 0 {
		s.endWait(w)
		return
	}
	s.pool.waiting.Set(w)
	s.worldChanged(w)
	s.pool.grown = true
}

// indexGrowth updates pool.growing for a living world.
func (s *State) indexGrowth(rec *musterv1.WorldRecord) {
	if rec.Growth != nil && hasImage(rec.Spec) {
		s.pool.growing.Insert(rec.Generation)
	} else {
		s.pool.growing.Delete(rec.Generation)
	}
}

// endWait removes w from the waiting worlds, if it is among them.
func (s *State) endWait(w *world) {
	w.vacant = nil
	if w.rec.Spec == nil { // a world that awaits its creation has no places
		return
	}
	_, waited := s.pool.waiting.Delete(w)
	if waited {
		s.worldChanged(w)
	}
	s.dropDemand(w)
}

// Changes for the scheduler.

// PoolChanges is what an entry may have changed for the scheduler. The lists may have duplicates.
type PoolChanges struct {
	Hosts  []uint32 // by number
	Worlds []uint64 // by generation
	// Usage has the records that were written. Their amounts only grow.
	Usage []*musterv1.Usage
	// Rules is true if the settings or the limits of teams have changed.
	Rules bool
}

// hostChanged notes that the scheduler must read h again.
func (s *State) hostChanged(h *host) {
	if !s.follows(LeaderSchedules) {
		return
	}
	changes := &s.entry.effects.Pool
	if n := len(changes.Hosts); n == 0 || changes.Hosts[n-1] != h.rec.Number {
		changes.Hosts = append(changes.Hosts, h.rec.Number)
	}
}

// worldChanged notes that the scheduler must read w again.
func (s *State) worldChanged(w *world) {
	if !s.follows(LeaderSchedules) {
		return
	}
	changes := &s.entry.effects.Pool
	if n := len(changes.Worlds); n == 0 || changes.Worlds[n-1] != w.rec.Generation {
		changes.Worlds = append(changes.Worlds, w.rec.Generation)
	}
}
