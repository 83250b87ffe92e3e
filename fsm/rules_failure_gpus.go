package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides which GPUs of a host are in service. An agent reports its inventory of GPUs,
// and news: its observations, such as an Xid, which is an error code in the driver's log. The agent
// classifies nothing. rules_failure_gpu_classes.go does, and rules_failure_gpu_faults.go has the
// effects on worlds.
//
// A GPU is either in service or out. The host keeps offering a GPU that is out, but no new place
// gets it. There are six reasons, and only the first disturbs the ranks that have the GPU already:
//
//	reason                            field of GPUState   the GPU returns
//	a fatal fault                     Out                 after a reset or reboot, or by an operator
//	the driver's advice               Out                 the same, or by itself after "Drain P2P"
//	an operator has cordoned it       Cordon              by an operator
//	an outside process holds memory   Gpu.Avoided         with an inventory that lacks the mark
//	the driver does not work          Gpu.Driver          with an inventory that lacks the mark
//	another GPU has closed the host   its ClosesHost      when that fault ends, or after a reboot
//
// rules_failure_gpu_driver.go has the advice and the last two reasons. rules_failure_gpu_memory.go
// keeps a fault through a restore. Only an operator ends a fault that needs a repair, or the second
// fault of a GPU within a week. A reset does not end the failure of a switch. No fault, advice or
// driver takes out a GPU of a reserved host. For any of the reasons, a place whose ranks still wait
// for their orders, as in a pause, loses its host (vacateIfNotOrdered).
//
// For example, a GPU goes out for Xid 48, and returns with a reset. After another fatal Xid 100 h
// later, not even a reboot returns it. After 200 h a reset would have been enough.
//
// applyGPUNews decides what a piece of news means for a GPU. The first row that applies decides:
//
//	news                                        result
//	a reset, or a sound GPU after a reboot      the fault may end: returnRecoveredGPU
//	the end of "Drain P2P"                      that advice ends
//	a driver that does not work                 recent starts are excused: excuseUsersOfGPU
//	no fault, or a harmless Xid                 none
//	a fault from just before an operator        none
//	  returned the GPU
//	an unknown Xid                              only events: noteUnknownXid
//	advice                                      the GPU gets no new rank: applyGPUAdvice
//	a reboot because of another GPU             the host closes: applySharedReboot
//	a fault of a GPU that has none              the GPU may go out: applyNewGPUFault
//	a fault of a GPU that has one already       the remedy may change: applyFurtherGPUFault
//
// Each piece of news is applied once, however often the agent repeats its report. Every change that
// takes a GPU out or returns it goes through updateGPUs, which keeps the room of the host correct.
//
// The stories in rules_failure_gpus_test.go show these rules. They have no script in testdata.

// applyGPUReport applies what a host has observed of its GPUs: first the inventory, then the news.
func (s *State) applyGPUReport(r *musterv1.GPUReport) {
	member := s.joinedAs(r.GetHost())
	isFromHost := member != nil && member.role() == musterv1.Role_ROLE_HOST
	if !s.follows(gpusFail) || !isFromHost || ValidateGPUReport(r) != nil {
		return
	}
	if !s.follows(driversCloseHosts) && slices.ContainsFunc(r.Gpus, hasDriverFields) {
		return // Older releases reject the unknown fields, and all nodes must agree.
	}
	if !s.follows(gpusHaveGroups) && slices.ContainsFunc(r.Gpus, hasLocality) {
		return // for the same reason
	}
	h := s.hostAt(member.rank)
	if len(r.Gpus) > 0 {
		inventory := h.storedInventory(r.Gpus)
		s.updateGPUs(h, func(rec *musterv1.HostRecord) { rec.Gpus = mergeGPUInventory(rec.Gpus, inventory) })
		s.adoptGPUMemories(h, r.Gpus)
	}
	if len(r.News) > 0 {
		s.applyUnseenGPUNews(h, r)
	}
	s.noteGPUReport(h)
}

const (
	// maxGPUs bounds the GPUs that the record of a host describes, and the news in a report.
	maxGPUs = 128
	// maxGPUText bounds each text of an agent about a GPU, in bytes.
	maxGPUText = 64
)

