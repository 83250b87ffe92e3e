package fsm

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A host is cordoned when the trouble of worlds begins there too often. But a program with a bug
// fails wherever it runs. So a failure speaks against a host only until the same program has failed
// alike on another one, and the rule closes only a small part of the pool.

const (
	// maxFailures is the number of failures that the record of a host lists.
	maxFailures = 16
	// hostsPerOffender is the size of the pool, in hosts, for each one that failures may cordon.
	hostsPerOffender = 4
)

// withdrawFailure removes what noteFailure has noted about w at a time.
func (s *State) withdrawFailure(h *host, w *world, atNs int64) {
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = slices.DeleteFunc(rec.Failures, func(f *musterv1.HostFailure) bool { return f.World == w.rec.World && f.AtNs == atNs })
	})
}

// noteFailure notes that a world's trouble began on a host. Equal failures at one moment count
// once: a lost host is one failure, however many worlds it had.
func (s *State) noteFailure(h *host, w *world, cause *musterv1.Cause) {
	kept := h.rec.Failures
	if n := len(kept); n > 0 && kept[n-1].AtNs == s.core.ClockNs && kept[n-1].Text == cause.Text {
		return
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = append(slices.Clone(kept[max(0, len(kept)-maxFailures+1):]), &musterv1.HostFailure{
			World: w.rec.World, Text: cause.Text, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs, Signature: s.signatureOf(w, cause),
		})
	})
}

// signatureOf returns the HostFailure.signature of a cause. It ignores arguments and digits, in
// which the jobs of a sweep differ.
func (s *State) signatureOf(w *world, cause *musterv1.Cause) uint64 {
	if !s.follows(cordonNeedsOwnFailures) || cause.Fault != musterv1.Cause_FAULT_UNSPECIFIED {
		return 0
	}
	end := strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, describeExit(cause.Exit))
	hash := fnv.New64a()
	_, _ = hash.Write(fmt.Appendf(nil, "%s %d %s", w.rec.Spec.GetExec().GetProgram(), exitCode(cause.Exit), end))
	return hash.Sum64() | 1
}

// recentFailures returns the failures of the last 24 hours.
func (s *State) recentFailures(h *host) []*musterv1.HostFailure {
	return slices.DeleteFunc(slices.Clone(h.rec.Failures), func(f *musterv1.HostFailure) bool { return s.core.ClockNs-f.AtNs > failuresNs })
}

// ownFailures returns the recent failures of h that no other host has had alike. It visits all
// hosts.
func (s *State) ownFailures(h *host) []*musterv1.HostFailure {
	own := s.recentFailures(h)
	for _, other := range unsorted(nil, s.pool.hosts) {
		for _, theirs := range other.rec.Failures {
			if other != h && theirs.Signature != 0 && s.core.ClockNs-theirs.AtNs <= failuresNs {
				own = slices.DeleteFunc(own, func(f *musterv1.HostFailure) bool { return f.Signature == theirs.Signature })
			}
		}
	}
	return own
}

// cordonOffender cordons the host on which w's trouble began, if that has happened too often. Call
// it when the cause is final: blameHost may withdraw it before.
func (s *State) cordonOffender(w *world) {
	h, limit := s.pool.byName[w.rec.FirstCause.GetMachine()], int(s.core.Settings.GetMaxHostFailures())
	if h == nil || limit == 0 {
		return
	}
	if s.follows(cordonNeedsOwnFailures) {
		s.acquit(h, s.signatureOf(w, w.rec.FirstCause), limit)
	}
	failures := s.recentFailures(h)
	if len(failures) < limit || h.rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED {
		return
	}
	if s.follows(cordonNeedsOwnFailures) {
		if failures = s.ownFailures(h); len(failures) < limit || !s.canSpare(h) {
			return
		}
	}
	last := failures[len(failures)-1]
	s.setScheduling(h, musterv1.Scheduling_STATE_CORDONED,
		fmt.Sprintf("%s within 24 hours, the last in world %s: %s", plural(uint32(len(failures)), "failure"), last.World, last.Text), "")
	if s.follows(cordonNeedsOwnFailures) {
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling.ForFailures = true })
	}
}

// canSpare reports whether the pool can do without one more host that is cordoned for its failures.
func (s *State) canSpare(h *host) bool {
	open, offenders := 0, 0 // among the others
	for _, other := range unsorted(nil, s.pool.hosts) {
		switch {
		case other == h || other.isReserved():
		case other.rec.Scheduling.GetForFailures():
			offenders++
		case other.closed == noObstacle:
			open++
		}
	}
	return open > 0 && offenders < max(1, (open+offenders+1)/hostsPerOffender) && !h.isReserved()
}

