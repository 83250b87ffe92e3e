package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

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

// usedAllowance returns the number of ranks in the allowance of a host.
func (s *State) usedAllowance(h *host) (ranks int64) {
	for _, p := range h.places {
		if h.allowance == 0 || len(p.Devices) > 0 {
			continue
		}
		if w := s.worlds[p.World].rec; namesGPUs(w.Spec) {
			ranks += roomOfPlace(w, p).Slots
		}
	}
	return min(ranks, h.allowance)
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
