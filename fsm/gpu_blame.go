package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A world keeps the fault of one of its GPUs as the cause of the failure that will follow. With a
// restart policy it does not wait for that failure. A reserved host has no spare GPUs, so there
// none goes out, and restarts count.

// gpuTrouble is a new fault of a GPU.
type gpuTrouble struct {
	host    *host
	fault   *musterv1.GPUFault
	seenNs  int64 // when the agent saw it
	sinceNs int64 // failures from then on are its results
}

// gpuFailed applies a fault of a GPU that had none.
func (s *State) gpuFailed(t gpuTrouble, boot string) {
	h, f := t.host, t.fault
	places, isFatal, provoked := s.placesOnGPU(h, f.Device), s.classOf(f) >= needsReset, false
	var users []uint64 // by generation
	for _, p := range places {
		users = append(users, s.worlds[p.World].rec.Generation)
	}
	if g := h.gpu(f.Device); g.GetLeftBy() != 0 && g.LeftNs >= t.sinceNs && s.recordOfGeneration(g.LeftBy) != nil {
		users = slices.Compact(append(users, g.LeftBy))
	}
	var culprits []uint64
	for _, generation := range users {
		if isFatal && !h.isReserved() && s.strike(s.recordOfGeneration(generation), t) {
			culprits, provoked = append(culprits, generation), true
		}
	}
	cause := s.gpuCause(h, f)
	if !isFatal || provoked {
		cause.Fault = musterv1.Cause_FAULT_UNSPECIFIED
	}
	for _, generation := range users {
		s.blameGPULate(generation, cause, t.sinceNs)
	}
	goesOut := isFatal && !h.isReserved() && (!provoked || isVerdict(f))
	for _, p := range places {
		if w := s.worlds[p.World]; s.mayRunPlace(w, p) && (goesOut || t.seenNs >= w.rec.AttemptSinceNs) {
			own := proto.CloneOf(cause)
			own.Rank, _ = RanksOf(w.rec, p.Place)
			s.expectFailure(w, own, slices.Contains(culprits, w.rec.Generation))
		}
	}
	if goesOut {
		s.takeOut(h, f, boot)
		for _, generation := range culprits {
			if rec := s.recordOfGeneration(generation); rec != nil {
				s.endCulprit(rec, cause)
			}
		}
	}
}

func (s *State) gpuCause(h *host, f *musterv1.GPUFault) *musterv1.Cause {
	cause := s.newCause(musterv1.Cause_FAULT_HOST, DescribeGPUFault(h.name, f))
	cause.Machine, cause.Gpu = h.name, &musterv1.GPUFault{Device: f.Device, Kind: f.Kind, Xid: f.Xid}
	return cause
}

// expectFailure stores the fault of a GPU on which w runs. If w has provoked it, it pays for the
// restart.
func (s *State) expectFailure(w *world, cause *musterv1.Cause, provoked bool) {
	known := s.expectedCause(w.rec)
	if provoked {
		cause.Text += "; this job has had that on several GPUs, so it counts as its own fault"
	}
	if known == nil || known.Fault != cause.Fault && (provoked || isOfGPU(cause)) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = cause })
		s.emitWorld(w, musterv1.Event_KIND_GPU, cause.Text)
	}
	// A verdict may be old, and about a GPU that a world without a number of them never uses.
	mayHang := s.isOfKeptGPU(cause) && (namesGPUs(w.rec.Spec) || !isVerdict(cause.Gpu))
	switch s.touch(w); {
	case provoked && isOfGPU(w.rec.FirstCause):
		s.correctCause(w, nil, proto.CloneOf(cause))
	case (provoked || mayHang) && w.rec.Stop == 0 && s.isRestarted(w.rec):
		s.blame(w, s.chargeable(w, cause))
		s.beginEpisode(w, false)
	}
}

// isOfGPU reports whether a GPU is at fault, and not the program. c may be nil.
func isOfGPU(c *musterv1.Cause) bool {
	return c.GetGpu() != nil && c.Fault == musterv1.Cause_FAULT_HOST
}

// isOfKeptGPU reports whether a GPU is at fault that the next attempt would get again.
func (s *State) isOfKeptGPU(c *musterv1.Cause) bool {
	return isOfGPU(c) && s.pool.byName[c.Machine] != nil && s.pool.byName[c.Machine].isReserved()
}

