package workload

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// settlePause is the time between two reads while the cluster settles.
const settlePause = 500 * time.Millisecond

func (o *owners) settle(ctx context.Context) {
	admin := o.users[0]
	for _, team := range ownerTeams[1:] {
		lift := func() error { return admin.limit(team, &musterv1.TeamLimits{}) }
		for err := lift(); err != nil && waited(ctx, settlePause); err = lift() {
			if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_UNSUPPORTED {
				break
			}
		}
	}
	o.await(ctx, func(s sighting) map[string]string {
		late, done := o.progress(s, o.record.Runs())
		admin.stopAll(done)
		admin.declareOff(s)
		if admin.reopen(s) {
			late[""] = "hosts are still closed"
		}
		return late
	})
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
	defer cancel()
	o.await(cleanup, func(s sighting) map[string]string {
		late := map[string]string{}
		for _, w := range s.living() {
			late[w.World] = fmt.Sprintf("%s was stopped, but is %v: %s", w.World, w.Condition.Status, w.Condition.Reason)
		}
		admin.stopAll(s.living())
		return late
	})
}

// await reads the cluster until nothing is late, and reports what still is when ctx ends. late
// returns a sentence for each world or host.
func (o *owners) await(ctx context.Context, late func(sighting) map[string]string) {
	last := map[string]string{"": "the cluster answers no reads"}
	for goesOn := true; goesOn; goesOn = waited(ctx, settlePause) {
		if s, ok := o.look(); ok {
			if last = late(s); len(last) == 0 {
				return
			}
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(last)) {
		o.record.Failf(Progress, time.Now(), []string{subject}, "%s", last[subject])
	}
}

func (u *owner) stopAll(worlds []*musterv1.WorldView) {
	var stopping sync.WaitGroup
	for _, w := range worlds {
		if w.Condition.Status != musterv1.Status_STATUS_STOPPING {
			stopping.Go(func() { u.stop(w, 0) })
		}
	}
	stopping.Wait()
}

// progress returns what is still to happen, and the worlds that should make room: those that run,
// and those that hold hosts although they can never get all that they need.
func (h *poolHistory) progress(s sighting, runs []Run) (late map[string]string, done []*musterv1.WorldView) {
	late = map[string]string{}
	for _, host := range h.hosts {
		gone := slices.ContainsFunc(h.record.Outages(), func(o Outage) bool { return o.Machine == host.Name && o.To.IsZero() })
		if view := s.host(host.Name); gone == hostWorks(view) {
			late[host.Name] = fmt.Sprintf("host %s has gone for good: %t, but the cluster has it as {%v}", host.Name, gone, view)
		}
	}
	hostsKnown, busy := len(late) == 0, 0
	for _, w := range s.living() {
		j := h.jobs[w.World]
		size := max(j.size(), w.Wanted) // more if it is elastic
		running, completed, lost := countRanks(s, w, runs)
		// Muster does not replace a lost host while the other ranks make steps, unless its ranks are
		// paused. It lets no such world give way.
		makesSteps := running > 0 && !j.script.Quiet
		if makesSteps && w.Condition.Status == musterv1.Status_STATUS_PENDING {
			busy++
		}
		keepsLostRanks := makesSteps && !j.restartsRanksAlone() && !slices.ContainsFunc(runs, func(r Run) bool {
			return r.Generation == w.Generation && r.Attempt == w.Attempt && r.Pausing == PausesAfterWait
		})
		switch fits := h.fits(s, w, running+completed > 0); {
		case running > 0 && running+completed == size, keepsLostRanks && running+completed+lost == size:
			done = append(done, w)
		case j.writtenOff:
			done = append(done, w)
		case j.OnFailure == musterv1.FailurePolicy_FAILURE_POLICY_KEEP && w.Condition.Status == musterv1.Status_STATUS_UNHEALTHY:
			done = append(done, w) // it waits for its owner
		case hostsKnown && !fits && running+completed > 0, busy > 1:
			done, busy = append(done, w), min(busy, 1)
		case !fits && w.Condition.Status == musterv1.Status_STATUS_PENDING:
			continue
		case hostsKnown && !fits && h.awaitsHostsAfterRestart(s, w):
			continue
		}
		late[w.World] = fmt.Sprintf("%s has %d of %d ranks running, and is %v: %s", w.World, running, size, w.Condition.Status, w.Condition.Reason)
	}
	return late, done
}

// awaitsHostsAfterRestart reports whether an owner has restarted the lost ranks of a world, and
// none has a host yet. No new attempt has begun, so the world is Unhealthy until its eviction.
func (h *poolHistory) awaitsHostsAfterRestart(s sighting, w *musterv1.WorldView) bool {
	hasHost := slices.ContainsFunc(w.Procs, func(p *musterv1.ProcView) bool { return p.Machine != "" })
	wasRestarted := len(h.asked(w.World, h.lifeUntil(w.World, s.To), toRestart)) > 0
	return w.Condition.Status == musterv1.Status_STATUS_UNHEALTHY && wasRestarted && !hasHost
}

func hostWorks(host *musterv1.HostView) bool {
	return host.GetHealth() == musterv1.Health_HEALTH_ALIVE && host.GetUnwell() == ""
}

// countRanks counts the ranks of a world. One runs if the cluster says so, and its process does,
// too.
func countRanks(s sighting, w *musterv1.WorldView, runs []Run) (running, completed, lost uint32) {
	for _, p := range w.Procs {
		switch {
		case p.Health == musterv1.Health_HEALTH_COMPLETED:
			completed++
		case p.Health == musterv1.Health_HEALTH_ALIVE && slices.ContainsFunc(runs, func(r Run) bool {
			return r.Generation == w.Generation && r.Rank == p.Proc.Rank && r.Host == p.Machine && r.End == "" && r.Signaled.IsZero()
		}):
			running++
		case p.Health != musterv1.Health_HEALTH_UNSPECIFIED && !hostWorks(s.host(p.Machine)):
			lost++
		}
	}
	return running, completed, lost
}

// fits reports whether a world surely fits the hosts that work, once they are empty. One that has
// begun is bound to its places and its domain, which a user does not see in full.
func (h *poolHistory) fits(s sighting, w *musterv1.WorldView, begun bool) bool {
	j := h.jobs[w.World]
	each := max(min(w.Spec.ProcsPerHost, j.size()), 1)
	places, distinct := (j.size()+each-1)/each, j.DistinctHosts || j.WholeHosts || j.ProcsPerHost == 0
	switch {
	case begun && j.Same != "":
		return false
	case begun && j.ProcsPerHost == 0:
		places = j.size() - each + 1
	case w.ProcsPerHostChosen:
		each, places, distinct = 1, j.size(), false
	}
	if j.needsMoreThanNamed() && !h.namedHostsFit(s, j) {
		return false
	}
	room := map[string]uint32{} // for places, by domain
	for _, view := range s.hosts {
		if host := h.hostNamed(view.Name); hostWorks(view) && j.suits(host) {
			n := j.ranksOn(view.Spec) / each
			if distinct {
				n = min(n, 1)
			}
			if room[host.Labels[j.Same]] += n; room[host.Labels[j.Same]] >= places {
				return true
			}
		}
	}
	return false
}

// namedHostsFit reports whether each host that a world names could take a place of it.
func (h *poolHistory) namedHostsFit(s sighting, j job) bool {
	return !slices.ContainsFunc(j.Hosts, func(name string) bool {
		view := s.host(name)
		return !hostWorks(view) || !j.suits(h.hostNamed(name)) || j.ranksOn(view.Spec) < j.ProcsPerHost
	})
}

// ranksOn returns how many ranks of the world an empty host could run.
func (j job) ranksOn(host *musterv1.HostSpec) uint32 {
	n := uint64(host.Slots)
	gpus, _ := j.gpus()
	for _, r := range [][2]uint64{
		{uint64(len(host.Devices)), uint64(gpus)},
		{uint64(host.MilliCpus), uint64(j.Resources.GetMilliCpus())},
		{host.MemoryBytes, j.Resources.GetMemoryBytes()},
	} {
		if has, needs := r[0], r[1]; needs > 0 {
			n = min(n, has/needs)
		}
	}
	return uint32(n)
}