// acquit opens the hosts that were cordoned for a failure which has now happened on h as well.
func (s *State) acquit(h *host, signature uint64, limit int) {
	if signature == 0 || !s.pool.hasClosed(isCordoned) {
		return
	}
	alike := func(f *musterv1.HostFailure) bool { return f.Signature == signature }
	suspects := map[uint32]*host{}
	for _, other := range unsorted(nil, s.pool.hosts) {
		if other != h && other.rec.Scheduling.GetForFailures() && slices.ContainsFunc(s.recentFailures(other), alike) {
			suspects[other.rec.Number] = other
		}
	}
	for _, other := range sorted(suspects) {
		if len(s.ownFailures(other)) < limit {
			s.setScheduling(other, musterv1.Scheduling_STATE_UNSPECIFIED, "the program that failed there fails alike on "+h.name, "")
		}
	}
}

// A host on which tasks fail at once is always free, so it would get most tasks of an array. Each
// array therefore records how its tasks have ended on each host, and the scheduler avoids the bad
// ones. That binds only this array, so no user can close a host to others.

const (
	// FailuresToAvoid is the number of failed tasks that makes a host a suspect, if none has completed
	// there.
	FailuresToAvoid = 3
	// maxFailingHosts bounds TaskHosts.failing.
	maxFailingHosts = 64
	// maxAvoidedBy bounds HostView.avoided_by.
	maxAvoidedBy = 8
)

func hasCompletedOn(t *musterv1.TaskHosts, host uint32) bool {
	return int(host/8) < len(t.GetCompleted()) && t.Completed[host/8]&(1<<(host%8)) != 0
}

// noteTaskHosts records the end of a world that still has its hosts, if it is a task.
func (s *State) noteTaskHosts(w *world, status musterv1.Status) {
	r, _ := s.roleOf(w.rec)
	if r == nil || !r.job.isArray() || !s.follows(arraysAvoidBadHosts) || isOfGPU(w.rec.FirstCause) {
		return
	}
	if status == musterv1.Status_STATUS_COMPLETED {
		s.noteCompletedTask(r.job, w)
	} else if h := s.pool.byName[w.rec.FirstCause.GetMachine()]; h != nil && status == musterv1.Status_STATUS_FAILED {
		s.noteFailedTask(r.job, h)
	}
}

func (s *State) noteCompletedTask(j *job, w *world) {
	places := slices.DeleteFunc(w.places.Values(), func(p *musterv1.PlaceRecord) bool { return hasCompletedOn(j.rec.TaskHosts, p.Host) })
	if len(places) == 0 {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		for _, p := range places {
			t.Completed = append(t.Completed, make([]byte, max(int(p.Host/8)+1-len(t.Completed), 0))...)
			t.Completed[p.Host/8] |= 1 << (p.Host % 8)
			t.Failing = slices.DeleteFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool { return f.Host == s.hostAt(p.Host).name })
		}
	})
}

func (s *State) noteFailedTask(j *job, h *host) {
	if hasCompletedOn(j.rec.TaskHosts, h.rec.Number) || slices.Contains(j.suspectHosts(), h.name) {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		if i := slices.IndexFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool { return f.Host == h.name }); i >= 0 {
			t.Failing[i].Tasks++
		} else {
			t.Failing = slices.Insert(t.Failing[:min(len(t.Failing), maxFailingHosts-1)], 0, &musterv1.TaskHosts_Failing{Host: h.name, Tasks: 1})
		}
		slices.SortStableFunc(t.Failing, func(a, b *musterv1.TaskHosts_Failing) int { return int(b.Tasks) - int(a.Tasks) })
	})
}

func (s *State) updateTaskHosts(j *job, change func(*musterv1.TaskHosts)) {
	s.suspectsChanged(j) // the change may clear the last one
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if rec.TaskHosts == nil {
			rec.TaskHosts = &musterv1.TaskHosts{}
		}
		change(rec.TaskHosts)
	})
}

// suspectsChanged lets the scheduler read the waiting tasks again, if their array has suspects.
func (s *State) suspectsChanged(j *job) {
	if len(j.suspectHosts()) == 0 {
		return
	}
	for _, position := range j.roles[0].queued.Keys() {
		w, _ := j.roles[0].worlds.Get(position)
		s.worldChanged(w)
	}
}

func (j *job) suspectHosts() (hosts []string) {
	for _, f := range j.rec.TaskHosts.GetFailing() {
		if f.Tasks >= FailuresToAvoid {
			hosts = append(hosts, f.Host)
		}
	}
	return hosts
}

// forgetFailingHosts gives each host a new chance, since the cause may have been mended.
func (s *State) forgetFailingHosts(j *job) {
	if len(j.rec.TaskHosts.GetFailing()) > 0 {
		s.updateTaskHosts(j, func(t *musterv1.TaskHosts) { t.Failing = nil })
	}
}

// fitsTaskHosts checks the bounds of a record, which may be nil.
func fitsTaskHosts(t *musterv1.TaskHosts) bool {
	return len(t.GetFailing()) <= maxFailingHosts && fits(t, maxHosts/8+maxFailingHosts*(MaxName+16))
}

const (
	// maxListedPlaces limits the places of a host in an answer.
	maxListedPlaces = 1000
	// failuresNs is how long a host's failures count.
	failuresNs = day
)
