package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A process can hang in the kernel, so that SIGKILL does not end it. Its world goes on without it.
// Its host names it in each hello, and offers neither its slot nor its devices until it has ended.

// maxSurvivorBytes bounds the survivors of a host. Further ones are ignored.
const maxSurvivorBytes = 16 << 10

// fittingSurvivors returns the first survivors that fit the record of a host.
func fittingSurvivors(all []*musterv1.Survivor) []*musterv1.Survivor {
	const framing = 8
	size := 0
	for i, one := range all {
		if size += framing + proto.Size(one); size > maxSurvivorBytes {
			return all[:i:i]
		}
	}
	return all
}

// noteSurvivors stores the survivors of a hello.
func (s *State) noteSurvivors(hm *musterv1.HelloMember) {
	h, now := s.hostAt(hm.Proc.GetRank()), fittingSurvivors(hm.Survivors)
	isSame := func(a, b *musterv1.Survivor) bool { return proto.Equal(a, b) }
	if !s.follows(BoundsHolding) || h == nil || slices.EqualFunc(h.rec.Survivors, now, isSame) {
		return
	}
	s.withdraw(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Survivors = now })
	s.offer(h)
	s.offeredDevicesChanged(h)
}

// offeredDevicesChanged notes for the scheduler that the worlds of a host may free other room now.
func (s *State) offeredDevicesChanged(h *host) {
	for _, p := range h.places {
		s.worldChanged(s.worlds[p.World])
	}
}

// roomFreedBy returns the room that the host of a place gets back when the place ends. The state
// and the scheduler both count with it, so they agree on what a preemption gains.
func (s *State) roomFreedBy(w *world, p *musterv1.PlaceRecord) Room {
	return roomOfPlace(w.rec, p).Minus(s.hostAt(p.Host).withheld(p.Devices))
}

// withheld returns those of some devices that the end of their place does not free.
func (h *host) withheld(devices []string) (room Room) {
	for _, device := range devices {
		if !h.offersDevice(device) {
			room.GPUs++
		}
	}
	return room
}

// offersDevice reports whether the agent offers a device that is not out, and no survivor has it.
func (h *host) offersDevice(device string) bool {
	return slices.Contains(h.rec.Spec.GetDevices(), device) && !h.survivorHas(device) && !isOut(h.gpu(device))
}

func (h *host) survivorHas(device string) bool {
	return slices.ContainsFunc(h.rec.Survivors, func(one *musterv1.Survivor) bool { return slices.Contains(one.GetDevices(), device) })
}

// survivorRoom returns the slots of the survivors. One whose world has yet to leave counts twice.
func (h *host) survivorRoom() Room { return Room{Slots: int64(len(h.rec.Survivors))} }

// viewSurvivors adds the survivors of a host to its view.
func viewSurvivors(r Rights, h *host, v *musterv1.HostView) {
	for _, one := range h.rec.Survivors {
		if !r.covers(h.rec.Team) {
			one = &musterv1.Survivor{Devices: one.GetDevices(), Pids: one.GetPids()}
		}
		if v.Survivors = append(v.Survivors, one); v.UsedSlots < h.rec.Spec.GetSlots() {
			v.UsedSlots++
		}
	}
	for _, device := range h.rec.Spec.GetDevices() {
		if h.survivorHas(device) && !slices.Contains(v.UsedDevices, device) {
			v.UsedDevices = append(v.UsedDevices, device)
		}
	}
}