// ValidateGPUReport checks the sizes in a report.
func ValidateGPUReport(r *musterv1.GPUReport) error {
	hasLongDevice := func(n *musterv1.GPUNews) bool { return len(n.GetDevice()) > maxGPUText }
	switch {
	case len(r.GetGpus()) > maxGPUs,
		len(r.GetNews()) > maxGPUs,
		len(r.GetBoot()) > maxGPUText,
		slices.ContainsFunc(r.GetGpus(), isOversizedGPU),
		slices.ContainsFunc(r.GetNews(), hasLongDevice):
		return fmt.Errorf("too large: at most %d GPUs and news, with texts of %d bytes", maxGPUs, maxGPUText)
	}
	return nil
}

// isOversizedGPU reports whether the description of a GPU is too large to store. Unknown fields
// count as too large, since nothing bounds them.
func isOversizedGPU(g *musterv1.GPU) bool {
	longest := max(len(g.GetDevice()), len(g.GetUuid()), len(g.GetPciAddress()),
		len(g.GetModel()), len(g.GetOutsider()), len(g.GetMemory().GetBoot()), len(g.GetLocality().GetPciePath()))
	unknownBytes := len(g.ProtoReflect().GetUnknown()) + len(g.GetLocality().ProtoReflect().GetUnknown())
	return longest > maxGPUText || unknownBytes > 0
}

// The inventory.

// storedInventory returns the GPUs of a report as the record of h stores them.
func (h *host) storedInventory(reported []*musterv1.GPU) (stored []*musterv1.GPU) {
	for _, gpu := range reported {
		if hasDriverFields(gpu) {
			gpu = proto.CloneOf(gpu)
			gpu.Memory = nil
			if gpu.Uuid == "" { // Without a driver, the agent cannot tell which GPU a device is.
				gpu.Uuid = h.gpu(gpu.Device).GetGpu().GetUuid()
			}
			if h.isReserved() { // It has no spare GPUs, so none goes out.
				gpu.Driver = musterv1.GPU_DRIVER_UNSPECIFIED
			}
		}
		stored = append(stored, gpu)
	}
	return stored
}

// hasDriverFields reports whether a GPU has a field that came with the gate driversCloseHosts.
func hasDriverFields(g *musterv1.GPU) bool {
	return hasNoDriver(g) || g.GetSplit() || g.GetMemory() != nil
}

// mergeGPUInventory returns the states of a host's GPUs after an inventory. The listed GPUs come
// first. An unlisted GPU follows if it has a fault or a cordon, and its name is still free.
func mergeGPUInventory(before []*musterv1.GPUState, inventory []*musterv1.GPU) (merged []*musterv1.GPUState) {
	unlisted := slices.DeleteFunc(slices.Clone(before), func(g *musterv1.GPUState) bool {
		return slices.ContainsFunc(inventory, func(gpu *musterv1.GPU) bool { return haveSameUUID(gpu, g.Gpu) })
	})
	for _, gpu := range inventory {
		if gpu.GetDevice() == "" || gpuIn(merged, gpu.Device) != nil {
			continue // The entry has no name, or repeats a name.
		}
		g := inheritedGPUState(gpu, before, unlisted)
		g.Gpu = gpu
		if g.Out != nil {
			g.Out.Device = gpu.Device
		}
		merged = append(merged, g)
	}
	for _, g := range unlisted {
		if hasFaultOrCordon(g) && gpuIn(merged, g.Gpu.Device) == nil && len(merged) < maxGPUs {
			merged = append(merged, g)
		}
	}
	return merged
}

// inheritedGPUState returns a copy of the earlier state of a listed GPU, or else an empty state.
// A state follows its UUID, since numbers shift when a machine boots without one of its GPUs. If
// the inventory lacks that UUID, the state stays with its device name.
func inheritedGPUState(gpu *musterv1.GPU, before, unlisted []*musterv1.GPUState) *musterv1.GPUState {
	sameName := gpuIn(before, gpu.GetDevice())
	if sameName != nil && haveSameUUID(gpu, sameName.Gpu) {
		return proto.CloneOf(sameName)
	}
	sameUUID := slices.IndexFunc(before, func(g *musterv1.GPUState) bool { return haveSameUUID(gpu, g.Gpu) })
	if sameUUID >= 0 {
		return proto.CloneOf(before[sameUUID])
	}
	if slices.Contains(unlisted, sameName) {
		return proto.CloneOf(sameName)
	}
	return &musterv1.GPUState{}
}

// haveSameUUID reports whether the UUIDs of two GPUs are known and equal.
func haveSameUUID(a, b *musterv1.GPU) bool { return a.GetUuid() != "" && a.GetUuid() == b.GetUuid() }

