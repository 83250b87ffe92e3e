package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides what a new fault of a GPU means for the GPU and for the worlds that use it.
//
// A fault is an Xid, the failure of a switch, or a diagnosis: the driver's own statement that the
// GPU is unusable. A fault is fatal if its class calls for a reset, a reboot or a repair
// (rules_failure_gpu_classes.go). Advice, and harmless or unknown Xids, never get here
// (rules_failure_gpus.go).
//
// A fatal fault is provoked if the same job keeps meeting it, on one GPU after another. The
// hardware is then unlikely to be the reason. That takes three incidents within a day, or as a rule
// two that each hit several GPUs. Alike faults in one attempt are one incident, and in an array
// those within 10 s. The day shrinks for jobs of 512 GPUs or more. A diagnosis is also provoked if
// an Xid of its GPU was, and the failure of a switch never is (rules_failure_gpu_incidents.go).
//
// A further fault of a GPU that is out blames no world, and is no incident. It may only change what
// it takes to return the GPU (applyFurtherGPUFault). For any other GPU, applyNewGPUFault decides.
// Xid 79 counts as a diagnosis there, since a GPU that has left the bus is unusable whatever the
// cause. The first row that applies gives the result:
//
//	fault                  the GPU            at fault      the world
//	not fatal              stays in service   the program   goes on
//	on a reserved host     stays in service   see below     restarts at once, and that counts
//	not provoked           goes out           the host      restarts at once, for free
//	a provoked Xid         stays in service   the program   restarts at once, and that counts
//	a provoked diagnosis   goes out           the program   fails, with its whole job
//
// A reserved host has no spare GPUs, so none goes out there. The fault is charged to the program
// while the world has restarts left, so that they count. With none left, the world fails, and its
// cause blames the GPU (chargeableGPUCause). The fault also explains the crashes of later attempts
// there, until the program gets further. On such a host, a diagnosis ends no attempt of a world
// that names no number of GPUs.
//
// A provoked Xid also returns the GPUs that it has taken out before, and their restarts stay free.
// But a GPU stays out if a diagnosis has followed, or if it needs an operator, as after its second
// fault within a week.
//
// A world stores the fault in WorldRecord.gpu_cause, as the cause of the failure that will follow.
// A world that restarts after failures, by itself or with its job, does not wait for that failure,
// since its program may hang. A restart that counts fails it if none is left. Any other world goes
// on in the first four rows, and may complete. If it fails, the table still gives the fault.
//
// A fault also explains a crash up to 10 s before it may have happened, and a restart that should
// have been free is refunded (rules_failure_blame_gpus.go). An Xid does so only for the latest
// crash, and not if that was counted with another Xid already. No fault revives a world that has
// ended.
//
// For example, a world with one GPU meets the fatal Xid 119 on GPU 0, then on 1, and then on 2,
// within an hour. The first two go out, and those restarts are free. The third fault is provoked:
// all three GPUs are in service, and attempt 4 begins with 1 restart used.
//
// The stories in rules_failure_gpus_test.go show these rules. They have no script in testdata.

// observedGPUFault is a new fault of a GPU, with its host and its times on the cluster clock.
// sinceNs lies 10 seconds (lateGPUFaultNs) before the earliest time at which, by the agent's
// report, the fault may have happened.
type observedGPUFault struct {
	host    *host
	fault   *musterv1.GPUFault
	seenNs  int64 // when the agent saw the fault
	sinceNs int64 // failures of programs from this time on are results of the fault
}

// earliestNs returns the earliest time at which the fault may have happened.
func (o observedGPUFault) earliestNs() int64 { return o.sinceNs + lateGPUFaultNs }

