package fsm

import (
	"fmt"
	"math"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file defines what hosts offer, what worlds demand, and when the two match. The scheduler
// plans with these types, and the state checks its plans with the same ones. So both agree on what
// fits.
//
// Room is an amount of slots, GPUs, processors and memory. Each rank takes one slot, and the rest
// as its spec asks. A host can run a place of a world if all of these hold:
//
//  1. The host serves the team, and has the labels and features of the world (Demand.Suits).
//     The world allows its name (Demand.AllowsHost).
//  2. The host is reserved for the world. Or it is not reserved, and the world accepts such hosts
//     (host.admits).
//  3. The unused room of the host covers the room of the ranks (Demand.EachOn, Room.Covers).
//     A world with whole hosts needs all of it (rules_pool_host_choice.go).
//
// A node of a batch job may ask for all memory (Resources.all_memory). It then needs the memory
// that its host offers, so it shares the host only with ranks that reserve none.
//
// The room of a host is the offer of its agent (RoomOf), with two corrections. A host with GPUs may
// have an allowance: further slots for ranks without GPUs. And a host withholds the GPUs that are
// out, as well as the slots and devices of its survivors (see noteSurvivors).
//
// These scripts in testdata show the rules: hosts_room.txt, gpus_unrequested.txt, hosts_same.txt,
// hosts_reserved.txt, hosts_features.txt, hosts_signal_to.txt, hosts_allowance.txt,
// hosts_all_memory.txt and preempt_lost_device.txt.

// Room is an amount of each resource that hosts offer. Memory is in bytes.
type Room struct{ Slots, GPUs, MilliCPUs, Memory int64 }

// MaxMilliCPUs and MaxMemory bound a rank and a host, so that sums over the pool do not overflow.
const (
	MaxMilliCPUs = 16384 * 1000
	MaxMemory    = 1 << 46
)

// RoomOf returns what the agent of a host offers.
func RoomOf(spec *musterv1.HostSpec) Room {
	return Room{
		Slots:     int64(spec.GetSlots()),
		GPUs:      int64(len(spec.GetDevices())),
		MilliCPUs: int64(spec.GetMilliCpus()),
		Memory:    int64(spec.GetMemoryBytes()),
	}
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

// Min returns the smaller amount of each resource.
func (r Room) Min(o Room) Room {
	return Room{min(r.Slots, o.Slots), min(r.GPUs, o.GPUs), min(r.MilliCPUs, o.MilliCPUs), min(r.Memory, o.Memory)}
}

// Max returns the greater amount of each resource.
func (r Room) Max(o Room) Room {
	return Room{max(r.Slots, o.Slots), max(r.GPUs, o.GPUs), max(r.MilliCPUs, o.MilliCPUs), max(r.Memory, o.Memory)}
}

// Covers reports whether r has all of need. A negative amount in r counts as 0, so a shortage of a
// resource that is not needed does not matter.
func (r Room) Covers(need Room) bool { return r.Max(Room{}).Min(need) == need }

// Fit returns how many times r covers each.
func (r Room) Fit(each Room) int {
	return int(min(
		timesCovered(r.Slots, each.Slots),
		timesCovered(r.GPUs, each.GPUs),
		timesCovered(r.MilliCPUs, each.MilliCPUs),
		timesCovered(r.Memory, each.Memory),
	))
}

// timesCovered is Fit for one resource. A resource that is not needed sets no limit.
func timesCovered(have, each int64) int64 {
	switch {
	case each <= 0:
		return math.MaxInt32
	case have < each: // this is true of most hosts in a full pool, and a division is slow
		return 0
	}
	return have / each
}

// Demand is what a world asks of each host.
type Demand struct {
	// Each is the room of one rank.
	Each Room
	// SlotGPUs is true if each rank also gets a GPU on hosts that have one for each slot, and are not
	// reserved.
	SlotGPUs bool
	// SeesAllGPUs is true if the ranks are allocated no GPUs, but may use all GPUs of their hosts.
	SeesAllGPUs bool
	// On has the labels that a host must have.
	On []*musterv1.Label
	// Needs has the features that a host must have.
	Needs []string
	// Same is the key of a label that must have the same value on all hosts. It may be empty.
	Same string
	// Team is the team of the world.
	Team string

	wholeHosts    bool
	allMemory     bool
	only, avoided []string // names of hosts, sorted; see AllowsHost
}

// DemandOf returns what a world asks of each host.
func DemandOf(rec *musterv1.WorldRecord) Demand {
	spec := rec.Spec
	return Demand{
		Each:        roomOfRank(spec),
		SlotGPUs:    rec.SlotGpus,
		SeesAllGPUs: !rec.SlotGpus && !namesGPUs(spec),
		On:          spec.GetOn(),
		Needs:       withUserFeature(needsOf(spec), rec),
		Same:        spec.GetSame(),
		Team:        rec.Team,
		wholeHosts:  spec.GetWholeHosts(),
		allMemory:   spec.GetResources().GetAllMemory(),
		only:        onlyHostsOf(rec),
		avoided:     spec.GetAvoidHosts(),
	}
}

// roomOfRank returns the room that a spec asks for each rank.
func roomOfRank(spec *musterv1.WorldSpec) Room {
	r := spec.GetResources()
	return Room{
		Slots:     1,
		GPUs:      int64(max(spec.GetExec().GetDevicesPerProc(), r.GetGpus())),
		MilliCPUs: int64(r.GetMilliCpus()),
		Memory:    int64(r.GetMemoryBytes()),
	}
}

// EachOn returns the room of one rank on a host.
func (d *Demand) EachOn(host *musterv1.HostSpec) Room {
	each := d.Each
	if d.SlotGPUs && hasSlotGPUs(host) {
		each.GPUs = 1
	}
	if d.allMemory {
		each.Memory = int64(host.GetMemoryBytes())
	}
	return each
}

// hasSlotGPUs reports whether a host has one GPU for each slot, and is not reserved.
func hasSlotGPUs(host *musterv1.HostSpec) bool {
	return len(host.Devices) == int(host.Slots) && len(host.Worlds) == 0
}

// roomOfPlace returns the room of the ranks and devices of a place. A place on a whole host
// occupies more: see allocationOf.
func roomOfPlace(w *musterv1.WorldRecord, p *musterv1.PlaceRecord) Room {
	from, to := RanksOf(w, p.Place)
	room := roomOfRank(w.Spec).Times(int(to - from))
	room.GPUs = int64(len(p.Devices)) // the spec lacks the GPUs that come with slots
	room.Memory = max(room.Memory, int64(p.MemoryBytes))
	return room
}

// Suits reports whether a host serves the team, and has the labels and features. If Same is set,
// the host must also have a label with that key, and Suits returns its value.
func (d *Demand) Suits(host *musterv1.HostRecord, labels []*musterv1.Label) (value string, ok bool) {
	servesTeam := host.Team == "" || host.Team == d.Team
	lacks := func(feature string) bool { return !slices.Contains(host.Spec.GetFeatures(), feature) }
	if !servesTeam || !hasLabels(labels, d.On) || slices.ContainsFunc(d.Needs, lacks) {
		return "", false
	}
	if d.Same == "" {
		return "", true
	}
	return LabelValue(labels, d.Same)
}

// suits combines Suits and AllowsHost for a host of the state.
func (d *Demand) suits(h *host) (value string, ok bool) {
	if !d.AllowsHost(h.name) {
		return "", false
	}
	return d.Suits(h.rec, h.labels)
}

// LabelValue returns the value of a key among labels, which are sorted.
func LabelValue(labels []*musterv1.Label, key string) (value string, ok bool) {
	compareKey := func(l *musterv1.Label, key string) int { return strings.Compare(l.Key, key) }
	i, found := slices.BinarySearchFunc(labels, key, compareKey)
	if !found {
		return "", false
	}
	return labels[i].Value, true
}

// admits reports whether the reservation of h, or the lack of one, lets it run a world.
func (h *host) admits(w *musterv1.WorldRecord) bool {
	if h.isReserved() {
		return h.isReservedFor(w)
	}
	return !OnlyReserved(w.Spec)
}

// OnlyReserved reports whether a world takes only the hosts that are reserved for it.
func OnlyReserved(spec *musterv1.WorldSpec) bool {
	return spec.GetReservedOnly() || spec.GetExec() == nil
}

// Features.
//
// An agent drops the parts of an order that it does not know. So it declares its features, and a
// world only gets hosts that have all the features that it needs.

const (
	featureSignalGroup = "signal-group" // the agent knows Exec.SignalTo
	featureNotices     = "notices"      // the agent knows Notices
	featureUpload      = "upload"       // the agent knows SpawnOrder.Upload
	featureSteps       = "steps"        // the agent knows Exec.Steps
	featureScript      = "script"       // the agent knows Exec.Script
	featureErrorFile   = "error-file"   // the agent knows SpawnOrder.ErrorFile
	// An agent without featureGPUs treats ranks with the same devices as a conflict, and ends one of
	// them to start the other.
	featureGPUs = "gpus"
)

// needsOf returns the features that a spec names, and those that its settings imply.
func needsOf(spec *musterv1.WorldSpec) []string {
	needs := spec.GetNeeds()
	addIf := func(isImplied bool, feature string) {
		if isImplied && !slices.Contains(needs, feature) {
			needs = append(slices.Clip(needs), feature) // a copy, since the spec must not change
		}
	}
	addIf(spec.GetExec().GetSignalTo() == musterv1.Exec_SIGNAL_TO_GROUP, featureSignalGroup)
	addIf(spec.GetExec().GetMpirun(), featureMpirun)
	addIf(spec.GetExec().GetSteps(), featureSteps)
	addIf(spec.GetExec().GetScript() != "", featureScript)
	addIf(hasImage(spec), featureImage)
	addIf(spec.GetErrorFile() != "", featureErrorFile)
	addIf(spec.GetExec().GetJax(), featureJAX)
	addIf(spec.GetExec().GetNoTorchrun(), featureNoTorchrun)
	addIf(spec.GetExec().GetMpi(), featurePMI)
	addIf(spec.GetWarn() != nil, featureNotices)
	addIf(spec.GetUpload() != nil, featureUpload)
	addIf(spec.GetLogFile() != "", featureLogFile)
	addIf(spec.GetPrivate(), featurePrivate)
	addIf(spec.GetEnvironment() != nil, featureEnvironment)
	addIf(spec.GetResources() != nil && spec.Resources.Gpus != nil, featureGPUs)
	return needs
}

// lacks reports whether the agent of h has not declared a feature.
func (h *host) lacks(feature string) bool { return !slices.Contains(h.rec.Spec.GetFeatures(), feature) }

// checkSignalTo refuses an update of w that sends signals to process groups, if a host of w lacks
// that feature. An update is meant to keep the hosts, but the ranks would end and wait for others.
func (s *State) checkSignalTo(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if exec.GetSignalTo() != musterv1.Exec_SIGNAL_TO_GROUP {
		return nil
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featureSignalGroup) {
			return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "exec.signal_to",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first",
				w.rec.World, h.name, featureSignalGroup)
		}
	}
	return nil
}

