package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A place gets its GPUs by itself (rules_pool_gpu_groups.go). That choice is revised at two
// moments, both before its host has seen any order for the place:
//
//   - A plan has put several places of one job on a host. They all get GPUs within the smallest
//     group that has enough for the whole job.
//   - A host that has just joined sends its first report, and so the positions of its GPUs. The
//     places that it has got meanwhile are provisional, and their orders have waited for that
//     report (rules_failure_gpu_inventory.go). The job with the most GPUs chooses first.
//
// For example, a host has two sockets with the GPUs 0-3 and 4-7, and GPU 0 is taken. Two places of
// two would get 2-3 and 4-5 by themselves. Together they get 4-5 and 6-7.
//
// Tests: rules_pool_gpu_regroup_test.go.

// jobPlaces are the places that one job has on a host.
type jobPlaces []*musterv1.PlaceRecord

func (places jobPlaces) countGPUs() (n int) {
	for _, p := range places {
		n += len(p.Devices)
	}
	return n
}

// isProvisionalOn reports whether a place that h gets at present has to be revised at its report.
func (s *State) isProvisionalOn(h *host) bool {
	return s.follows(placesAreRegrouped) && h.rec.AwaitsGpuReport
}

// regroupPlan revises the GPUs of the places that one plan has just put on hosts.
func (s *State) regroupPlan(places []*musterv1.PlaceRecord) {
	if !s.follows(placesAreRegrouped) {
		return
	}
	byHost := map[uint32]jobPlaces{}
	for _, p := range places {
		if len(p.Devices) > 0 {
			byHost[p.Host] = append(byHost[p.Host], p)
		}
	}
	for number, together := range sorted(byHost) {
		if len(together) > 1 {
			s.regroup(s.hostAt(number), []jobPlaces{together})
		}
	}
}

// settleProvisionalPlaces revises the GPUs of the provisional places on h for the last time.
func (s *State) settleProvisionalPlaces(h *host) {
	byJob := map[uint64]jobPlaces{}
	for _, p := range slices.Clone(h.places) {
		if !p.IsProvisional {
			continue
		}
		w, settled := s.worlds[p.World], proto.CloneOf(p)
		settled.IsProvisional = false
		s.replacePlace(w, p, settled)
		isOrdered := s.anyRankOfPlace(w, p.Place, func(r *record) bool { return r.phase() > heldBack || r.mayRun() })
		if !isOrdered && !h.withholds(p) {
			job := s.generationOfPeers(w)
			byJob[job] = append(byJob[job], settled)
		}
	}
	var jobs []jobPlaces
	for _, places := range sorted(byJob) {
		jobs = append(jobs, places)
	}
	slices.SortStableFunc(jobs, func(a, b jobPlaces) int { return cmp.Compare(b.countGPUs(), a.countGPUs()) })
	s.regroup(h, jobs)
}

// generationOfPeers identifies the worlds whose ranks may work together with those of w: the roles
// of its job. The tasks of an array are independent.
func (s *State) generationOfPeers(w *world) uint64 {
	if r, _ := s.roleOf(w.rec); r != nil && !r.job.isArray() {
		return r.job.rec.Generation
	}
	return w.rec.Generation
}

// regroup lets some jobs choose in turn among the free GPUs of h, and those that the jobs have now.
func (s *State) regroup(h *host, jobs []jobPlaces) {
	if len(jobs) == 0 {
		return
	}
	all := h.gpuGroups()
	if all == nil {
		return
	}
	available := h.freeDevices()
	for _, p := range slices.Concat(jobs...) {
		available = append(available, p.Devices...)
	}
	free := setOf(available)
	for _, places := range jobs {
		group := all.smallestWith(places.countGPUs(), free)
		if group == nil { // Only in an edited file do two places have the same GPU.
			return
		}
		for _, p := range places {
			candidates := slices.DeleteFunc(slices.Clone(group.devices), func(device string) bool { return !free[device] })
			revised := proto.CloneOf(p)
			revised.Devices = group.choose(candidates, len(p.Devices))
			for _, device := range revised.Devices {
				delete(free, device)
			}
			s.replacePlace(s.worlds[p.World], p, revised)
		}
	}
}