// applyNewGPUFault applies a fault of a GPU that is not out for a fault, by the table at the top of
// this file. Earlier faults that have left the GPU in service do not keep a fault from being new.
func (s *State) applyNewGPUFault(observed observedGPUFault, boot string) {
	h, f := observed.host, observed.fault
	places := s.placesOnGPU(h, f.Device)
	users := s.usersOfGPU(observed, f.Device)
	isFatal := s.classOfGPUFault(f) >= needsReset
	isFatalInPool := isFatal && !h.isReserved()

	// Decide whose fault it is.
	var provokers []uint64 // by generation
	if isFatalInPool {
		for _, generation := range users {
			hasProvoked := s.recordIncident(s.worldRecord(generation), observed)
			if hasProvoked {
				provokers = append(provokers, generation)
			}
		}
	}
	isProvoked := len(provokers) > 0
	mayBeUnusable := !isProvoked || isDriverDiagnosis(f) || s.closesHost(f)
	goesOut := isFatalInPool && mayBeUnusable
	cause := s.gpuCause(h, f)
	if !isFatal || isProvoked {
		cause.Fault = musterv1.Cause_FAULT_UNSPECIFIED // the program's
	}

	// Explain the failures that have happened, and those that will follow.
	for _, generation := range users {
		s.blameLateGPUFault(generation, cause, observed.sinceNs)
	}
	for _, p := range places {
		w := s.worlds[p.World]
		concernsAttempt := goesOut || observed.seenNs >= w.rec.AttemptSinceNs
		if s.mayRunPlace(w, p) && concernsAttempt {
			ownCause := proto.CloneOf(cause)
			ownCause.Rank, _ = RanksOf(w.rec, p.Place)
			s.expectGPUFailure(w, ownCause, slices.Contains(provokers, w.rec.Generation))
		}
	}

	if !goesOut {
		return
	}
	s.takeGPUOut(h, f, boot)
	if s.closesHost(f) {
		s.excuseStartsOnOtherGPUs(observed)
	}
	for _, generation := range provokers {
		if rec := s.worldRecord(generation); rec != nil {
			s.failProvokingWorld(rec, cause)
		}
	}
}

// usersOfGPU returns the generations of the worlds that a fault may have hit on a device. These are
// the worlds that have run on that GPU and have it, or have just given it up in trouble.
func (s *State) usersOfGPU(observed observedGPUFault, device string) []uint64 {
	var generations []uint64
	for _, p := range s.placesOnGPU(observed.host, device) {
		if w := s.worlds[p.World]; !s.hasOnlyWaited(w, p, observed.sinceNs) {
			generations = append(generations, w.rec.Generation)
		}
	}
	g := observed.host.gpu(device)
	wasJustLeft := g.GetLeftBy() != 0 && g.LeftNs >= observed.sinceNs
	if wasJustLeft && s.worldRecord(g.LeftBy) != nil {
		generations = slices.Compact(append(generations, g.LeftBy))
	}
	return generations
}

// The fault as the cause of a world's trouble.

// gpuCause returns a cause that blames a GPU of h, and so the host.
func (s *State) gpuCause(h *host, f *musterv1.GPUFault) *musterv1.Cause {
	cause := s.newCause(musterv1.Cause_FAULT_HOST, DescribeGPUFault(h.name, f))
	cause.Machine = h.name
	// Omits Host, AtNs, AtUnixMs: the cause has its own host and time.
	cause.Gpu = &musterv1.GPUFault{Device: f.Device, Kind: f.Kind, Xid: f.Xid}
	return cause
}

// isGPUAtFault reports whether a cause blames a GPU, and not the program. c may be nil.
func isGPUAtFault(c *musterv1.Cause) bool {
	return c.GetGpu() != nil && whoseFault(c) == theMachine
}

// isReservedGPUAtFault reports whether a cause blames a GPU of a reserved host. The next attempt
// would get that GPU again. c may be nil.
func (s *State) isReservedGPUAtFault(c *musterv1.Cause) bool {
	if !isGPUAtFault(c) {
		return false
	}
	h := s.pool.byName[c.Machine]
	return h != nil && h.isReserved()
}

// expectGPUFailure stores the fault of a GPU on which w runs, as the cause of its next failure.
//
// Two kinds of fault end the attempt even if the GPU stays in service, since the program may hang:
// a provoked one, and a fatal one on a reserved host. The episode begins here, if w restarts after
// failures and has no stop yet. If w blames a GPU already, a provoked fault corrects that cause
// instead. For a GPU that goes out, restartForFailedGPU begins the episode when w is settled.
func (s *State) expectGPUFailure(w *world, cause *musterv1.Cause, provoked bool) {
	if provoked {
		cause.Text += "; this job has had that on several GPUs, so it counts as its own fault"
	}

	// The first fault remains the cause, unless a fatal one changes who is at fault.
	known := s.expectedGPUCause(w.rec)
	isFatal := provoked || isGPUAtFault(cause)
	shiftsBlame := known != nil && isFatal && known.Fault != cause.Fault
	if known == nil || shiftsBlame {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = cause })
		s.emitWorld(w, musterv1.Event_KIND_GPU, cause.Text)
	}

	// On a reserved host, a world that names no number of GPUs counts as a user of all. A diagnosis
	// may be old, and concern a GPU that this world never uses, so it does not end the attempt.
	mayBeIrrelevant := isDriverDiagnosis(cause.Gpu) && !namesGPUs(w.rec.Spec)
	mayHang := s.isReservedGPUAtFault(cause) && !mayBeIrrelevant
	endsAttempt := provoked || mayHang
	s.touch(w)
	switch {
	case provoked && isGPUAtFault(w.rec.FirstCause):
		// The present trouble was blamed on a GPU, but the program is at fault after all.
		s.correctCause(w, nil, proto.CloneOf(cause))
	case endsAttempt && w.rec.Stop == 0 && s.isRestarted(w.rec):
		s.setFirstCause(w, s.chargeableGPUCause(w, cause))
		s.beginEpisode(w, false)
	}
}

