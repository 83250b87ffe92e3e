package fsm

import (
	"math"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// The times of a summary cover all runs of a job, while Slurm's commands count from its last
// requeue. For example, a job runs for 20 s, is requeued, and runs for 97 s. Its summary has 117 s,
// and its latest run 97 s.
//
// LatestRun is only for a job of one world. It is computed on demand while the world lives. At the
// world's end it is stored in the totals, since a job may outlast the record of its world.

const (
	// maxRunHosts bounds LatestRun.hosts, in bytes.
	maxRunHosts = 256
	// maxRunBytes bounds a LatestRun, with its numbers and tags.
	maxRunBytes = maxRunHosts + 64
	// maxListedRanks bounds the ranks of a living world that a summary visits.
	maxListedRanks = 2048
	// tooManyHosts stands for a list of hosts that exceeds one of those bounds.
	tooManyHosts = "..."
)

// hasOneWorld reports whether j is a single replica, like a batch job with dependencies.
func (j *job) hasOneWorld() bool { return !j.isArray() && len(j.roles) == 1 && j.roles[0].size == 1 }

// latestRun describes w. It lists the hosts only if w has at most maxRanks ranks.
func (s *State) latestRun(w *world, maxRanks uint32) *musterv1.LatestRun {
	if !s.follows(jobsHaveBatchRecords) || w.rec.Spec == nil {
		return nil
	}
	run := &musterv1.LatestRun{
		Status:        w.rec.Condition.Status,
		Attempt:       w.rec.Attempt,
		StartedUnixMs: runStartMs(w.rec, s.core.ClockNs),
		RanNs:         TimeUsed(w.rec, s.core.ClockNs),
		TimeLimitNs:   w.rec.Spec.GetTimeLimitNs(),
	}
	switch {
	case max(Size(w.rec.Spec), w.joined) <= maxRanks:
		names := s.hostsInRankOrder(w)
		run.HostCount = uint32(len(names))
		run.Hosts = strings.Join(groupHosts(names), ",")
	case w.places.Len() > 0:
		run.Hosts = tooManyHosts
	}
	if len(run.Hosts) > maxRunHosts {
		run.Hosts = tooManyHosts
	}
	return run
}

// finalRun returns the run to store for a world that ends now; nil if its job has other worlds.
func (s *State) finalRun(w *world) *musterv1.LatestRun {
	if r, _ := s.roleOf(w.rec); r != nil && !r.job.hasOneWorld() {
		return nil
	}
	run := s.latestRun(w, math.MaxUint32)
	if run != nil {
		run.Status = musterv1.Status_STATUS_UNSPECIFIED // The summary says how the job has ended.
	}
	return run
}

// hostsInRankOrder names each host on which a rank of w is placed, or else last ran.
func (s *State) hostsInRankOrder(w *world) (names []string) {
	seen := map[string]bool{"": true} // skips ranks without a host
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		name := rec.machine()
		if rec.phase() == heldBack && s.hostOf(w, rank) != nil { // only its order names the host
			name = s.hostOf(w, rank).name
		}
		if !seen[name] {
			seen[name] = true
			names = append(names, name)
		}
	}
	return names
}

// runStartMs returns LatestRun.started_unix_ms for a living or ended world. It converts cluster
// time to wall time by the world's condition, so that the result does not vary between reads.
func runStartMs(rec *musterv1.WorldRecord, nowNs int64) int64 {
	if rec.Ended != 0 {
		nowNs = rec.Condition.GetSinceNs()
	}
	usedNs := TimeUsed(rec, nowNs)
	startNs := nowNs - usedNs
	if usedNs == 0 {
		startNs = rec.PlacedNs
	}
	if startNs == 0 {
		return 0
	}
	return rec.Condition.GetSinceUnixMs() + (startNs-rec.Condition.GetSinceNs())/millisecond
}
