package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// An elastic world runs on until the hosts of its growth have its image.
//
// A pull may take an hour, or wait for disk space until another job ends. So notices ask the new
// hosts to prefetch the image. Each reports that it has the image, or that it cannot get it at
// present. When all have reported, the world grows onto those that have it, after its next save.
// The others keep trying, unless the scheduler finds hosts to replace them.
//
// A host counts as ready at once if it runs the world already, is reserved, or has an older agent.
//
// Script in testdata: elastic_image.txt.

// featurePrefetch means that an agent supports Notices.Prefetch.
const featurePrefetch = "prefetch"

// mayPrefetch reports whether h, which may be nil, can be asked for an image before it has a place.
func (s *State) mayPrefetch(h *host) bool {
	if h == nil || !s.follows(growthAwaitsImage) {
		return false
	}
	return !h.isReserved() && !h.lacks(featurePrefetch) && !h.lacks(featureImage)
}

// mustPrefetch reports whether w grows onto h only when h has its image.
func (s *State) mustPrefetch(w *world, h *host) bool {
	return hasImage(w.rec.Spec) && s.mayPrefetch(h) && !s.hasPlaceOf(h, w)
}

// hostsOfGrowth returns the hosts of the growth of w that are ready, and whether another still
// pulls the image. w need not have a growth.
func (s *State) hostsOfGrowth(w *world) (ready []uint32, anyPulls bool) {
	growth := w.rec.Growth
	for _, number := range growth.GetHosts() {
		_, has := slices.BinarySearch(growth.WithImage, number)
		_, lacks := slices.BinarySearch(growth.WithoutImage, number)
		if has || !s.mustPrefetch(w, s.hostAt(number)) {
			ready = append(ready, number)
		} else if !lacks {
			anyPulls = true
		}
	}
	return ready, anyPulls
}

// growthLacksImage reports whether w has a growth that must wait for the image.
func (s *State) growthLacksImage(w *world) bool {
	ready, anyPulls := s.hostsOfGrowth(w)
	return w.rec.Growth != nil && (anyPulls || len(ready) == 0)
}

// applyPrefetched applies the report of a host. It ignores one that is repeated, or not asked for.
func (s *State) applyPrefetched(host uint32, result *musterv1.Confirm_Prefetched) {
	w := s.byGeneration[result.GetGeneration()]
	if w == nil || !slices.Contains(w.rec.Growth.GetHosts(), host) || !s.mustPrefetch(w, s.hostAt(host)) {
		return
	}
	with := withHostIf(result.HasImage, w.rec.Growth.WithImage, host)
	without := withHostIf(!result.HasImage, w.rec.Growth.WithoutImage, host)
	switch {
	case len(with)+len(without) > MaxClaimed: // More would not fit into the world's record.
		s.dropGrowth(w) // The scheduler begins anew.
	case !slices.Equal(with, w.rec.Growth.WithImage) || !slices.Equal(without, w.rec.Growth.WithoutImage):
		s.updateGrowth(w, func(g *musterv1.Growth) { g.WithImage, g.WithoutImage = with, without })
		s.touch(w)
	}
}

// withHostIf returns a sorted copy of hosts that has a host exactly if isListed.
func withHostIf(isListed bool, hosts []uint32, host uint32) []uint32 {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(other uint32) bool { return other == host })
	if isListed {
		hosts = append(hosts, host)
	}
	slices.Sort(hosts)
	return hosts
}

// announcePrefetch reports to the leader that hosts may have entered or left the growth of w.
func (s *State) announcePrefetch(w *world, hosts []uint32) {
	for _, number := range hosts {
		if h := s.hostAt(number); s.mustPrefetch(w, h) {
			s.entry.effects.Notices = append(s.entry.effects.Notices, s.hostRecord(h).ref())
		}
	}
}
