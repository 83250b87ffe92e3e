package fsm

import (
	"math"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// The scheduler plans with these types, and the state checks its plans with the same. So both agree
// on what fits.

const (
	// MaxMilliCPUs and MaxMemory bound a rank and a host, so that sums over the pool do not overflow.
	MaxMilliCPUs = 16384 * 1000
	MaxMemory    = 1 << 46
)

// Room is an amount of all that hosts offer. Memory is in bytes.
type Room struct{ Slots, GPUs, MilliCPUs, Memory int64 }

// RoomOf returns what a host offers.
func RoomOf(spec *musterv1.HostSpec) Room {
	return Room{int64(spec.GetSlots()), int64(len(spec.GetDevices())), int64(spec.GetMilliCpus()), int64(spec.GetMemoryBytes())}
}

// Plus returns the sum.
func (r Room) Plus(o Room) Room {
	return Room{r.Slots + o.Slots, r.GPUs + o.GPUs, r.MilliCPUs + o.MilliCPUs, r.Memory + o.Memory}
}

// Minus returns the difference, which may be negative.
func (r Room) Minus(o Room) Room { return r.Plus(o.Times(-1)) }

// Times returns n times as much.
func (r Room) Times(n int) Room {
	by := int64(n)
	return Room{r.Slots * by, r.GPUs * by, r.MilliCPUs * by, r.Memory * by}
}

// Min returns the smaller amount of each kind.
func (r Room) Min(o Room) Room {
	return Room{min(r.Slots, o.Slots), min(r.GPUs, o.GPUs), min(r.MilliCPUs, o.MilliCPUs), min(r.Memory, o.Memory)}
}

// Max returns the greater amount of each kind.
func (r Room) Max(o Room) Room {
	return Room{max(r.Slots, o.Slots), max(r.GPUs, o.GPUs), max(r.MilliCPUs, o.MilliCPUs), max(r.Memory, o.Memory)}
}

// Covers reports whether r has all of need. A shortage of something that is not needed does not
// matter.
func (r Room) Covers(need Room) bool { return r.Max(Room{}).Min(need) == need }

// Fit returns how many times r covers each.
func (r Room) Fit(each Room) int {
	n := min(times(r.Slots, each.Slots), times(r.GPUs, each.GPUs), times(r.MilliCPUs, each.MilliCPUs), times(r.Memory, each.Memory))
	return int(n)
}

func times(have, each int64) int64 {
	switch {
	case each <= 0:
		return math.MaxInt32
	case have < each: // most hosts of a full pool, and a division is slow
		return 0
	}
	return have / each
}

// Demand is what a world asks of each host.
type Demand struct {
	// Each is the room of one rank.
	Each Room
	// SlotGPUs adds a GPU to that on hosts of the pool that have one for each slot.
	SlotGPUs bool
	// SeesAllGPUs is true if its ranks hold no GPUs, but may use all of their hosts.
	SeesAllGPUs bool
	On          []*musterv1.Label
	Needs       []string // features
	Same, Team  string
}

// DemandOf returns what a world asks of each host.
func DemandOf(rec *musterv1.WorldRecord) Demand {
	spec := rec.Spec
	needs := withUserFeature(needsOf(spec), rec)
	return Demand{
		Each: roomOfRank(spec), SlotGPUs: rec.SlotGpus, SeesAllGPUs: !rec.SlotGpus && !namesGPUs(spec),
		On: spec.GetOn(), Needs: needs, Same: spec.GetSame(), Team: rec.Team,
	}
}

// roomOfRank returns what a spec names for each rank.
func roomOfRank(spec *musterv1.WorldSpec) Room {
	r := spec.GetResources()
	return Room{1, int64(max(spec.GetExec().GetDevicesPerProc(), r.GetGpus())), int64(r.GetMilliCpus()), int64(r.GetMemoryBytes())}
}

// EachOn returns the room of one rank on a host.
func (d *Demand) EachOn(host *musterv1.HostSpec) Room {
	each := d.Each
	if d.SlotGPUs && hasSlotGPUs(host) {
		each.GPUs = 1
	}
	return each
}

// hasSlotGPUs reports whether a host is in the pool, and has one GPU for each slot.
func hasSlotGPUs(host *musterv1.HostSpec) bool {
	return len(host.Devices) == int(host.Slots) && len(host.Worlds) == 0
}

// Suits reports whether a host serves the team and has the labels and features, and returns the
// value of its label Same.
func (d *Demand) Suits(host *musterv1.HostRecord, labels []*musterv1.Label) (value string, ok bool) {
	lacks := func(feature string) bool { return !slices.Contains(host.Spec.GetFeatures(), feature) }
	if host.Team != "" && host.Team != d.Team || !hasLabels(labels, d.On) || slices.ContainsFunc(d.Needs, lacks) {
		return "", false
	}
	if d.Same == "" {
		return "", true
	}
	return LabelValue(labels, d.Same)
}

func (d *Demand) suits(h *host) (value string, ok bool) { return d.Suits(h.rec, h.labels) }

// LabelValue returns the value of a key among labels, which are sorted.
func LabelValue(labels []*musterv1.Label, key string) (value string, ok bool) {
	i, found := slices.BinarySearchFunc(labels, key, func(l *musterv1.Label, key string) int { return strings.Compare(l.Key, key) })
	if !found {
		return "", false
	}
	return labels[i].Value, true
}

// OnlyReserved reports whether a world takes no other hosts than those that are reserved for it.
func OnlyReserved(spec *musterv1.WorldSpec) bool {
	return spec.GetReservedOnly() || spec.GetExec() == nil
}

// admits reports whether a host's reservation, or the lack of one, lets it run a world.
func (h *host) admits(w *musterv1.WorldRecord) bool {
	return h.isReservedFor(w) || !h.isReserved() && !OnlyReserved(w.Spec)
}

// roomOfPlace returns what a place holds on its host.
func roomOfPlace(w *musterv1.WorldRecord, p *musterv1.PlaceRecord) Room {
	from, to := RanksOf(w, p.Place)
	room := roomOfRank(w.Spec).Times(int(to - from))
	room.GPUs = int64(len(p.Devices))
	return room
}

// By default a host has one slot for each GPU, so a rank without a GPU would idle one. Such a host
// has an allowance: further slots for those ranks. Its Room includes them. Ranks with GPUs cannot
// fill them, since the GPUs run out first.

// FeatureDefaultSlots is declared by an agent whose slots only count its GPUs.
const FeatureDefaultSlots = "default-slots"

// Allowance returns how many ranks without GPUs a host may run beside its slots: one for each
// processor. It is at least the number of slots, so a world that fits in those also fits here.
func Allowance(spec *musterv1.HostSpec) uint32 {
	if !hasSlotGPUs(spec) || !slices.Contains(spec.Features, FeatureDefaultSlots) {
		return 0
	}
	return min(max(spec.Slots, spec.MilliCpus/1000), maxPerHost-spec.Slots)
}

// allowanceOf returns the allowance that applies to a host now. There is none while ranks see GPUs
// that they do not hold, since only the slots keep those ranks apart.
func (s *State) allowanceOf(h *host) int64 {
	if !s.follows(hostsHaveAllowances) || s.core.Settings.GetUnrequestedDevices() != DevicesBySlot {
		return 0
	}
	return int64(Allowance(h.rec.Spec))
}

// reviewAllowances follows a change of the settings, or of the version of the rules.
func (s *State) reviewAllowances() {
	for number := range s.pool.members.members.from(0) {
		if h := s.hostAt(number); h.allowance != s.allowanceOf(h) {
			s.withdraw(h)
			s.offer(h)
		}
	}
}

// ClosedSlots returns how many slots in some room of a host are for the other sort of ranks.
func (d *Demand) ClosedSlots(room Room, allowance int64) int64 {
	switch {
	case allowance == 0 || d.SlotGPUs || d.Each.GPUs > 0:
		return 0
	case d.SeesAllGPUs:
		return allowance
	}
	return max(room.GPUs, 0)
}

// ranksIn returns how many ranks fit in some room of a host.
func (d *Demand) ranksIn(h *host, room Room) int {
	room.Slots -= d.ClosedSlots(room, h.allowance)
	return room.Fit(d.EachOn(h.rec.Spec))
}

// slotsOf returns how many ranks the slots or the allowance of an idle host can take.
func (d *Demand) slotsOf(h *host) int64 {
	if h.allowance > 0 && d.EachOn(h.rec.Spec).GPUs == 0 && !d.SeesAllGPUs {
		return h.allowance
	}
	return int64(h.rec.Spec.GetSlots())
}

// A place is consecutive ranks of a world, and is put on a host as a whole. With h procs per host,
// place p has the ranks [p·h, p·h+h). Only if the scheduler divides a world in another way does its
// record list the first ranks.

const (
	// maxPerHost bounds the ranks that one host is given.
	maxPerHost = 4096
	// maxPlaces bounds the places of a world with a program. While one of them wants a host, rules
	// visit all.
	maxPlaces = maxHosts
	// MaxUnequalPlaces bounds the places that the record of a world lists.
	MaxUnequalPlaces = 4096
	// mostChosen is the greatest procs_per_host of a world that leaves it open and has had no hosts.
	mostChosen = 8
)

// Size returns the number of ranks that a spec asks for; 0 if that is open or unknown.
func Size(spec *musterv1.WorldSpec) uint32 {
	n, _ := wanted(spec)
	return n
}

// RanksOf returns the ranks [from, to) of a place. There are none while the size of the world is
// not known.
func RanksOf(w *musterv1.WorldRecord, place uint32) (from, to uint32) {
	n, h := uint64(Size(w.Spec)), uint64(w.Spec.GetProcsPerHost())
	switch first := w.FirstRanks; {
	case uint64(place) < uint64(len(first)):
		return first[place], endOf(first, int(place), uint32(n))
	case len(first) > 0 || h == 0 || uint64(place)*h >= n:
		return 0, 0
	}
	return uint32(uint64(place) * h), uint32(min(uint64(place+1)*h, n))
}

// endOf returns the rank after the i-th of the places of n ranks.
func endOf(firstRanks []uint32, i int, n uint32) uint32 {
	if i+1 < len(firstRanks) {
		return firstRanks[i+1]
	}
	return n
}

// PlacesOf returns how many places a world has; 0 while its size is not known.
func PlacesOf(w *musterv1.WorldRecord) uint32 {
	if len(w.FirstRanks) > 0 {
		return uint32(len(w.FirstRanks))
	}
	return equalPlaces(w.Spec)
}

// equalPlaces returns the number of places that procs_per_host describes.
func equalPlaces(spec *musterv1.WorldSpec) uint32 {
	n, h := uint64(Size(spec)), uint64(spec.GetProcsPerHost())
	if h == 0 {
		return 0
	}
	return uint32((n + h - 1) / h)
}

// placeOf returns the index of the place that has a rank.
func placeOf(w *musterv1.WorldRecord, rank uint32) uint32 {
	if len(w.FirstRanks) == 0 {
		return rank / max(w.Spec.GetProcsPerHost(), 1)
	}
	i, found := slices.BinarySearch(w.FirstRanks, rank)
	if !found {
		i--
	}
	return uint32(i)
}

// divide returns the greatest of the places of n ranks, and whether that number describes all of
// them. It returns 0 unless the first ranks divide all ranks into places that a host can have.
func divide(firstRanks []uint32, n uint32) (greatest uint32, regular bool) {
	if len(firstRanks) == 0 || len(firstRanks) > maxPlaces || firstRanks[0] != 0 {
		return 0, false
	}
	regular = true
	for i, from := range firstRanks {
		to := endOf(firstRanks, i, n)
		if to <= from || to-from > maxPerHost {
			return 0, false
		}
		regular = regular && (i == 0 || to-from == greatest || to-from < greatest && to == n)
		greatest = max(greatest, to-from)
	}
	return greatest, regular
}

// hasValidLayout reports whether the first ranks in a record, if any, agree with its spec.
func hasValidLayout(w *musterv1.WorldRecord) bool {
	if len(w.FirstRanks) == 0 {
		return true
	}
	greatest, _ := divide(w.FirstRanks, Size(w.Spec))
	return greatest != 0 && greatest == w.Spec.GetProcsPerHost() && len(w.FirstRanks) <= MaxUnequalPlaces
}