const (
	maxFeatures    = 32
	maxFeatureName = 32
)

// ValidateFeatures checks the features of a host, or those that a world needs.
func ValidateFeatures(features []string) error {
	if len(features) > maxFeatures {
		return fmt.Errorf("%d features: at most %d", len(features), maxFeatures)
	}
	isForbidden := func(r rune) bool {
		isLetter := 'a' <= r && r <= 'z'
		isDigit := '0' <= r && r <= '9'
		return !isLetter && !isDigit && r != '-'
	}
	for i, name := range features {
		if name == "" || len(name) > maxFeatureName || strings.ContainsFunc(name, isForbidden) {
			return fmt.Errorf("feature %+.80q: use 1 to %d lower case letters, digits or '-'", name, maxFeatureName)
		}
		if i > 0 && features[i-1] >= name {
			return fmt.Errorf("feature %s follows %s: sort them, and give each once", name, features[i-1])
		}
	}
	return nil
}

// Allowances.
//
// By default a host has one slot for each GPU, so a rank without a GPU would leave a GPU idle. Such
// a host has an allowance: further slots for those ranks. Its room includes them. Ranks with GPUs
// cannot fill the allowance, since the GPUs run out first.

// FeatureDefaultSlots is declared by an agent whose slots only count its GPUs.
const FeatureDefaultSlots = "default-slots"

