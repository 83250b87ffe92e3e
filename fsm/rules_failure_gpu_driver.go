package fsm

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file has the verdicts of a driver that keep new ranks off a GPU, and let its present ranks
// go on. They are no incidents, and do not apply to reserved hosts. But the GPU that has left the
// bus, or has caused the request for a reboot, has a fatal fault itself
// (rules_failure_gpu_faults.go).
//
//	verdict                            keeps new ranks off   until
//	advice to reset                    that GPU              a reset, a reboot or an operator
//	"Drain P2P"                        that GPU              the driver withdraws it
//	a GPU has left the bus             all GPUs of the host  that fault ends, or a reboot
//	the request for a reboot           all GPUs of the host  the same
//	a missing or mismatched driver     all GPUs of the host  an inventory lacks GPU.driver
//	a late fabric, or missing nodes    all GPUs of the host  the same
//
// In the last four rows the host is closed: its driver serves no new process, and NCCL does not
// start while any GPU of the machine is lost. Ranks without GPUs still start there. A world that
// may have started there after the fault, but before the cluster learned of it, is excused if it
// fails. An older world is excused only if the driver requests a reboot for its GPU, too.
//
// For example, a poll finds at 60 s that GPU 3 has vanished within the last 30 s. Two worlds on
// other GPUs go on, and then crash. One that has started at 50 s is excused, but not one from 10 s.
//
// The stories in rules_failure_gpus_test.go show these rules.

// isAdvice reports whether a fault lets the programs on its GPU go on. f may be nil.
func isAdvice(f *musterv1.GPUFault) bool {
	return f.GetKind() == musterv1.GPUNews_KIND_ADVISES_RESET || f.GetKind() == musterv1.GPUNews_KIND_DRAINS_P2P
}

// applyGPUAdvice takes a GPU out without disturbing its ranks, unless a graver verdict stands.
func (s *State) applyGPUAdvice(h *host, f *musterv1.GPUFault, boot string) {
	present := h.gpu(f.Device).GetOut()
	isGraver := present.GetKind() == musterv1.GPUNews_KIND_DRAINS_P2P && f.Kind != present.Kind
	if !h.isReserved() && (present == nil || isGraver) {
		s.takeGPUOut(h, f, boot)
	}
}

// Closed hosts.

// closesHost reports whether a fault that takes its GPU out also closes the host.
func (s *State) closesHost(f *musterv1.GPUFault) bool {
	return s.follows(driversCloseHosts) && (isOffTheBus(f) || f.Kind == musterv1.GPUNews_KIND_NEEDS_REBOOT)
}

// isOffTheBus reports whether a fault shows that its GPU has left the bus.
func isOffTheBus(f *musterv1.GPUFault) bool {
	const xidOffTheBus = 79
	return f.Kind == musterv1.GPUNews_KIND_LOST || (f.Kind == musterv1.GPUNews_KIND_XID && f.Xid == xidOffTheBus)
}

// closingGPU returns the first GPU whose fault closes its host; nil if the host is open.
func closingGPU(gpus []*musterv1.GPUState) *musterv1.GPUState {
	i := slices.IndexFunc(gpus, (*musterv1.GPUState).GetClosesHost)
	if i < 0 {
		return nil
	}
	return gpus[i]
}

// whyHostIsClosed returns the reason and the remedy for the GPUs beside the one that closes a host.
func whyHostIsClosed(closing *musterv1.GPUState) string {
	return "the driver serves no new process after the fault of GPU " + closing.Gpu.Device + "; reboot the machine"
}

// hasNoDriver reports whether the agent has found that the driver of a GPU does not work.
func hasNoDriver(g *musterv1.GPU) bool { return g.GetDriver() != musterv1.GPU_DRIVER_UNSPECIFIED }

// whyDriverFails returns the reason and the remedy for a GPU whose driver does not work.
func (s *State) whyDriverFails(driver musterv1.GPU_Driver) string {
	switch {
	case driver == musterv1.GPU_DRIVER_FABRIC_NOT_READY && s.follows(latePartsCloseHosts):
		return "the NVSwitch fabric is not ready, so CUDA cannot start; start nvidia-fabricmanager, or read its log"
	case driver == musterv1.GPU_DRIVER_NODES_MISSING && s.follows(latePartsCloseHosts):
		return "nodes of the driver are missing in /dev, so CUDA cannot start; run nvidia-smi and 'nvidia-modprobe -u -c 0' as root"
	case driver == musterv1.GPU_DRIVER_MISSING:
		return "nvidia-smi finds no driver; install or load the driver"
	case driver == musterv1.GPU_DRIVER_MISMATCHED:
		return "nvidia-smi reports a version mismatch of driver and library; reload the driver, or reboot the machine"
	default:
		return "the driver serves no new process after the fault of a GPU of this machine; reboot the machine"
	}
}

