package client

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// vacated ends what still runs in a place that this host no longer has.
func (h *hosting) vacated(v *musterv1.Verdict) {
	if v.GetReplaced() {
		h.killReplaced(func(r *Rank) bool { return r.isIn(v.GetVacated()) })
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVacated(v)
	if h.spawnsQueued > 0 { // one of those orders may belong to the place
		h.push(func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.endVacated(v)
		})
	}
}

// endVacated is called with h.mu held.
func (h *hosting) endVacated(v *musterv1.Verdict) {
	for _, r := range h.sorted() {
		if r.isIn(v.GetVacated()) {
			h.endWithin(r, time.Duration(v.GetWithinNs()), "its job has left this host")
		}
	}
}

func (r *Rank) isIn(place *musterv1.Verdict_Vacated) bool {
	rank := r.Order.GetProc().GetRank()
	isThere := rank >= place.GetFirstRank() && rank-place.GetFirstRank() < place.GetRanks()
	return isThere && r.Order.GetGeneration() == place.GetGeneration() && r.Number <= place.GetNumber()
}

// endWithin is endUnordered with a bound on the grace; 0 means none. A reserved host has no bound,
// since no other world waits for it. h.mu must be held.
func (h *hosting) endWithin(r *Rank, most time.Duration, reason string) {
	h.endUnordered(r, reason)
	if most > 0 && r.exit == nil && len(h.member.cfg.Offer.GetWorlds()) == 0 {
		h.push(func() { h.end(r, most, reason) })
	}
}