// The news.

// applyUnseenGPUNews applies the news in a report that no earlier report has had. Each process of
// an agent numbers its news in a stream of its own. News of a switch concerns all GPUs of the host.
func (s *State) applyUnseenGPUNews(h *host, r *musterv1.GPUReport) {
	var lastSeq uint64
	if h.rec.GpuStream == r.Stream {
		lastSeq = h.rec.GpuSeq
	}
	for _, news := range r.News {
		if news.GetSeq() <= lastSeq {
			continue
		}
		lastSeq = news.Seq
		for _, device := range h.rec.Spec.GetDevices() {
			isConcerned := device == news.Device || news.Kind == musterv1.GPUNews_KIND_SWITCH
			if isConcerned && h.tracksGPU(device) {
				s.applyGPUNews(h, device, news, r.Boot)
			}
		}
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.GpuStream, rec.GpuSeq = r.Stream, lastSeq })
}

// lateGPUFaultNs is how long after a crash the fault of a GPU still explains that crash.
const lateGPUFaultNs = 10 * second

// applyGPUNews applies one piece of news to one GPU, by the table at the top of this file. boot
// identifies the present boot of the machine.
func (s *State) applyGPUNews(h *host, device string, news *musterv1.GPUNews, boot string) {
	if news.Kind >= musterv1.GPUNews_KIND_ADVISES_RESET && !s.follows(gravestVerdictStands) {
		return // Older releases do not know these kinds.
	}
	if news.Kind == musterv1.GPUNews_KIND_PRESENT {
		s.openAfterReboot(h, boot)
	}
	g := h.gpu(device) // nil if the GPU has no state yet
	now := s.core.ClockNs
	f := &musterv1.GPUFault{Device: device, Kind: news.Kind, Xid: news.Xid, AtNs: now, AtUnixMs: s.entry.wallMs}
	class := s.classOfGPUFault(f)
	seenNs := now - boundedGPUDelay(news.AgeNs)
	earliestNs := seenNs - boundedGPUDelay(news.WithinNs)
	observed := observedGPUFault{host: h, fault: f, seenNs: seenNs, sinceNs: earliestNs - lateGPUFaultNs}

	isSoundAfterReboot := news.Kind == musterv1.GPUNews_KIND_PRESENT && boot != g.GetBoot()
	_, isOtherFault := otherSymptoms[news.Kind]
	isFault := news.Kind == musterv1.GPUNews_KIND_XID || isOtherFault
	precedesReturn := g.GetReturnedNs() != 0 && seenNs < g.ReturnedNs

	switch {
	case news.Kind == musterv1.GPUNews_KIND_WAS_RESET, isSoundAfterReboot:
		s.returnRecoveredGPU(h, device, boot)
	case news.Kind == musterv1.GPUNews_KIND_DRAINED_P2P:
		if g.GetOut().GetKind() == musterv1.GPUNews_KIND_DRAINS_P2P {
			s.updateGPU(h, device, endGPUFault)
		}
	case news.Kind == musterv1.GPUNews_KIND_NO_DRIVER:
		if hasNoDriver(g.GetGpu()) { // Otherwise the news is outdated.
			s.excuseUsersOfGPU(observed, device, earliestNs)
		}
	case !isFault, class == harmlessXid:
		return
	case precedesReturn && news.AgeNs < lateGPUFaultNs:
		return // The agent had held back a repetition of the fault that an operator has ended since.
	case class == unknownXid:
		s.noteUnknownXid(h, f)
	case isAdvice(f):
		s.applyGPUAdvice(h, f, boot)
	case s.sourceOfSharedReboot(h, f, boot) != nil:
		s.applySharedReboot(observed, boot)
	case !hasFailed(g):
		s.applyNewGPUFault(observed, boot)
	default:
		wasOpen := closingGPU(h.rec.Gpus) == nil
		s.applyFurtherGPUFault(h, f, class, boot)
		if wasOpen && closingGPU(h.rec.Gpus) != nil {
			s.excuseStartsOnOtherGPUs(observed)
		}
	}
}

// boundedGPUDelay bounds a duration that an agent has reported with its news.
func boundedGPUDelay(ns int64) int64 { return min(max(ns, 0), aftermathNs) }

