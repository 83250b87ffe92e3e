package client

import musterv1 "muster/proto/muster/v1"

// A server that starts without its data forms a new cluster, with a later epoch. That cluster
// refuses a host that has ranks (CODE_NEVER_KNOWN). When the server has its data back, its members
// must return to the earlier epoch, although a client otherwise follows only the newest.

// oldestOrder returns the lowest spawn order of the runs, by which a cluster recognizes them as
// its own; 0 without runs. Runs that have exited count, since their cluster has yet to learn that.
func (h *hosting) oldestOrder() (oldest uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for number := range h.runs {
		if oldest == 0 || number < oldest {
			oldest = number
		}
	}
	return oldest
}

// returnsTo reports whether a welcome comes from an earlier cluster that the member may follow
// again. It may unless a later cluster has admitted it, which may have been restored to replace the
// earlier one. A host that has nothing from the later cluster may return all the same.
func (m *Member) returnsTo(welcome *musterv1.Welcome) bool {
	if welcome.GetEpoch() >= m.client.leader.newest().GetEpoch() {
		return false
	}
	isIdleHost := m.host != nil && m.host.oldestOrder() == 0 && m.highestOrder() <= welcome.GetNumber()
	return isIdleHost || welcome.GetEpoch() >= m.membership().GetEpoch()
}
