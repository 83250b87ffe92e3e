package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// lateGPUNs is how long after a crash a fault of a GPU still explains it.
	lateGPUNs = 10 * second
	// A GPU has events for that many unknown Xids in that time.
	maxNotedXids, notedNs = 4, 600 * second
)

// reportGPUs applies what a host has observed of its GPUs, each piece of news once.
func (s *State) reportGPUs(r *musterv1.GPUReport) {
	rec := s.joinedAs(r.GetHost())
	if !s.follows(gpusFail) || rec == nil || rec.role() != musterv1.Role_ROLE_HOST || ValidateGPUReport(r) != nil {
		return
	}
	h, seq := s.hostAt(rec.rank), uint64(0)
	if len(r.Gpus) > 0 {
		s.updateGPUs(h, func(rec *musterv1.HostRecord) { rec.Gpus = withInventory(rec.Gpus, r.Gpus) })
	}
	if h.rec.GpuStream == r.Stream {
		seq = h.rec.GpuSeq
	}
	for _, n := range r.News {
		if n.GetSeq() <= seq {
			continue
		}
		seq = n.Seq
		for _, device := range h.rec.Spec.GetDevices() {
			if (device == n.Device || n.Kind == musterv1.GPUNews_KIND_SWITCH) && h.tracksGPU(device) {
				s.applyGPUNews(h, device, n, r.Boot)
			}
		}
	}
	if len(r.News) > 0 {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.GpuStream, rec.GpuSeq = r.Stream, seq })
	}
}

// withInventory returns the states of the GPUs that an agent describes, and of others that are out.
// A state follows its UUID, since numbers shift when a machine boots without one of its GPUs.
func withInventory(before []*musterv1.GPUState, inventory []*musterv1.GPU) (now []*musterv1.GPUState) {
	isSame := func(a, b *musterv1.GPU) bool { return a.GetUuid() != "" && a.GetUuid() == b.GetUuid() }
	unlisted := slices.DeleteFunc(slices.Clone(before), func(g *musterv1.GPUState) bool {
		return slices.ContainsFunc(inventory, func(gpu *musterv1.GPU) bool { return isSame(gpu, g.Gpu) })
	})
	for _, gpu := range inventory {
		g := &musterv1.GPUState{}
		if old := gpuIn(before, gpu.GetDevice()); old != nil && isSame(gpu, old.Gpu) {
			g = proto.CloneOf(old)
		} else if i := slices.IndexFunc(before, func(g *musterv1.GPUState) bool { return isSame(gpu, g.Gpu) }); i >= 0 {
			g = proto.CloneOf(before[i])
		} else if slices.Contains(unlisted, old) {
			g = proto.CloneOf(old)
		}
		if g.Gpu = gpu; gpu.GetDevice() != "" && gpuIn(now, gpu.Device) == nil {
			if now = append(now, g); g.Out != nil {
				g.Out.Device = gpu.Device
			}
		}
	}
	for _, g := range unlisted {
		if isBarred(g) && gpuIn(now, g.Gpu.Device) == nil && len(now) < maxGPUs {
			now = append(now, g)
		}
	}
	return now
}

func (s *State) applyGPUNews(h *host, device string, n *musterv1.GPUNews, boot string) {
	g, now := h.gpu(device), s.core.ClockNs
	f := &musterv1.GPUFault{Device: device, Kind: n.Kind, Xid: n.Xid, AtNs: now, AtUnixMs: s.entry.wallMs}
	seenNs := now - min(max(n.AgeNs, 0), aftermathNs)
	_, isOtherFault := otherSymptoms[n.Kind]
	switch class := s.classOf(f); {
	case n.Kind == musterv1.GPUNews_KIND_WAS_RESET || n.Kind == musterv1.GPUNews_KIND_PRESENT && boot != g.GetBoot():
		if g.GetOut() != nil && !g.NeedsOperator && (g.Out.Kind != musterv1.GPUNews_KIND_SWITCH || boot != g.Boot) {
			s.updateGPU(h, device, endFault)
		}
	case n.Kind != musterv1.GPUNews_KIND_XID && !isOtherFault, class == harmlessXid:
	case g.GetReturnedNs() != 0 && seenNs < g.ReturnedNs && n.AgeNs < lateGPUNs: // a repetition that the agent had held back
	case class == unknownXid:
		s.noteUnknownXid(h, f)
	case g.GetOut() == nil:
		s.gpuFailed(gpuTrouble{h, f, seenNs, seenNs - min(max(n.WithinNs, 0), aftermathNs) - lateGPUNs}, boot)
	case class >= needsReset && g.Boot != boot:
		s.takeOut(h, f, boot)
	case f.Kind == musterv1.GPUNews_KIND_SWITCH && !g.NeedsOperator: // a reset is no longer enough
		s.updateGPU(h, device, func(g *musterv1.GPUState) { g.Out.Kind, g.Out.Xid = f.Kind, f.Xid })
	case class == needsRepair && !g.NeedsOperator || isVerdict(f) && g.Out.Kind == musterv1.GPUNews_KIND_XID:
		s.updateGPU(h, device, func(g *musterv1.GPUState) { // no program's guilt returns it now
			g.Out.Kind, g.NeedsOperator = f.Kind, g.NeedsOperator || class == needsRepair
		})
	}
}

