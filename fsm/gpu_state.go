package fsm

import (
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A GPU is out after a fault, while an operator has cordoned it, or while its agent avoids it. The
// host keeps offering it, but no new place gets it. Only a fault disturbs the ranks that have it.

// relapseNs is the time after a fault in which a second one keeps a GPU out.
const relapseNs = 7 * day

func isOut(g *musterv1.GPUState) bool { return isBarred(g) || g.GetGpu().GetAvoided() }

// isBarred reports whether a GPU is out for a reason that outlasts its agent.
func isBarred(g *musterv1.GPUState) bool { return g.GetOut() != nil || g.GetCordon() != nil }

// gpuIn returns the state of a device; nil if it has none.
func gpuIn(gpus []*musterv1.GPUState, device string) *musterv1.GPUState {
	if i := slices.IndexFunc(gpus, func(g *musterv1.GPUState) bool { return g.Gpu.Device == device }); i >= 0 {
		return gpus[i]
	}
	return nil
}

func (h *host) gpu(device string) *musterv1.GPUState { return gpuIn(h.rec.Gpus, device) }

// RoomOut returns those of some devices of a host that are out.
func RoomOut(host *musterv1.HostRecord, devices []string) (room Room) {
	for _, g := range host.Gpus {
		if isOut(g) && slices.Contains(devices, g.Gpu.GetDevice()) {
			room.GPUs++
		}
	}
	return room
}

func (h *host) roomOut() Room { return RoomOut(h.rec, h.rec.Spec.GetDevices()) }

// tracksGPU reports whether a host offers a device, and its record has room for its state.
func (h *host) tracksGPU(device string) bool {
	hasRoom := h.gpu(device) != nil || len(h.rec.Gpus) < maxGPUs
	return hasRoom && len(device) <= maxGPUText && slices.Contains(h.rec.Spec.GetDevices(), device)
}

// hasGPUTrouble reports whether a host must stay known while its agent is gone, as in a reboot.
func (s *State) hasGPUTrouble(h *host) bool {
	return slices.ContainsFunc(h.rec.Gpus, func(g *musterv1.GPUState) bool { return isBarred(g) || s.mayRelapse(g) })
}

func (s *State) mayRelapse(g *musterv1.GPUState) bool {
	return g.FailedNs != 0 && s.core.ClockNs-g.FailedNs < relapseNs
}

// updateGPU changes the state of a GPU that the host tracks.
func (s *State) updateGPU(h *host, device string, change func(g *musterv1.GPUState)) {
	s.updateGPUs(h, func(rec *musterv1.HostRecord) {
		if gpuIn(rec.Gpus, device) == nil {
			rec.Gpus = append(rec.Gpus, &musterv1.GPUState{Gpu: &musterv1.GPU{Device: device}})
		}
		change(gpuIn(rec.Gpus, device))
	})
}

// updateGPUs is updateHost for a change that may take GPUs out or return them.
func (s *State) updateGPUs(h *host, change func(rec *musterv1.HostRecord)) {
	before := h.rec.Gpus
	s.withdraw(h)
	s.updateHost(h, change)
	s.offer(h)
	s.forgetLater(h)
	for _, g := range h.rec.Gpus {
		switch why := s.whyOut(g); why {
		case s.whyOut(gpuIn(before, g.Gpu.Device)):
		case "":
			s.emitHost(h, musterv1.Event_KIND_GPU, "has GPU "+g.Gpu.Device+" in service again")
		default:
			s.emitHost(h, musterv1.Event_KIND_GPU, "has GPU "+g.Gpu.Device+" out: "+why)
		}
	}
	for _, p := range h.places {
		w := s.worlds[p.World]
		s.worldChanged(w) // its end frees other room
		if RoomOut(h.rec, p.Devices).GPUs > 0 && w.rec.Stop == 0 && !s.mayRunPlace(w, p) && s.wantsHost(w, p.Place) {
			s.vacate(w, p)
			s.wait(w)
		}
	}
}

func (s *State) mayRunPlace(w *world, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w.rec, p.Place)
	return s.mayRunAny(w, from, to)
}

// endFault ends the fault of a GPU, if it has one, and keeps its time.
func endFault(g *musterv1.GPUState) {
	if g.Out != nil {
		g.FailedNs = nonZero(g.Out.AtNs)
	}
	g.Out, g.Boot, g.NeedsOperator = nil, "", false
}

// scheduleGPUs cordons single GPUs of a host, or returns them whatever keeps them out.
func (s *State) scheduleGPUs(h *host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	opens := q.State == musterv1.Scheduling_STATE_UNSPECIFIED
	if !opens && q.State != musterv1.Scheduling_STATE_CORDONED {
		return refuseField(musterv1.Reason_REASON_INVALID, "gpus", "a single GPU cannot be drained: cordon it, or drain its host")
	}
	devices, tracked := slices.Compact(slices.Sorted(slices.Values(q.Gpus))), len(h.rec.Gpus)
	for _, device := range devices {
		if h.gpu(device) != nil {
			continue
		}
		if all := h.rec.Spec.GetDevices(); !slices.Contains(all, device) {
			return refuseField(musterv1.Reason_REASON_NOT_FOUND, "gpus", "host %s has no GPU %+.80q: its GPUs are [%.400s]",
				h.name, device, strings.Join(all, ","))
		}
		if tracked++; tracked > maxGPUs || !h.tracksGPU(device) {
			return refuseField(musterv1.Reason_REASON_INVALID, "gpus",
				"only %d GPUs of a host, with names of up to %d bytes, can be out: cordon the host", maxGPUs, maxGPUText)
		}
	}
	now := &musterv1.Scheduling{
		State: q.State, Reason: clipTo(q.Reason, maxGPUReason),
		SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Caller: s.entry.caller,
	}
	for _, device := range devices {
		s.updateGPU(h, device, func(g *musterv1.GPUState) {
			if g.Cordon = now; opens {
				if g.Out != nil {
					g.ReturnedNs = s.core.ClockNs
				}
				g.Cordon, g.Gpu.Avoided = nil, false
				endFault(g)
			}
		})
	}
	s.settle()
	answer := &musterv1.ScheduleHostResponse{Scheduling: h.rec.Scheduling, Number: s.core.Number}
	return &musterv1.Outcome{Body: &musterv1.Outcome_ScheduleHost{ScheduleHost: answer}}
}
