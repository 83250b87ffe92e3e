package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Views of watched collectives. rules_member_collectives.go has the model.

// AwaitsVerdict returns a world whose stall needs a CollectiveFinding, and the time of the cluster
// clock from which that is due. The world is nil if it needs none.
func (s *State) AwaitsVerdict(generation uint64) (_ *musterv1.WorldRecord, fromNs int64) {
	w := s.byGeneration[generation]
	if w == nil || !s.isWatched(w.rec) || !s.awaitsNaming(w.rec) || w.rec.Stop != 0 {
		return nil, 0
	}
	return w.rec, endOfStallWindow(w.rec)
}

// WatchedWorlds returns the running worlds whose collectives are watched. read must call its
// argument with the state. Each call visits few worlds, since it holds a lock.
func WatchedWorlds(read func(func(*State))) (watched []*musterv1.WorldRecord) {
	for from, more := "", true; more; {
		read(func(s *State) {
			visited := 0
			more = false
			for name, w := range s.worldsFrom(from) {
				visited++
				if visited > explainStep {
					from, more = name, true
					break
				}
				if s.isWatched(w.rec) && w.places.Len() > 0 && w.rec.Stop == 0 {
					watched = append(watched, w.rec)
				}
			}
		})
	}
	return watched
}

// slowJobsOf returns HostView.slow_jobs.
func (s *State) slowJobsOf(h *host) (n uint32) {
	for _, j := range h.rec.SlowJobs {
		if s.core.ClockNs-j.AtNs <= slowJobsWithinNs {
			n++
		}
	}
	if n < leastSlowJobs {
		return 0
	}
	return n
}

// explainOldWatchers notes a host of a watched world whose agent lacks that feature.
func (s *State) explainOldWatchers(r *musterv1.ExplainResponse, w *world) {
	if !s.isWatched(w.rec) {
		return
	}
	for place := range min(PlacesOf(w.rec), explainStep) {
		p, isPlaced := w.places.Get(place)
		if !isPlaced {
			continue
		}
		if h := s.hostAt(p.Host); h != nil && !slices.Contains(h.rec.Spec.GetFeatures(), "collectives") {
			addNote(r, "collectives are not watched on %s: its agent is too old; upgrade it", h.name)
			return
		}
	}
}
