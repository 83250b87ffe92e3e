package client

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// vacated ends what still runs in a place that this host no longer has.
func (h *hosting) vacated(v *musterv1.Verdict) {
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
	place := v.GetVacated()
	for _, r := range h.sorted() {
		rank := r.Order.GetProc().GetRank()
		isThere := rank >= place.GetFirstRank() && rank-place.GetFirstRank() < place.GetRanks()
		if isThere && r.Order.GetGeneration() == place.GetGeneration() && r.Number <= place.GetNumber() {
			h.endWithin(r, time.Duration(v.GetWithinNs()), "its job has left this host")
		}
	}
}

// endWithin is endUnordered with a bound on the grace; 0 means none. A reserved host has no bound,
// since no other world waits for it. h.mu must be held.
func (h *hosting) endWithin(r *Rank, most time.Duration, reason string) {
	h.endUnordered(r, reason)
	if most > 0 && r.exit == nil && len(h.member.cfg.Offer.GetWorlds()) == 0 {
		h.push(func() { h.end(r, most, reason) })
	}
}