// returnRecoveredGPU ends the fault of a GPU after a reset or a reboot, if that remedy suffices.
func (s *State) returnRecoveredGPU(h *host, device, boot string) {
	g := h.gpu(device)
	if g.GetOut() == nil {
		return
	}
	if g.Out.Kind == musterv1.GPUNews_KIND_SWITCH && boot == g.Boot {
		return // A failed switch needs a reboot.
	}
	switch {
	case !g.NeedsOperator:
		s.updateGPU(h, device, endGPUFault)
	case g.ClosesHost: // The driver works again, so the other GPUs need not wait for the operator.
		s.updateGPU(h, device, func(g *musterv1.GPUState) { g.ClosesHost = false })
	}
}

// endGPUFault ends the fault of a GPU, if it has one. The time of that fault remains, so that a
// second fault within a week is recognized. Advice does not count as the first.
func endGPUFault(g *musterv1.GPUState) {
	if hasFailed(g) {
		g.FailedNs = nonZero(g.Out.AtNs)
	}
	g.Out = nil
	g.Boot = ""
	g.NeedsOperator = false
	g.ClosesHost = false
}

// A GPU gets events for at most maxNotedXids different unknown Xids within notedXidsWindowNs.
const (
	maxNotedXids      = 4
	notedXidsWindowNs = 600 * second
)

// noteUnknownXid emits events about an Xid without a class, for the host and for the worlds that
// use the GPU. The GPU stays in service.
func (s *State) noteUnknownXid(h *host, f *musterv1.GPUFault) {
	noted := h.gpu(f.Device).GetNotedXids()
	sinceNs := h.gpu(f.Device).GetNotedNs()
	if len(noted) == 0 || f.AtNs-sinceNs > notedXidsWindowNs { // A new window begins.
		noted = nil
		sinceNs = f.AtNs
	}
	if len(noted) == maxNotedXids || slices.Contains(noted, f.Xid) {
		return
	}
	s.updateGPU(h, f.Device, func(g *musterv1.GPUState) {
		g.NotedXids = append(slices.Clip(noted), f.Xid)
		g.NotedNs = sinceNs
	})
	s.emitHost(h, musterv1.Event_KIND_GPU, "keeps GPU "+f.Device+" after the unknown "+xidName(f))
	for _, p := range s.placesOnGPU(h, f.Device) {
		s.emitWorld(s.worlds[p.World], musterv1.Event_KIND_GPU, DescribeGPUFault(h.name, f))
	}
}

// applyFurtherGPUFault applies a fault of a GPU that is out for an earlier fault. It blames no
// world, and changes only what it takes to return the GPU.
func (s *State) applyFurtherGPUFault(h *host, f *musterv1.GPUFault, class gpuClass, boot string) {
	g := h.gpu(f.Device)
	newlyNeedsRepair := class == needsRepair && !g.NeedsOperator
	confirmsXid := isDriverDiagnosis(f) && g.Out.Kind == musterv1.GPUNews_KIND_XID
	switch {
	case class >= needsReset && g.Boot != boot:
		// The reboot has not helped, so this is a second fault.
		s.takeGPUOut(h, f, boot)
	case s.follows(gravestVerdictStands):
		s.keepGravestVerdict(h, f, class)
	case f.Kind == musterv1.GPUNews_KIND_SWITCH && !g.NeedsOperator:
		// From here on, a reset is not enough.
		s.updateGPU(h, f.Device, func(g *musterv1.GPUState) { g.Out.Kind, g.Out.Xid = f.Kind, f.Xid })
	case newlyNeedsRepair, confirmsXid:
		// The GPU then stays out even if a program turns out to have provoked the earlier Xid.
		s.updateGPU(h, f.Device, func(g *musterv1.GPUState) {
			g.Out.Kind = f.Kind
			g.NeedsOperator = g.NeedsOperator || class == needsRepair
		})
	}
}