// expectedGPUCause returns the fault of a GPU that would explain a failure of a world at present;
// nil if there is none.
func (s *State) expectedGPUCause(w *musterv1.WorldRecord) *musterv1.Cause {
	c := w.GpuCause
	isOfThisAttempt := c.GetNumber() > w.AttemptNumber
	switch {
	case isOfThisAttempt && isGPUAtFault(c):
		return c
	case isOfThisAttempt && s.core.ClockNs-c.AtNs <= aftermathNs:
		return c // A fault of the program explains only a failure that follows soon.
	case s.isReservedGPUAtFault(c) && w.Step <= w.EarlierStep:
		return c // The world still has that GPU, and has got no further than earlier attempts.
	default:
		return nil
	}
}

// chargeableGPUCause returns the fault of a GPU as it counts for w. gpu may be nil.
//
// A world on a reserved host gets the same GPU again, so its restarts must not be free. The fault
// therefore counts as the program's while w has restarts left. The last failure blames the GPU.
func (s *State) chargeableGPUCause(w *world, gpu *musterv1.Cause) *musterv1.Cause {
	if !s.isReservedGPUAtFault(gpu) || !s.isRestarted(w.rec) {
		return gpu
	}
	policy := w.rec.Spec.GetRestart() // nil if only its job restarts w
	if policy != nil && s.restartsUsed(w) >= policy.MaxRestarts {
		return gpu
	}
	charged := proto.CloneOf(gpu)
	charged.Fault = musterv1.Cause_FAULT_UNSPECIFIED
	return charged
}

// GPUCauseSeparator precedes the fault of a GPU in the text of a program's own failure.
const GPUCauseSeparator = ", and "

// explainedByGPU returns a copy of the cause c as the result of gpu, the fault of a GPU. If that
// fault cannot explain c, it returns c itself, so callers compare the pointers. Both may be nil.
func explainedByGPU(c, gpu *musterv1.Cause) *musterv1.Cause {
	// Like a lost peer, a GPU explains only a failure of a rank that was started.
	if gpu == nil || !mayFollowPeer(c, nil) {
		return c
	}
	isProgramAtFault := !isGPUAtFault(gpu)
	if isProgramAtFault && c.Gpu != nil {
		return c // The text names a fault already.
	}
	explained := proto.CloneOf(c)
	explained.Gpu = gpu.Gpu
	if isProgramAtFault {
		explained.Text = clip(clipTo(c.Text, maxText/2) + GPUCauseSeparator + gpu.Text)
		return explained
	}
	explained.Fault = gpu.Fault
	explained.Text = gpu.Text
	if c.Machine != gpu.Machine { // A rank on another host has only been the first to fail.
		explained.Machine = gpu.Machine
		explained.Rank = gpu.Rank
		explained.Exit = nil
	}
	return explained
}

// restartForFailedGPU begins an episode if ranks of w run on a GPU that is out for a fault, and w
// restarts after failures.
func (s *State) restartForFailedGPU(w *world) {
	if w.rec.GpuCause == nil || w.rec.Stop != 0 || !s.isRestarted(w.rec) {
		return
	}
	for _, p := range w.places.Values() {
		f := s.failedGPU(p)
		if f == nil || !s.mayRunPlace(w, p) {
			continue
		}
		if !isGPUAtFault(w.rec.FirstCause) {
			cause := s.gpuCause(s.hostAt(p.Host), f)
			cause.Rank, _ = RanksOf(w.rec, p.Place)
			s.setFirstCause(w, cause)
		}
		s.beginEpisode(w, false)
		return
	}
	if s.expectedGPUCause(w.rec) == nil {
		// Forget the fault, so that later commands do not visit the places of w.
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.GpuCause = nil })
	}
}

// failedGPU returns the fault for which a GPU of a place is out; nil if there is none.
func (s *State) failedGPU(p *musterv1.PlaceRecord) *musterv1.GPUFault {
	for _, g := range s.hostAt(p.Host).rec.Gpus {
		if hasFailed(g) && slices.Contains(p.Devices, g.Gpu.Device) {
			return g.Out
		}
	}
	return nil
}
