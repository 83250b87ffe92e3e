package client

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A run with an image starts only when all hosts of its world have that image. Its host confirms
// the order at once, since a pull may take an hour, and confirmations cover all earlier orders.
// After MemberConfig.Fetch it reports the run as fetched. A notice of the leader then releases the
// run. Each session repeats both messages.

func (r *Rank) hasImage() bool { return r.Order.GetExec().GetImage() != nil }

// awaitsRelease reports whether the cluster has yet to allow the start of a run. A refusal needs no
// release. host.mu must be held.
func (r *Rank) awaitsRelease() bool {
	return r.hasImage() && r.waits() && r.refused == nil && !r.host.released[r.Number]
}

// delaysConfirmation reports whether the order of a run is confirmed only after its check, which
// has not ended. host.mu must be held.
func (r *Rank) delaysConfirmation() bool { return r.unchecked && !r.hasImage() }

// setReleased replaces the runs that may start, and starts those that have waited for that. h.mu
// must be held.
func (h *hosting) setReleased(orders []uint64) {
	waiting := slices.DeleteFunc(h.sorted(), func(r *Rank) bool { return !r.awaitsRelease() })
	h.released = map[uint64]bool{}
	for _, order := range orders {
		h.released[order] = true
	}
	for _, r := range waiting {
		if !r.awaitsRelease() && !r.unchecked {
			h.push(func() { h.begin(r) })
		}
	}
}

// newlyFetched returns the runs that only wait for their release, unless s has reported them.
func (s *session) newlyFetched() (runs []*musterv1.Confirm_Fetched) {
	h := s.member.host
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var fetched []uint64
	for _, r := range h.runs {
		if r.awaitsRelease() && !r.unchecked {
			fetched = append(fetched, r.Number)
		}
	}
	slices.Sort(fetched)
	for _, order := range fetched {
		if _, isReported := slices.BinarySearch(s.fetched, order); !isReported {
			runs = append(runs, &musterv1.Confirm_Fetched{Proc: h.runs[order].proc(), Order: order})
		}
	}
	s.fetched = fetched
	return runs
}