// keepGravestVerdict merges a further fault into the one that keeps its GPU out. The result asks
// for the graver of both remedies, in whichever order they have arrived.
func (s *State) keepGravestVerdict(h *host, f *musterv1.GPUFault, class gpuClass) {
	if class < needsReset {
		return
	}
	before := h.gpu(f.Device)
	g := proto.CloneOf(before)
	present := s.classOfGPUFault(g.Out)
	isOfSwitch := g.Out.Kind == musterv1.GPUNews_KIND_SWITCH
	// Among the faults that need a reboot, these say more than the others.
	isTelling := f.Kind == musterv1.GPUNews_KIND_SWITCH || isOffTheBus(f)
	isGraver := class > present || (class == present && isTelling && !isOfSwitch)
	confirmsXid := isDriverDiagnosis(f) && g.Out.Kind == musterv1.GPUNews_KIND_XID && !isOffTheBus(g.Out)

	switch {
	case isGraver && isDriverDiagnosis(f):
		g.Out.Kind = f.Kind // The number of the first fault still says what has happened.
	case isGraver:
		g.Out.Kind, g.Out.Xid = f.Kind, f.Xid
	case confirmsXid && present == needsReboot:
		// With a diagnosis, the GPU stays out even if a program turns out to have provoked the Xid.
		g.Out.Kind = musterv1.GPUNews_KIND_NEEDS_REBOOT
	case confirmsXid && present == needsReset:
		g.Out.Kind = musterv1.GPUNews_KIND_NEEDS_RESET
	}
	g.NeedsOperator = g.NeedsOperator || class == needsRepair
	g.ClosesHost = g.ClosesHost || s.closesHost(f)
	if !proto.Equal(g, before) {
		s.updateGPU(h, f.Device, func(stored *musterv1.GPUState) {
			stored.Out, stored.NeedsOperator, stored.ClosesHost = g.Out, g.NeedsOperator, g.ClosesHost
		})
	}
}

// takeGPUOut stores the fault that keeps a GPU out, and whether only an operator can end it.
func (s *State) takeGPUOut(h *host, f *musterv1.GPUFault, boot string) {
	s.updateGPU(h, f.Device, func(g *musterv1.GPUState) {
		needsOperator := g.NeedsOperator || s.classOfGPUFault(f) == needsRepair
		endGPUFault(g) // A present fault becomes the earlier one, which hasFailedRecently checks below.
		g.Out = f
		g.Boot = boot
		g.NeedsOperator = needsOperator || (s.hasFailedRecently(g) && !isAdvice(f))
		g.ClosesHost = s.closesHost(f)
		g.Faults++
	})
}

// repeatedGPUFaultNs is the time after a fault in which a second fault keeps a GPU out until an
// operator returns it.
const repeatedGPUFaultNs = 7 * day

// hasFailedRecently reports whether a GPU has returned from a fault that is less than a week old.
func (s *State) hasFailedRecently(g *musterv1.GPUState) bool {
	return g.FailedNs != 0 && s.core.ClockNs-g.FailedNs < repeatedGPUFaultNs
}

// The requests of operators.

// maxGPUReason bounds the reason for the cordon of a GPU, in bytes.
const maxGPUReason = 128

// checkScheduleGPUs returns a refusal unless a request for single GPUs suits all of its hosts.
func checkScheduleGPUs(hosts []*host, q *musterv1.ScheduleHostRequest) *musterv1.Outcome {
	if q.State != musterv1.Scheduling_STATE_UNSPECIFIED && q.State != musterv1.Scheduling_STATE_CORDONED {
		return refuseField(musterv1.Reason_REASON_INVALID, "gpus",
			"a single GPU cannot be drained: cordon it, or drain its host")
	}
	devices := scheduledGPUs(q)
	for _, h := range hosts {
		if refusal := h.checkScheduledGPUs(devices); refusal != nil {
			return refusal
		}
	}
	return nil
}

// scheduledGPUs returns the devices that a request names, sorted and each once.
func scheduledGPUs(q *musterv1.ScheduleHostRequest) []string {
	return slices.Compact(slices.Sorted(slices.Values(q.Gpus)))
}

// scheduleGPUs cordons single GPUs of a host, or returns them to service whatever keeps them out.
func (s *State) scheduleGPUs(h *host, q *musterv1.ScheduleHostRequest) {
	cordon := &musterv1.Scheduling{
		State: q.State, Reason: clipTo(q.Reason, maxGPUReason),
		SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Caller: s.entry.caller,
	}
	for _, device := range scheduledGPUs(q) {
		if q.State == musterv1.Scheduling_STATE_UNSPECIFIED {
			s.uncordonGPU(h, device)
			continue
		}
		keepsReason := q.Reason == "" && h.gpu(device).GetCordon() != nil && s.follows(cordonsKeepTheirReason)
		if !keepsReason {
			s.updateGPU(h, device, func(g *musterv1.GPUState) { g.Cordon = cordon })
		}
	}
}

