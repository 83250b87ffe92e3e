package fsm

import (
	"cmp"
	"maps"
	"slices"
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
	cohorts map[profile]*cohort
	// Hosts that are reserved for some worlds, by number.
	reserved map[uint32]*host

	// Hosts that are not reserved and have free slots, in the order in which they are chosen.
	open *btree.BTreeG[*host]
	// Worlds that wait for hosts, in the order in which they get them.
	waiting *btree.BTreeG[*world]
	demands []*demand // of those worlds
	grown   bool      // a waiting world may fit since the last fillPlaces
	queue   []*world  // a buffer of fillPlaces
}

func newPool() pool {
	options := btree.Options{NoLocks: true}
	members := newWorld()
	members.rec = &musterv1.WorldRecord{Condition: &musterv1.Condition{}}
	return pool{
		members: members, hosts: map[uint32]*host{}, byName: map[string]*host{}, byKey: map[string]*host{},
		cohorts: map[profile]*cohort{}, reserved: map[uint32]*host{},
		open:    btree.NewBTreeGOptions(compareOpen, options),
		waiting: btree.NewBTreeGOptions(compareWaiting, options),
	}
}

// compareOpen prefers hosts with few free slots, so that large gaps remain for large places.
func compareOpen(a, b *host) bool {
	return cmp.Or(cmp.Compare(a.free.slots, b.free.slots), cmp.Compare(a.name, b.name)) < 0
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
	used   uint32                  // slots of those places

	closed     obstacle // why it takes no place of any world
	free, size room     // what it offers now, and would if it were idle
	cohort     *cohort  // nil while it is withdrawn
}

// room is what a host offers to places.
type room struct{ slots, devices uint32 }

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
		return slices.ContainsFunc(h.places, func(p *musterv1.PlaceRecord) bool { return slices.Contains(p.Devices, device) })
	})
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
	h.free, h.size = room{}, room{}
	if h.closed = s.whyClosed(h); h.closed == noObstacle {
		h.size = h.offered()
		h.free = room{h.size.slots - min(h.used, h.size.slots), uint32(len(h.freeDevices()))}
	}
	s.account(h, +1)
	s.pool.enlist(h)
	s.pool.grown = s.pool.grown || h.free.slots > before.slots || h.free.devices > before.devices ||
		h.size.slots < size.slots || h.size.devices < size.devices
}

// account adds the room of a host to the indexes, or removes it. by is +1 or -1.
func (s *State) account(h *host, by int) {
	if h.isReserved() || h.size.slots == 0 {
		return
	}
	if by > 0 && h.free.slots > 0 {
		s.pool.open.Set(h)
	} else {
		s.pool.open.Delete(h)
	}
	for _, d := range s.pool.demands {
		d.count(h, by)
	}
}

// demand is what worlds ask of each host. Worlds that ask for the same share it.
type demand struct {
	slots, devices uint32 // of one place
	on             []*musterv1.Label
	needs          []string // features
	same, team     string

	worlds int // that wait with it
	// Places that hosts could take now, and could if all of them were idle, by the value of the label
	// `same`. Reserved hosts do not count.
	free, size tally
}

// demandOf returns what w asks for, without counts.
func demandOf(w *world) *demand {
	spec := w.rec.Spec
	n, _ := wanted(spec)
	slots := min(max(spec.GetProcsPerHost(), 1), n)
	d := kindOfHost(spec, w.rec.Team)
	d.slots, d.devices = slots, slots*spec.GetExec().GetDevicesPerProc()
	return d
}

// kindOfHost returns what a world asks of a host, apart from room.
func kindOfHost(spec *musterv1.WorldSpec, team string) *demand {
	return &demand{on: spec.GetOn(), needs: needsOf(spec), same: spec.GetSame(), team: team}
}

func (d *demand) equal(o *demand) bool {
	return d.slots == o.slots && d.devices == o.devices && d.same == o.same && d.team == o.team && slices.Equal(d.needs, o.needs) &&
		slices.EqualFunc(d.on, o.on, func(a, b *musterv1.Label) bool { return a.Key == b.Key && a.Value == b.Value })
}

// places returns how many places fit in some room.
func (d *demand) places(r room) int {
	n := r.slots / d.slots
	if d.devices > 0 {
		n = min(n, r.devices/d.devices)
	}
	return int(n)
}

// suits reports whether a host serves the team and has the labels and features, and returns the
// value of its label `same`.
func (d *demand) suits(h *host) (value string, ok bool) {
	if !h.serves(d.team) || !hasLabels(h.labels, d.on) || slices.ContainsFunc(d.needs, h.lacks) {
		return "", false
	}
	if d.same == "" {
		return "", true
	}
	i, found := slices.BinarySearchFunc(h.labels, d.same, func(l *musterv1.Label, key string) int { return strings.Compare(l.Key, key) })
	if !found {
		return "", false
	}
	return h.labels[i].Value, true
}

// count adds a number of hosts like h to the counts, or removes them.
func (d *demand) count(h *host, by int) {
	if value, ok := d.suits(h); ok {
		d.free.add(value, by*d.places(h.free))
		d.size.add(value, by*d.places(h.size))
	}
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
		s.pool.grown = true
	default:
		s.endWait(w)
	}
}

// endWait takes w off the list.
func (s *State) endWait(w *world) {
	w.vacant = nil
	if w.rec.Spec != nil {
		s.pool.waiting.Delete(w)
	}
	if w.demand == nil {
		return
	}
	s.pool.grown = true // hosts may have been kept for it
	if w.demand.worlds--; w.demand.worlds == 0 {
		s.pool.demands = slices.DeleteFunc(s.pool.demands, func(d *demand) bool { return d == w.demand })
	}
	w.demand = nil
}

// countDemand lets w share the counts of what it asks for. New counts take a visit of every cohort.
func (s *State) countDemand(w *world) {
	asks := demandOf(w)
	i := slices.IndexFunc(s.pool.demands, asks.equal)
	if i < 0 {
		i = len(s.pool.demands)
		asks.free, asks.size = newTally(), newTally()
		for h, n := range s.pool.samples {
			if !h.isReserved() {
				asks.count(h, n)
			}
		}
		s.pool.demands = append(s.pool.demands, asks)
	}
	w.demand = s.pool.demands[i]
	w.demand.worlds++
}