// openAfterReboot opens a host that a fault of an earlier boot has closed, now that its driver
// lists a sound GPU. The GPU with that fault may still be missing, and then stays out.
func (s *State) openAfterReboot(h *host, boot string) {
	for _, g := range h.rec.Gpus {
		if g.ClosesHost && g.Boot != boot {
			s.updateGPU(h, g.Gpu.Device, func(g *musterv1.GPUState) { g.ClosesHost = false })
		}
	}
}

// sourceOfSharedReboot returns the GPU whose fault explains why the driver requests a reboot for
// another one, which has no fault itself. Newer drivers mark all GPUs of the machine in that way.
// It returns nil for any other fault.
func (s *State) sourceOfSharedReboot(h *host, f *musterv1.GPUFault, boot string) *musterv1.GPUState {
	asksForReboot := f.Kind == musterv1.GPUNews_KIND_NEEDS_REBOOT
	if !s.follows(driversCloseHosts) || !asksForReboot || hasFailed(h.gpu(f.Device)) {
		return nil
	}
	for _, g := range h.rec.Gpus {
		if !hasFailed(g) || g.Boot != boot {
			continue
		}
		if g.ClosesHost || f.AtNs-g.Out.AtNs <= aftermathNs {
			return g
		}
	}
	return nil
}

// applySharedReboot charges the request for a reboot to the GPU that has caused it. The GPU that
// the driver has named is sound, so its ranks go on. If they fail, the host is at fault.
func (s *State) applySharedReboot(observed observedGPUFault, boot string) {
	h := observed.host
	ofSource := proto.CloneOf(observed.fault)
	ofSource.Device = s.sourceOfSharedReboot(h, observed.fault, boot).Gpu.Device
	s.keepGravestVerdict(h, ofSource, needsReboot)
	s.excuseUsersOfGPU(observed, observed.fault.Device, math.MinInt64)
}

// excuseStartsOnOtherGPUs excuses the worlds that may have started on a host after the fault that
// has closed it. A poll finds a fault some time after it has happened.
func (s *State) excuseStartsOnOtherGPUs(observed observedGPUFault) {
	for _, g := range observed.host.rec.Gpus {
		if !hasFailed(g) {
			s.excuseUsersOfGPU(observed, g.Gpu.Device, observed.earliestNs())
		}
	}
}

// excuseUsersOfGPU makes a fault the cause of the recent and the next failures on a device, for the
// worlds whose attempt has started after startedAfterNs. It stops no world.
func (s *State) excuseUsersOfGPU(observed observedGPUFault, device string, startedAfterNs int64) {
	h := observed.host
	cause := s.gpuCause(h, observed.fault)
	isConcerned := func(w *musterv1.WorldRecord) bool {
		startedNs := max(w.AttemptSinceNs, w.PlacedNs)
		if s.follows(waitingRanksMove) {
			startedNs = afterImageWait(w, startedNs)
		}
		return startedNs > startedAfterNs
	}
	for _, generation := range s.usersOfGPU(observed, device) {
		if rec := s.worldRecord(generation); rec != nil && isConcerned(rec) {
			s.blameLateGPUFault(generation, cause, observed.sinceNs)
		}
	}
	for _, p := range s.placesOnGPU(h, device) {
		if w := s.worlds[p.World]; isConcerned(w.rec) {
			s.expectFailureOfPlace(w, p, cause)
		}
	}
}

// expectFailureOfPlace stores a fault as the cause of the next failure of w, if its place may run.
func (s *State) expectFailureOfPlace(w *world, p *musterv1.PlaceRecord, cause *musterv1.Cause) {
	if s.mayRunPlace(w, p) {
		ownCause := proto.CloneOf(cause)
		ownCause.Rank, _ = RanksOf(w.rec, p.Place)
		s.expectGPUFailure(w, ownCause, false)
	}
}