// checkScheduledGPUs returns a refusal unless each of the devices has a state, or can get one.
func (h *host) checkScheduledGPUs(devices []string) *musterv1.Outcome {
	offered := h.rec.Spec.GetDevices()
	states := len(h.rec.Gpus)
	for _, device := range devices {
		if h.gpu(device) != nil {
			continue
		}
		if !slices.Contains(offered, device) {
			return refuseField(musterv1.Reason_REASON_NOT_FOUND, "gpus",
				"host %s has no GPU %+.80q: its GPUs are [%.400s]", h.name, device, strings.Join(offered, ","))
		}
		states++
		if states > maxGPUs || !h.tracksGPU(device) {
			return refuseField(musterv1.Reason_REASON_INVALID, "gpus",
				"only %d GPUs of a host, with names of up to %d bytes, can be out: cordon the host",
				maxGPUs, maxGPUText)
		}
	}
	return nil
}

// uncordonGPU returns a GPU to service for an operator. It clears all reasons to be out, except a
// driver that does not work and the fault of another GPU.
func (s *State) uncordonGPU(h *host, device string) {
	s.updateGPU(h, device, func(g *musterv1.GPUState) {
		if g.Out != nil {
			g.ReturnedNs = s.core.ClockNs
		}
		g.Cordon = nil
		g.Gpu.Avoided = false
		endGPUFault(g)
	})
}

// Changing the states of GPUs.

// updateGPU changes the state of a GPU that the host tracks. It creates the state if there is none.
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
	s.withdrawRoom(h)
	s.updateHost(h, change)
	s.offerRoom(h)
	s.armForgetHost(h) // A lost host is kept longer while one of its GPUs has a fault or a cordon.
	s.emitGPUChanges(h, before)
	for _, p := range h.places {
		w := s.worlds[p.World]
		s.worldChanged(w)                                          // The end of w would free different room than before.
		if w.rec.Spec.GetExec().GetSteps() && len(p.Devices) > 0 { // Its steps avoid GPUs that are out.
			s.entry.effects.Notices = append(s.entry.effects.Notices, s.hostRecord(h).ref())
		}
		if RoomOut(h.rec, p.Devices).GPUs > 0 {
			s.vacateIfNotOrdered(w, p)
			s.reviewWaitsOn(h)
		}
	}
}

// emitGPUChanges emits an event for each GPU that has gone out, has returned, or is out for another
// reason than before.
func (s *State) emitGPUChanges(h *host, before []*musterv1.GPUState) {
	for _, g := range h.rec.Gpus {
		why := s.whyGPUIsOut(g)
		if why == s.whyGPUIsOut(gpuIn(before, g.Gpu.Device)) {
			continue
		}
		if why == "" {
			s.emitHost(h, musterv1.Event_KIND_GPU, "has GPU "+g.Gpu.Device+" in service again")
		} else {
			s.emitHost(h, musterv1.Event_KIND_GPU, "has GPU "+g.Gpu.Device+" out: "+why)
		}
	}
	wasClosed, closing := closingGPU(before) != nil, closingGPU(h.rec.Gpus)
	switch {
	case closing != nil && !wasClosed:
		s.emitHost(h, musterv1.Event_KIND_GPU, "starts no rank on any GPU: "+whyHostIsClosed(closing))
	case closing == nil && wasClosed:
		s.emitHost(h, musterv1.Event_KIND_GPU, "starts ranks on its sound GPUs again")
	}
}

// whyGPUIsOut returns GPUState.why_out: the reason, and the remedy for a fault. It returns an empty
// text for a GPU that has no reason of its own to be out. g may be nil.
func (s *State) whyGPUIsOut(g *musterv1.GPUState) string {
	switch {
	case !isGPUOut(g):
		return ""
	case isAdvice(g.Out):
		return "it " + builtInSymptom(g.Out).text + "; " + s.gpuRemedy(g)
	case g.Out != nil:
		symptom := cmp.Or(xidName(g.Out), "it "+builtInSymptom(g.Out).text)
		return symptom + "; " + s.gpuRemedy(g)
	case g.Cordon != nil:
		return strings.TrimSuffix("cordoned: "+g.Cordon.Reason, ": ")
	case hasNoDriver(g.Gpu):
		return s.whyDriverFails(g.Gpu.Driver)
	default:
		return "a process from outside holds its memory"
	}
}