// expectedCause returns the fault of a GPU that would explain a failure of a world now, or nil.
func (s *State) expectedCause(w *musterv1.WorldRecord) *musterv1.Cause {
	c := w.GpuCause
	if c.GetNumber() > w.AttemptNumber && (isOfGPU(c) || s.core.ClockNs-c.AtNs <= aftermathNs) ||
		s.isOfKeptGPU(c) && w.Step <= w.EarlierStep {
		return c
	}
	return nil
}

// explainedBy returns a cause as the result of the fault of a GPU. It returns c itself if that
// changes nothing. Both may be nil.
func explainedBy(c, gpu *musterv1.Cause) *musterv1.Cause {
	if gpu == nil || !mayFollowPeer(c, nil) || c.Gpu != nil && !isOfGPU(gpu) {
		return c
	}
	c = proto.CloneOf(c)
	if c.Gpu = gpu.Gpu; !isOfGPU(gpu) {
		c.Text = clip(clipTo(c.Text, maxText/2) + GPUCauseSeparator + gpu.Text)
		return c
	}
	if c.Fault, c.Text = gpu.Fault, gpu.Text; c.Machine != gpu.Machine {
		c.Machine, c.Rank, c.Exit = gpu.Machine, gpu.Rank, nil
	}
	return c
}

// GPUCauseSeparator precedes the fault of a GPU in the text of a program's own failure.
const GPUCauseSeparator = ", and "

// chargeable returns the fault of a GPU as it counts for w: one that is kept spares no restart.
func (s *State) chargeable(w *world, gpu *musterv1.Cause) *musterv1.Cause {
	policy := w.rec.Spec.GetRestart()
	if s.isOfKeptGPU(gpu) && s.isRestarted(w.rec) && (policy == nil || s.restartsUsed(w) < policy.MaxRestarts) {
		gpu = proto.CloneOf(gpu)
		gpu.Fault = musterv1.Cause_FAULT_UNSPECIFIED
	}
	return gpu
}

// blameGPU corrects the first cause of w, which is new, if the fault of a GPU has preceded it.
func (s *State) blameGPU(w *world) {
	c := w.rec.FirstCause
	if now := explainedBy(c, s.chargeable(w, s.expectedCause(w.rec))); now != c {
		if s.blame(w, now); isOfGPU(now) {
			s.clearHost(w.rec, c)
		}
	}
}

// failedGPU returns the fault of a GPU of a place; nil if it has none.
func (s *State) failedGPU(p *musterv1.PlaceRecord) *musterv1.GPUFault {
	for _, g := range s.hostAt(p.Host).rec.Gpus {
		if g.Out != nil && slices.Contains(p.Devices, g.Gpu.Device) {
			return g.Out
		}
	}
	return nil
}

// leaveFailedGPU begins an episode if ranks of w run on a failed GPU, and can start again.
func (s *State) leaveFailedGPU(w *world) {
	if w.rec.GpuCause == nil || w.rec.Stop != 0 || !s.isRestarted(w.rec) {
		return
	}
	for _, p := range w.places.Values() {
		if f := s.failedGPU(p); f != nil && s.mayRunPlace(w, p) {
			if !isOfGPU(w.rec.FirstCause) {
				cause := s.gpuCause(s.hostAt(p.Host), f)
				cause.Rank, _ = RanksOf(w.rec, p.Place)
				s.blame(w, cause)
			}
			s.beginEpisode(w, false)
			return
		}
	}
	if s.expectedCause(w.rec) == nil { // so that later commands do not visit its places
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = nil })
	}
}

// FledGPU reports whether the last attempt of a world has ended with the fault of a GPU.
func FledGPU(w *musterv1.WorldRecord) bool {
	return len(w.EarlierCauses) > 0 && w.EarlierCauses[len(w.EarlierCauses)-1].Gpu != nil
}

// HasSurvivorOf reports whether ranks of a world would wait for their predecessors on a host.
func HasSurvivorOf(host *musterv1.HostRecord, world string) bool {
	return slices.ContainsFunc(host.Survivors, func(one *musterv1.Survivor) bool { return one.GetWorld() == world })
}