// isVerdict reports whether the driver says that the GPU is unusable, whatever has caused that.
func isVerdict(f *musterv1.GPUFault) bool {
	return f.Kind != musterv1.GPUNews_KIND_XID && f.Kind != musterv1.GPUNews_KIND_SWITCH
}

func (s *State) takeOut(h *host, f *musterv1.GPUFault, boot string) {
	s.updateGPU(h, f.Device, func(g *musterv1.GPUState) {
		stays := g.NeedsOperator || s.classOf(f) == needsRepair
		endFault(g)
		g.Out, g.Boot, g.NeedsOperator, g.Faults = f, boot, stays || s.mayRelapse(g), g.Faults+1
	})
}

func (s *State) noteUnknownXid(h *host, f *musterv1.GPUFault) {
	noted, sinceNs := h.gpu(f.Device).GetNotedXids(), h.gpu(f.Device).GetNotedNs()
	if len(noted) == 0 || f.AtNs-sinceNs > notedNs {
		noted, sinceNs = nil, f.AtNs
	}
	if len(noted) == maxNotedXids || slices.Contains(noted, f.Xid) {
		return
	}
	s.updateGPU(h, f.Device, func(g *musterv1.GPUState) { g.NotedXids, g.NotedNs = append(slices.Clip(noted), f.Xid), sinceNs })
	s.emitHost(h, musterv1.Event_KIND_GPU, "keeps GPU "+f.Device+" after the unknown "+xidName(f))
	for _, p := range s.placesOnGPU(h, f.Device) {
		s.emitWorld(s.worlds[p.World], musterv1.Event_KIND_GPU, DescribeGPUFault(h.name, f))
	}
}

// placesOnGPU returns the places that use a device. On a reserved host, ranks that ask for no
// number of GPUs use all.
func (s *State) placesOnGPU(h *host, device string) []*musterv1.PlaceRecord {
	return slices.DeleteFunc(slices.Clone(h.places), func(p *musterv1.PlaceRecord) bool {
		return !slices.Contains(p.Devices, device) && (!h.isReserved() || namesGPUs(s.worlds[p.World].rec.Spec))
	})
}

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

const (
	// maxGPUs bounds the GPUs that the record of a host describes, and the news in a report.
	maxGPUs = 128
	// maxGPUText bounds each text of an agent about a GPU, in bytes.
	maxGPUText = 64
	// maxGPUReason bounds the reason for the cordon of a GPU, in bytes.
	maxGPUReason = 128
)

// ValidateGPUReport checks the sizes in a report.
func ValidateGPUReport(r *musterv1.GPUReport) error {
	if max(len(r.GetGpus()), len(r.GetNews())) > maxGPUs || len(r.GetBoot()) > maxGPUText ||
		slices.ContainsFunc(r.GetGpus(), isOversized) ||
		slices.ContainsFunc(r.GetNews(), func(n *musterv1.GPUNews) bool { return len(n.GetDevice()) > maxGPUText }) {
		return fmt.Errorf("too large: at most %d GPUs and news, with texts of %d bytes", maxGPUs, maxGPUText)
	}
	return nil
}

func isOversized(g *musterv1.GPU) bool {
	return max(len(g.GetDevice()), len(g.GetUuid()), len(g.GetPciAddress()), len(g.GetModel()), len(g.GetOutsider())) > maxGPUText ||
		len(g.ProtoReflect().GetUnknown()) > 0
}

// whyOut returns GPUState.why_out. g may be nil.
func (s *State) whyOut(g *musterv1.GPUState) string {
	switch {
	case !isOut(g):
		return ""
	case g.Out == nil && g.Cordon != nil:
		return strings.TrimSuffix("cordoned: "+g.Cordon.Reason, ": ")
	case g.Out == nil:
		return "a process from outside holds its memory"
	}
	remedy := "reset it, or reboot the machine"
	switch class := s.classOf(g.Out); {
	case class == needsRepair || g.Cordon != nil:
		remedy = "repair it, then uncordon it with --gpu"
	case g.NeedsOperator:
		remedy = "it has failed twice in a week, so repair it, then uncordon it with --gpu"
	case class == needsReboot:
		remedy = "reboot the machine"
	}
	return cmp.Or(xidName(g.Out), "it "+builtInSymptom(g.Out).text) + "; " + remedy
}