// Allowance returns how many ranks without GPUs a host may run beside its slots: one for each
// processor. That is at least the number of slots, so a world that fits in the slots also fits in
// the allowance. But slots and allowance together never exceed the bound on the ranks of a host.
func Allowance(spec *musterv1.HostSpec) uint32 {
	if !hasSlotGPUs(spec) || !slices.Contains(spec.Features, FeatureDefaultSlots) {
		return 0
	}
	processors := spec.MilliCpus / 1000
	return min(max(spec.Slots, processors), maxPerHost-spec.Slots)
}

// allowanceOf returns the allowance that applies to h at present. There is none while the settings
// let ranks see GPUs that are not allocated to them, since only the slots keep those ranks apart.
func (s *State) allowanceOf(h *host) int64 {
	if !s.follows(hostsHaveAllowances) || s.core.Settings.GetUnrequestedDevices() != DevicesBySlot {
		return 0
	}
	return int64(Allowance(h.rec.Spec))
}

// reviewAllowances updates the room of all hosts after a change of the settings, or of the version
// of the rules.
func (s *State) reviewAllowances() {
	for number := range s.pool.members.members.from(0) {
		if h := s.hostAt(number); h.allowance != s.allowanceOf(h) {
			s.withdrawRoom(h)
			s.offerRoom(h)
		}
	}
}

