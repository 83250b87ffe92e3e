package node

import (
	"time"

	"muster/cmd/internal/node/metrics"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// endedSeries is how long an ended world stays in the metrics, so that scrapes see how it ended.
const endedSeries = 10 * time.Minute

// steps returns a reader for long reads, which never fails.
func (n *Node) steps() fsm.StepReader {
	return func(step func(*fsm.State)) error {
		reader{n}.Read(step)
		return nil
	}
}

// sampleWorlds returns the latest generation of up to metrics.MaxListed living or recently ended
// worlds, by name. It locks the state for one page at a time.
func (n *Node) sampleWorlds() map[string]*musterv1.WorldView {
	worlds := map[string]*musterv1.WorldView{}
	q := &musterv1.ViewRequest{OmitProcs: true, IncludeEnded: true}
	for {
		captured, _ := n.steps().Page(fsm.AllRights(), q) // only an invalid page token is an error
		page := captured.Answer()
		for _, w := range page.GetWorlds() {
			isLatest := w.Generation > worlds[w.World].GetGeneration()
			if keepsSeries(w.GetCondition(), page.ClockNs) && isLatest && len(worlds) < metrics.MaxListed {
				worlds[w.World] = w
			}
		}
		q.PageToken = page.GetNextPageToken()
		if q.PageToken == "" || len(worlds) == metrics.MaxListed {
			return worlds
		}
	}
}

// keepsSeries reports whether a world stays in the metrics: it has not ended, or it ended less than
// endedSeries ago by both the cluster clock and the wall clock.
func keepsSeries(c *musterv1.Condition, clockNs int64) bool {
	switch c.GetStatus() {
	case musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED:
		clusterAge := time.Duration(clockNs - c.GetSinceNs())
		wallAge := time.Since(time.UnixMilli(c.GetSinceUnixMs()))
		return max(clusterAge, wallAge) < endedSeries
	}
	return true
}

// sampleHosts returns the hosts that q selects, by name. It sets the fields of q for paging.
func (n *Node) sampleHosts(q *musterv1.HostsRequest) map[string]metrics.Host {
	hosts := map[string]metrics.Host{}
	for len(hosts) < metrics.MaxListed {
		q.PageSize = uint32(metrics.MaxListed - len(hosts))
		page, _ := n.steps().Hosts(fsm.AllRights(), q)
		for _, h := range page.GetHosts() {
			hosts[h.Name] = metrics.Host{
				HostView: h,
				Keepers:  n.hub.Keepers(h.Proc),
				Usage:    metrics.Usage{}.Plus(n.hub.Usage(h.Proc).GetWorlds()...),
			}
		}
		q.PageToken = page.GetNextPageToken()
		if q.PageToken == "" {
			break
		}
	}
	return hosts
}

// sampleUsage sums up the hosts' latest reports of resource usage for each listed world, by name.
func (n *Node) sampleUsage(listed map[string]*musterv1.WorldView) map[string]metrics.Usage {
	sums := map[string]metrics.Usage{}
	for host, usage := range n.hub.AllUsage() {
		var worlds []*musterv1.HostUsage_World
		n.raft.Read(func() { worlds = n.machine.state.PlacedUsage(host, usage) }) // skips worlds that are not placed on the host
		for _, w := range worlds {
			if listed[w.World] != nil {
				sums[w.World] = sums[w.World].Plus(w)
			}
		}
	}
	return sums
}

// sampleJobs counts the jobs that have not ended. It also returns up to metrics.MaxListed of them
// that need their owners, by name.
func (n *Node) sampleJobs() (active map[musterv1.Status]int, troubled map[string]*musterv1.JobSummary) {
	active, troubled = map[musterv1.Status]int{}, map[string]*musterv1.JobSummary{}
	q := &musterv1.ListJobsRequest{Brief: true}
	for {
		list, _ := fsm.NewJobList(q, 0) // only an invalid page token is refused
		_ = n.steps().ListJobs(fsm.AllRights(), list)
		page := list.Answer()
		n.system.MarkTrouble(page.Jobs...)
		for _, job := range page.Jobs {
			active[job.Status]++
			if job.Trouble != nil && len(troubled) < metrics.MaxListed {
				troubled[job.Job] = job
			}
		}
		q.PageToken = page.NextPageToken
		if q.PageToken == "" {
			return active, troubled
		}
	}
}
