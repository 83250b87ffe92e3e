package client

import (
	"maps"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Survives reports processes of this run that SIGKILL has not ended, also after its exit. The
// cluster gives its slot and devices to no other rank until a call without processes. It does not
// block. A reserved host reports nothing, since its worlds have no other hosts.
func (r *Rank) Survives(pids []int) {
	const named = 4
	h := r.host
	if len(h.member.cfg.Offer.GetWorlds()) > 0 {
		return
	}
	one := &musterv1.Survivor{World: r.Order.GetProc().GetWorld(), Rank: r.Order.GetProc().GetRank(), Devices: r.Order.GetDevices()}
	for _, pid := range pids[:min(len(pids), named)] {
		one.Pids = append(one.Pids, uint32(pid))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.survivors[r.Number] = one; len(pids) == 0 {
		delete(h.survivors, r.Number)
	}
	h.dropOrders() // the next hello has the change, and then the runs that wait are tried again
}

// listSurvivors returns the survivors by spawn order.
func (h *hosting) listSurvivors() (all []*musterv1.Survivor) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(h.survivors)) {
		all = append(all, h.survivors[number])
	}
	return all
}

// avoidSurvivors refuses a run that got the devices of a survivor before the cluster knew of it.
// Its place then moves. h.mu must be held.
func (h *hosting) avoidSurvivors(r *Rank) {
	for _, one := range h.survivors {
		isShared := func(device string) bool { return slices.Contains(one.Devices, device) }
		if slices.ContainsFunc(r.Order.GetDevices(), isShared) && h.mayStart(r) {
			h.exited(r, &musterv1.Exit{Code: couldNotStart, Failure: "a process that SIGKILL has not ended has its GPUs", Unwell: true})
		}
	}
}
