package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A host may remember a fault that the cluster lacks (rules_failure_gpu_memory.go), and only its
// first report of GPUs brings that memory. So no world that has GPUs of the host starts before that
// report. The wait begins at two moments:
//
//	a join      if the agent has featureGPUMemory, and so promises a report after each join
//	a restore   for a host of the file that this cluster has not heard from; its join decides anew
//
// The scheduler still gives out those GPUs, and only the spawn orders wait. If the report takes a
// GPU out, no rank of the world has begun on any host. So the world gets other GPUs in the same
// attempt (vacateIfNotOrdered), even without a restart policy.
//
// Reserved hosts and ranks without GPUs cause no wait, and an empty report ends it. For example, a
// world has 4 GPUs on each of the hosts a and b, and b has just joined. All 8 ranks wait for b.
//
// The stories in rules_failure_gpus_test.go show these rules.

// featureGPUMemory is declared by an agent that keeps the faults of its GPUs on its disk.
const featureGPUMemory = "gpu-memory"

// promisesGPUReport reports whether the ranks of a joining host must wait for its report of GPUs.
// Those of a reserved host need not, since no GPU goes out there.
func (s *State) promisesGPUReport(offer *musterv1.HostSpec) bool {
	return s.follows(startsAwaitGPUReport) && len(offer.Worlds) == 0 && slices.Contains(offer.Features, featureGPUMemory)
}

// awaitGPUsAfterRestore decides whether a restored host awaits its report of GPUs. former is the
// host of that name before the restore, and may be nil.
func (s *State) awaitGPUsAfterRestore(h, former *host) {
	isAway := former == nil || (former.hasLeft && s.follows(hostsAreRemembered))
	isUnheard := isAway || former.rec.AwaitsGpuReport
	if isUnheard && len(h.rec.Spec.GetDevices()) > 0 && !h.isReserved() {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.AwaitsGpuReport = true })
	}
}

// noteGPUReport ends the wait for the report of a host. Call it after that report is applied.
func (s *State) noteGPUReport(h *host) {
	if h.rec.AwaitsGpuReport {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.AwaitsGpuReport = false })
		s.settleProvisionalPlaces(h)
		s.scheduleSpawnsOfHost(h)
	}
}

// scheduleSpawnsOfHost orders the ranks that may start in each world with a place on h.
func (s *State) scheduleSpawnsOfHost(h *host) {
	for _, p := range h.places {
		s.scheduleSpawns(s.worlds[p.World])
	}
}

// awaitsGPUReport reports whether a rank of w is due to start on GPUs that may be broken.
func (s *State) awaitsGPUReport(w *world) (awaits bool) {
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) (more bool) {
		awaits = len(p.Devices) > 0 && s.hostAt(p.Host).rec.AwaitsGpuReport && s.holdsBackRank(w, place)
		return !awaits
	})
	return awaits
}

// holdsBackRank reports whether a rank of a place is held back. Older rules overlook those that
// wait for their image.
func (s *State) holdsBackRank(w *world, place uint32) bool {
	return s.anyRankOfPlace(w, place, func(r *record) bool {
		return isHeldBack(r) && (r.order == 0 || s.follows(waitingRanksMove))
	})
}