// ClosedSlots returns how many slots of room the ranks of the world may not use. Only a host with
// an allowance closes slots. It keeps the allowance for ranks that use no GPU, and one slot for
// each free GPU.
func (d *Demand) ClosedSlots(room Room, allowance int64) int64 {
	switch {
	case allowance == 0:
		return 0
	case d.SlotGPUs || d.Each.GPUs > 0:
		return 0 // the GPUs limit these ranks
	case d.SeesAllGPUs:
		return allowance // these ranks may use GPUs, so the allowance is not for them
	}
	return max(room.GPUs, 0) // each free GPU keeps its slot
}

// ranksIn returns how many ranks fit in some room of h.
func (d *Demand) ranksIn(h *host, room Room) int {
	if d.wholeHosts && room.Slots < h.size.Slots { // each place and each survivor has a slot
		return 0
	}
	room.Slots -= d.ClosedSlots(room, h.allowance)
	return room.Fit(d.EachOn(h.rec.Spec))
}

// slotsOf returns how many slots h has for the ranks when it is idle. Ranks that use no GPU get its
// allowance, if it has one.
func (d *Demand) slotsOf(h *host) int64 {
	if h.allowance > 0 && d.EachOn(h.rec.Spec).GPUs == 0 && !d.SeesAllGPUs {
		return h.allowance
	}
	return int64(h.rec.Spec.GetSlots())
}

// Withheld room.
//
// A place keeps a device that its host has ceased to offer. The end of the place does not free
// that device.

// roomFreedBy returns the room that the host of a place gets back when the place ends. The state
// and the scheduler both use it, so they agree on what a preemption gains.
func (s *State) roomFreedBy(w *world, p *musterv1.PlaceRecord) Room {
	h := s.hostAt(p.Host)
	if h.isWhole {
		return h.roomWithoutPlaces()
	}
	return roomOfPlace(w.rec, p).Minus(h.withheld(p.Devices))
}

// withheld counts those of the devices that h does not offer, as room.
func (h *host) withheld(devices []string) (room Room) {
	for _, device := range devices {
		if !h.offersDevice(device) {
			room.GPUs++
		}
	}
	return room
}

// withholds reports whether one of the places of h has a device that h does not offer.
func (h *host) withholds(p *musterv1.PlaceRecord) bool {
	return slices.ContainsFunc(p.Devices, func(device string) bool { return !h.offersDevice(device) })
}

// offersDevice reports whether the agent lists a device, no survivor has it, and it is not out.
func (h *host) offersDevice(device string) bool {
	return slices.Contains(h.rec.Spec.GetDevices(), device) && !h.survivorHas(device) && !h.isDeviceOut(device)
}

// survivorHas reports whether a survivor on h has a device.
func (h *host) survivorHas(device string) bool {
	return slices.ContainsFunc(h.rec.Survivors, func(survivor *musterv1.Survivor) bool {
		return slices.Contains(survivor.GetDevices(), device)
	})
}

// survivorRoom returns the slots of the survivors on h. While a survivor's world still has its
// place there, the slot counts twice: here and in that place.
func (h *host) survivorRoom() Room { return Room{Slots: int64(len(h.rec.Survivors))} }
