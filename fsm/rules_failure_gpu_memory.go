package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file keeps the verdict on a GPU when the cluster's state goes back in time. A restore
// repairs no hardware, and breaks none. There are two sources of a later verdict:
//
//	the state before a restore   keepGPUVerdicts, at once, so that no rank starts meanwhile
//	the disk of the host         adoptGPUMemories, with each inventory
//
// The second one serves a cluster that has lost its state, or has forgotten the host. No rank
// starts on its GPUs until then (rules_failure_gpu_inventory.go).
//
// GPUState.faults orders two verdicts on a GPU. The one that counts more faults is later. With the
// same count, the one without a fault is later, since that fault has been cleared. So an outdated
// memory neither returns a broken GPU nor takes a cleared one out again.
//
// For example, a record has 1 fault, which was cleared. A host's memory of that fault changes
// nothing, but one that counts 2 takes the GPU out, unless the host is reserved. The state before a
// restore needs no higher count: a GPU that is out in it stays out.
//
// The stories in rules_failure_gpus_test.go show these rules.

// keepGPUVerdicts applies what the cluster knew of the GPUs before a restore to the restored hosts.
// before has the hosts of that time, by name.
func (s *State) keepGPUVerdicts(before map[string]*host) {
	if !s.follows(gravestVerdictStands) {
		return
	}
	for _, h := range sorted(s.pool.hosts) {
		s.awaitGPUsAfterRestore(h, before[h.name])
		if former := before[h.name]; former != nil && len(former.rec.Gpus) > 0 {
			s.keepGPUVerdictsOfHost(h, former.rec)
		}
	}
	s.settle()
}

func (s *State) keepGPUVerdictsOfHost(h *host, former *musterv1.HostRecord) {
	var inventory []*musterv1.GPU
	for _, g := range former.Gpus {
		inventory = append(inventory, g.Gpu)
	}
	inventory = h.storedInventory(inventory)
	s.updateGPUs(h, func(rec *musterv1.HostRecord) {
		rec.Gpus = mergeGPUInventory(rec.Gpus, inventory)
		// The agent repeats its news after a restore, and the verdicts include them already.
		rec.GpuStream, rec.GpuSeq = former.GpuStream, former.GpuSeq
	})
	for _, known := range former.Gpus {
		device := known.Gpu.Device
		restored := h.gpu(device)
		if restored == nil || known.Faults == 0 {
			continue
		}
		if known.Out == nil && known.Faults < restored.Faults {
			continue // The file is from another cluster, which has seen more of this GPU.
		}
		s.putGPUVerdict(h, device, func(g *musterv1.GPUState) {
			g.Out = proto.CloneOf(known.Out)
			g.Boot, g.NeedsOperator, g.ClosesHost = known.Boot, known.NeedsOperator, known.ClosesHost
			g.Faults = max(g.Faults, known.Faults)
			g.FailedNs, g.ReturnedNs = known.FailedNs, known.ReturnedNs
		})
	}
}

// adoptGPUMemories adopts those verdicts in the inventory of a host that are later than its record.
func (s *State) adoptGPUMemories(h *host, inventory []*musterv1.GPU) {
	for _, gpu := range inventory {
		memory, g := gpu.GetMemory(), h.gpu(gpu.GetDevice())
		if memory == nil || g == nil {
			continue
		}
		isCleared := memory.Out == nil
		isSameFault := memory.Faults == g.Faults && g.Out != nil
		if isSameFault && !isCleared && hasFailed(g) && memory.Boot == g.Boot {
			s.adoptGraverVerdict(h, g, memory)
		}
		isLater := memory.Faults > g.Faults || (isSameFault && isCleared)
		if !isLater {
			continue
		}
		s.putGPUVerdict(h, gpu.Device, func(g *musterv1.GPUState) {
			endGPUFault(g)
			g.Faults = memory.Faults
			if !isCleared && !h.isReserved() {
				g.Out = s.rememberedFault(gpu.Device, memory.Out)
				g.Boot, g.NeedsOperator, g.ClosesHost = memory.Boot, memory.NeedsOperator, memory.ClosesHost
			}
		})
	}
}

// adoptGraverVerdict applies a host's memory of the fault for which g is out. Further news may have
// made that verdict graver, without counting as a fault.
func (s *State) adoptGraverVerdict(h *host, g *musterv1.GPUState, memory *musterv1.GPUMemory) {
	device := g.Gpu.Device
	s.keepGravestVerdict(h, s.rememberedFault(device, memory.Out), s.classOfGPUFault(memory.Out))
	// The host may have been opened while the GPU awaits an operator.
	closesHost := g.ClosesHost || (memory.ClosesHost && !g.NeedsOperator)
	if h.gpu(device).ClosesHost != closesHost {
		s.updateGPU(h, device, func(stored *musterv1.GPUState) { stored.ClosesHost = closesHost })
	}
}

// rememberedFault returns a fault from the memory of a host as the state stores it. Its time on the
// cluster clock is the present, since the memory may come from another cluster.
func (s *State) rememberedFault(device string, f *musterv1.GPUFault) *musterv1.GPUFault {
	// Omits Host.
	return &musterv1.GPUFault{Device: device, Kind: f.Kind, Xid: f.Xid, AtNs: s.core.ClockNs, AtUnixMs: f.AtUnixMs}
}

// putGPUVerdict changes the verdict on a GPU. If the GPU has failed, its worlds leave it as after a
// new fault. That is no incident, since the fault may be older than those worlds.
func (s *State) putGPUVerdict(h *host, device string, change func(g *musterv1.GPUState)) {
	s.updateGPU(h, device, change)
	g := h.gpu(device)
	if !hasFailed(g) {
		return
	}
	for _, p := range s.placesOnGPU(h, device) {
		s.expectFailureOfPlace(s.worlds[p.World], p, s.gpuCause(h, g.Out))
	}
}
