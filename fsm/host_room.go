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

// OrderLabel is a label of hosts that are reserved for a world. They get its places in the order of
// this number, and otherwise in that of their names. It is no field of the request, so that a
// client can also give it to a cluster with rules of version 1, which ignores it.
const OrderLabel = "muster-order"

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