// gpuRemedy returns what an operator must do about a GPU that is out for a fault.
func (s *State) gpuRemedy(g *musterv1.GPUState) string {
	class := s.classOfGPUFault(g.Out)
	switch {
	case class == needsRepair || g.Cordon != nil:
		return "repair it, then uncordon it with --gpu"
	case g.NeedsOperator:
		return "it has failed twice in a week, so repair it, then uncordon it with --gpu"
	case class == needsReboot || g.ClosesHost:
		return "reboot the machine"
	case g.Out.Kind == musterv1.GPUNews_KIND_DRAINS_P2P:
		return "it returns by itself"
	default:
		return "reset it, or reboot the machine"
	}
}

// vacateIfNotOrdered takes a place from its host if its ranks still wait for their orders, as in
// the pause before an attempt. The world then waits for a host again.
func (s *State) vacateIfNotOrdered(w *world, p *musterv1.PlaceRecord) {
	isOrdered := s.anyRankOfPlace(w, p.Place, (*record).mayRun)
	if w.rec.Stop == 0 && !isOrdered && s.wantsHost(w, p.Place) {
		s.vacatePlace(w, p)
		s.updateWaiting(w)
	}
}

// Reading the states of GPUs.

// gpu returns the state of a device of the host; nil if it has none.
func (h *host) gpu(device string) *musterv1.GPUState { return gpuIn(h.rec.Gpus, device) }

// gpuIn returns the state of a device in a list; nil if it has none.
func gpuIn(gpus []*musterv1.GPUState, device string) *musterv1.GPUState {
	i := slices.IndexFunc(gpus, func(g *musterv1.GPUState) bool { return g.Gpu.Device == device })
	if i < 0 {
		return nil
	}
	return gpus[i]
}

// tracksGPU reports whether the host offers a device, and its record has room for that state.
func (h *host) tracksGPU(device string) bool {
	hasRoom := h.gpu(device) != nil || len(h.rec.Gpus) < maxGPUs
	return hasRoom && len(device) <= maxGPUText && slices.Contains(h.rec.Spec.GetDevices(), device)
}

// isGPUOut reports whether a GPU is out for a reason of its own. g may be nil.
func isGPUOut(g *musterv1.GPUState) bool {
	return hasFaultOrCordon(g) || g.GetGpu().GetAvoided() || hasNoDriver(g.GetGpu())
}

// isDeviceOut reports whether a device of the host is out for any reason.
func (h *host) isDeviceOut(device string) bool {
	return isGPUOut(h.gpu(device)) || closingGPU(h.rec.Gpus) != nil
}

// hasFailed reports whether a GPU is out for a fault that is more than advice. g may be nil.
func hasFailed(g *musterv1.GPUState) bool { return g.GetOut() != nil && !isAdvice(g.Out) }

// hasFaultOrCordon reports whether a GPU is out for a reason that outlasts its agent. g may be nil.
func hasFaultOrCordon(g *musterv1.GPUState) bool { return g.GetOut() != nil || g.GetCordon() != nil }

// hasGPUTrouble reports whether a host must stay known while its agent is gone, as in a reboot.
// Otherwise the cluster would forget the faults and cordons of its GPUs.
func (s *State) hasGPUTrouble(h *host) bool {
	return slices.ContainsFunc(h.rec.Gpus, func(g *musterv1.GPUState) bool {
		return hasFaultOrCordon(g) || s.hasFailedRecently(g)
	})
}

// RoomOut counts the GPUs that are out among some devices of a host.
func RoomOut(host *musterv1.HostRecord, devices []string) (room Room) {
	if closingGPU(host.Gpus) != nil {
		return Room{GPUs: int64(len(devices))}
	}
	for _, g := range host.Gpus {
		if isGPUOut(g) && slices.Contains(devices, g.Gpu.GetDevice()) {
			room.GPUs++
		}
	}
	return room
}

// roomOut counts the GPUs that are out among all that the host offers.
func (h *host) roomOut() Room { return RoomOut(h.rec, h.rec.Spec.GetDevices()) }

// placesOnGPU returns the places that use a device. On a reserved host, a world that names no
// number of GPUs uses all devices.
func (s *State) placesOnGPU(h *host, device string) []*musterv1.PlaceRecord {
	return slices.DeleteFunc(slices.Clone(h.places), func(p *musterv1.PlaceRecord) bool {
		if slices.Contains(p.Devices, device) {
			return false
		}
		usesAllDevices := h.isReserved() && !namesGPUs(s.worlds[p.World].rec.Spec)
		return !usesAllDevices
	})
}
