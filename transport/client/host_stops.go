package client

import (
	"maps"

	musterv1 "muster/proto/muster/v1"
)

// A slow disk can hold up a start until the order to stop that run has arrived. The cluster may
// begin the next attempt elsewhere once the stop is confirmed, or has passed its deadline. So a run
// is not spawned while its stop is queued, and a stop is not confirmed while its run is starting.

// receivedStop is the first order to stop a run, and the last round in which one has arrived.
type receivedStop struct{ order, round uint64 }

// noteStop is called when a stop is queued. Its run may still be queued too. h.mu must be held.
func (h *hosting) noteStop(o *musterv1.Order) {
	highest := h.member.highestOrder()
	maps.DeleteFunc(h.stops, func(run uint64, _ receivedStop) bool { return run <= highest && h.runs[run] == nil })
	run, first := o.GetStopRank().GetSpawnedBy(), o.GetId()
	if earlier, found := h.stops[run]; found {
		first = earlier.order
	}
	h.stops[run] = receivedStop{first, h.round}
}

// hasStop reports whether a stop of a run has arrived, and was not dropped. h.mu must be held.
func (h *hosting) hasStop(r *Rank) bool {
	stop, found := h.stops[r.Number]
	return found && stop.round == h.round
}

// isStarting reports whether the handler has neither started the program nor given up. After its
// lease it may not start, and a start that hangs for ever must not hold back the confirmations of
// other worlds. host.mu must be held.
func (r *Rank) isStarting() bool {
	return r.spawned && !r.started && r.exit == nil && r.host.member.client.now().Before(r.startBy)
}

// pokeAfterStops is poke for an order that has stopped r, or for the exit that follows. It waits
// while ranks of that world are stopping here: the cluster needs the last exit, and a log entry for
// each would only delay that. r may be nil. h.mu must be held.
func (h *hosting) pokeAfterStops(r *Rank) {
	for _, other := range h.runs {
		if r != nil && other.exit == nil && h.hasStop(other) && other.Order.GetProc().GetWorld() == r.Order.GetProc().GetWorld() {
			h.pokeOrDelay(true)
			return
		}
	}
	h.poke()
}
