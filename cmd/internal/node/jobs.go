package node

import (
	"time"

	"muster/cmd/internal/node/metrics"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// endedSeries is how long an ended world keeps its series, so that scrapes see how it ended.
const endedSeries = 10 * time.Minute

// sampleWorlds returns the latest generation of each world, by name. It locks the state per page.
func (n *Node) sampleWorlds() map[string]*musterv1.WorldView {
	worlds := map[string]*musterv1.WorldView{}
	for q := (&musterv1.ViewRequest{OmitProcs: true, IncludeEnded: true}); ; {
		var page *musterv1.ViewResponse
		n.raft.Read(func() { page, _ = n.machine.state.View(q) }) // only a foreign token is an error
		for _, w := range page.GetWorlds() {
			status := w.GetCondition().GetStatus()
			ended := status == musterv1.Status_STATUS_COMPLETED || status == musterv1.Status_STATUS_FAILED || status == musterv1.Status_STATUS_STOPPED
			age := max(time.Duration(page.ClockNs-w.GetCondition().GetSinceNs()), time.Since(time.UnixMilli(w.GetCondition().GetSinceUnixMs())))
			if (!ended || age < endedSeries) && w.Generation > worlds[w.World].GetGeneration() && len(worlds) < metrics.MaxListed {
				worlds[w.World] = w
			}
		}
		if q.PageToken = page.GetNextPageToken(); q.PageToken == "" || len(worlds) == metrics.MaxListed {
			return worlds
		}
	}
}

// sampleHosts returns all hosts or those in trouble, by name.
func (n *Node) sampleHosts(inTrouble bool) map[string]metrics.Host {
	hosts := map[string]metrics.Host{}
	for q := (&musterv1.HostsRequest{InTrouble: inTrouble}); len(hosts) < metrics.MaxListed; {
		var page *musterv1.HostsResponse
		q.PageSize = uint32(metrics.MaxListed - len(hosts))
		n.raft.Read(func() { page, _ = n.machine.state.Hosts(fsm.AllRights(), q) })
		for _, h := range page.GetHosts() {
			hosts[h.Name] = metrics.Host{HostView: h, Keepers: n.hub.Keepers(h.Proc), Usage: metrics.Usage{}.Plus(n.hub.Usage(h.Proc).GetWorlds()...)}
		}
		if q.PageToken = page.GetNextPageToken(); q.PageToken == "" {
			break
		}
	}
	return hosts
}

// sampleUsage returns what the running ranks of some worlds use, by name.
func (n *Node) sampleUsage(listed map[string]*musterv1.WorldView) map[string]metrics.Usage {
	sums := map[string]metrics.Usage{}
	for host, usage := range n.hub.AllUsage() {
		var worlds []*musterv1.HostUsage_World
		n.raft.Read(func() { worlds = n.machine.state.PlacedUsage(host, usage) })
		for _, w := range worlds {
			if listed[w.World] != nil {
				sums[w.World] = sums[w.World].Plus(w)
			}
		}
	}
	return sums
}
