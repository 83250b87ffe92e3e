package fsm

import (
	"slices"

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
