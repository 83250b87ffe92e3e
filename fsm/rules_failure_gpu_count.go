package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// A host of the pool that returns with fewer GPUs than before has a late driver, or has lost
// hardware. It gets work as usual, and HostRecord.expected_gpus keeps the earlier number for an
// alarm. That ends when the host joins with as many GPUs again, or when an operator uncordons it.
//
// The cluster may have forgotten a host that was away for long. So the agent also brings the
// earlier number in its next join.
//
// For example, a host with 8 GPUs returns with 0, and then joins again with 7: 8 are expected.
// After an uncordon, a join with 7 raises no alarm.
//
// A place that was given out before the GPUs appeared has none of them. It no longer fits its host,
// so it is given out again before it starts, or at its next restart. If the agent has received one
// of its orders already, the agent refuses them all as late (rules_failure_late_hosts.go).
//
// Scripts in testdata: hosts_fewer_gpus.txt and hosts_gpus_appear.txt.

// expectedGPUs returns HostRecord.expected_gpus after a join. earlier is the record that the join
// replaces, and may be nil.
func (s *State) expectedGPUs(earlier *musterv1.HostRecord, j *musterv1.JoinRequest) uint32 {
	if !s.follows(missingGPUsAreNoted) || len(j.Host.Worlds) > 0 {
		return 0
	}
	offeredBefore := uint32(len(earlier.GetSpec().GetDevices()))
	expected := max(earlier.GetExpectedGpus(), offeredBefore, min(j.FormerGpus, maxDevices))
	if expected <= uint32(len(j.Host.Devices)) {
		return 0
	}
	return expected
}

// lacksGPUs reports whether h offers fewer GPUs than before.
func (h *host) lacksGPUs() bool { return h.rec.ExpectedGpus > 0 }

// missesGPUs reports whether a world would have got the missing GPUs of h without asking for them.
// Nothing else keeps it from running there without any. h may be nil.
func (h *host) missesGPUs(w *musterv1.WorldRecord) bool {
	if h == nil || !h.lacksGPUs() {
		return false
	}
	asks := DemandOf(w)
	takesAnyGPUs := asks.SlotGPUs || asks.SeesAllGPUs
	return asks.wholeHosts || (takesAnyGPUs && len(h.rec.Spec.Devices) == 0)
}

// lacksNewGPUs reports whether a place would get GPUs that it lacks, if it got its host now.
func (s *State) lacksNewGPUs(w *world, p *musterv1.PlaceRecord) bool {
	if !s.follows(placesGetNewGPUs) {
		return false
	}
	h, asks := s.hostAt(p.Host), DemandOf(w.rec)
	if asks.wholeHosts {
		return len(h.freeDevices()) > 0
	}
	return len(p.Devices) == 0 && asks.EachOn(h.rec.Spec).GPUs > 0
}

// orderMissesGPUs returns SpawnOrder.MissesGpus for the ranks of a place.
func (s *State) orderMissesGPUs(w *world, place uint32) bool {
	p, _ := w.places.Get(place)
	if s.hostAt(p.Host).missesGPUs(w.rec) {
		return true
	}
	if !s.lacksNewGPUs(w, p) {
		return false
	}
	// A place in which a rank has started cannot move, so a refusal would only delay the others.
	_, anyHasStarted := s.countOrderedRanksOfPlace(w, p)
	return !anyHasStarted
}

// emitMissingGPUs emits an event if a host that has joined lacks GPUs.
func (s *State) emitMissingGPUs(h *host) {
	if h.lacksGPUs() {
		text := fmt.Sprintf("offers %d of its %s", len(h.rec.Spec.Devices), plural(h.rec.ExpectedGpus, "GPU"))
		s.emitHost(h, musterv1.Event_KIND_GPU, text)
	}
}

// acceptMissingGPUs takes the present GPUs of h as all that it has.
func (s *State) acceptMissingGPUs(h *host) {
	if h.lacksGPUs() {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.ExpectedGpus = 0 })
		s.hostChanged(h)   // The scheduler has counted on those GPUs.
		s.armForgetHost(h) // A host that is away was kept for longer.
	}
}
