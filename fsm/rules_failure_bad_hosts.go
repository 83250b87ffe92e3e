package fsm

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file finds hosts on which programs keep failing, although the hosts report no fault. It has
// two independent rules:
//
//	evidence                                   result                       decided by
//	the trouble of worlds begins on the host   the host is cordoned         cordonFailingHost
//	  max-host-failures times within a day
//	three tasks of an array fail on the host,  only that array avoids it    noteTaskHosts
//	  and none completes there
//
// A program with a bug fails wherever it runs, and must not close the pool. So the first rule has
// two limits:
//
//   - A failure counts against a host only until the same program has failed alike on another host.
//     Such failures have the same signature. If too few failures remain, the host opens again.
//   - The rule cordons at most a quarter of the pool, or one host of a small pool. It never cordons
//     the last open host, or a reserved one.
//
// The first rule is off if the setting is 0. It counts the outage of a host once, however many
// worlds that hits. The second counts only failures of the program, and a retry forgets them.
//
// For example, max-host-failures is 3 in a pool of 4. A program fails three times on host a, which
// is cordoned. Failures then cordon no second host. If the program fails alike on b, a opens again.
//
// Rules of version 1 have neither limit. rules_failure_restart_hosts.go decides when a single world
// leaves a host.
//
// Scripts in testdata: hosts_offender.txt and hosts_offender_program.txt show the first rule,
// jobs_bad_host.txt and jobs_bad_host_waits.txt the second.

// cordonFailingHost cordons the host on which w's trouble began, if trouble has begun there too
// often. Call it only when the cause is final, since a correction may withdraw the failure.
func (s *State) cordonFailingHost(w *world) {
	h := s.pool.byName[w.rec.FirstCause.GetMachine()]
	limit := int(s.core.Settings.GetMaxHostFailures())
	if h == nil || limit == 0 {
		return
	}
	if s.follows(cordonNeedsOwnFailures) {
		s.reopenHostsWithSameFailure(h, s.failureSignature(w, w.rec.FirstCause), limit)
	}
	failures := s.recentFailures(h)
	if len(failures) < limit || !h.isUncordoned() {
		return
	}
	if s.follows(cordonNeedsOwnFailures) {
		failures = s.ownFailures(h)
		if len(failures) < limit || !s.poolCanSpareHost(h) {
			return
		}
	}
	last := failures[len(failures)-1]
	count := plural(uint32(len(failures)), "failure")
	text := last.Text
	if s.follows(personalJobsAreClosed) && isPersonal(s.latestRecord(last.World)) { // all users read the reason
		text = withoutQuotation(text)
	}
	reason := s.jobText("%s within 24 hours, the last in world %s: %s", count, last.World, text)
	s.cordonByRule(h, reason)
	if s.follows(cordonNeedsOwnFailures) && !h.awaitsDrain() { // a reopening would withdraw the plan
		s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Scheduling.ForFailures = true })
	}
}

// reopenHostsWithSameFailure reviews the hosts that were cordoned for a failure which has happened
// on h as well. It opens each that is left with fewer than limit failures of its own.
func (s *State) reopenHostsWithSameFailure(h *host, signature uint64, limit int) {
	if signature == 0 || !s.pool.hasClosed(isCordoned) {
		return
	}
	isAlike := func(f *musterv1.HostFailure) bool { return f.Signature == signature }
	candidates := map[uint32]*host{} // by number, so that they open in a fixed order
	for _, other := range unsorted(nil, s.pool.hosts) {
		if other == h || !other.rec.Scheduling.GetForFailures() {
			continue
		}
		if slices.ContainsFunc(s.recentFailures(other), isAlike) {
			candidates[other.rec.Number] = other
		}
	}
	for _, other := range sorted(candidates) {
		if len(s.ownFailures(other)) < limit {
			reason := "the program that failed there fails alike on " + h.name
			s.setScheduling(other, musterv1.Scheduling_STATE_UNSPECIFIED, reason, "")
		}
	}
}

// hostFailureWindowNs is how long a failure counts against its host.
const hostFailureWindowNs = day

// recentFailures returns a copy of the failures of h in the last 24 hours.
func (s *State) recentFailures(h *host) []*musterv1.HostFailure {
	hasExpired := func(f *musterv1.HostFailure) bool { return s.core.ClockNs-f.AtNs > hostFailureWindowNs }
	return slices.DeleteFunc(slices.Clone(h.rec.Failures), hasExpired)
}

// ownFailures returns the recent failures of h whose signature no other host has had recently. It
// visits all hosts.
func (s *State) ownFailures(h *host) []*musterv1.HostFailure {
	own := s.recentFailures(h)
	for _, other := range unsorted(nil, s.pool.hosts) {
		if other == h {
			continue
		}
		for _, theirs := range other.rec.Failures {
			isRecent := s.core.ClockNs-theirs.AtNs <= hostFailureWindowNs
			if isRecent && theirs.Signature != 0 {
				isAlike := func(f *musterv1.HostFailure) bool { return f.Signature == theirs.Signature }
				own = slices.DeleteFunc(own, isAlike)
			}
		}
	}
	return own
}

// hostsPerFailureCordon is the number of hosts in the pool for each one that failures may cordon.
const hostsPerFailureCordon = 4

// poolCanSpareHost reports whether h may be cordoned for its failures, besides the hosts that are
// so already. Hosts that are reserved, or closed for another reason, do not count toward the pool.
func (s *State) poolCanSpareHost(h *host) bool {
	if h.isReserved() {
		return false
	}
	open, cordoned := 0, 0 // among the other hosts
	for _, other := range unsorted(nil, s.pool.hosts) {
		if other == h || other.isReserved() {
			continue
		}
		if other.rec.Scheduling.GetForFailures() {
			cordoned++
		} else if other.isInService() {
			open++
		}
	}
	poolSize := open + cordoned + 1 // with h
	maxCordoned := max(1, poolSize/hostsPerFailureCordon)
	return open > 0 && cordoned < maxCordoned
}

// The failures in the record of a host.

// maxListedHostFailures is the number of failures that the record of a host lists. So it is also
// the greatest value of the setting max-host-failures.
const maxListedHostFailures = 16

// noteHostFailure records that the trouble of w began on h, unless h lists that failure already.
func (s *State) noteHostFailure(h *host, w *world, cause *musterv1.Cause) {
	earlier := h.rec.Failures
	if len(earlier) > 0 && s.isSameFailure(earlier[len(earlier)-1], w, cause) {
		return
	}
	failure := &musterv1.HostFailure{
		World: w.rec.World, Text: cause.Text, Signature: s.failureSignature(w, cause),
		AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs,
	}
	if s.follows(hostFailuresCountOnce) && isProgramAtFault(cause) {
		// A withdrawal finds the failure by the time of its cause, which a correction keeps.
		failure.AtNs, failure.AtUnixMs = cause.AtNs, cause.AtUnixMs
	}
	kept := earlier[max(0, len(earlier)-maxListedHostFailures+1):]
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Failures = append(slices.Clone(kept), failure) })
}

// outageNs is how long one outage of a host may go on ending the programs that ran there.
const outageNs = 300 * second

// isSameFailure reports whether a cause of w adds nothing to the last failure of its host. So an
// outage is one failure, however many worlds the host ran.
func (s *State) isSameFailure(last *musterv1.HostFailure, w *world, cause *musterv1.Cause) bool {
	if last.AtNs == s.core.ClockNs && last.Text == cause.Text {
		return true
	}
	if !s.follows(hostFailuresCountOnce) || whoseFault(cause) != theMachine {
		return false
	}
	wasOutage := last.Signature == 0 && s.core.ClockNs-last.AtNs < outageNs
	ranBefore := max(w.rec.AttemptSinceNs, w.rec.PlacedNs) < last.AtNs
	return wasOutage && ranBefore
}

// withdrawHostFailure removes the failure that noteHostFailure has recorded for a world at a time.
func (s *State) withdrawHostFailure(h *host, worldName string, atNs int64) {
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		rec.Failures = slices.DeleteFunc(rec.Failures, func(f *musterv1.HostFailure) bool {
			return f.World == worldName && f.AtNs == atNs
		})
	})
}

// failureSignature returns the HostFailure.signature of a cause: a hash of the program and of how
// it has ended. The hash omits arguments and the digits of the description, in which the jobs of a
// sweep differ. The signature is 0 if the program is not at fault, and then matches no other.
func (s *State) failureSignature(w *world, cause *musterv1.Cause) uint64 {
	if !s.follows(cordonNeedsOwnFailures) || !isProgramAtFault(cause) {
		return 0
	}
	dropDigit := func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}
	description := strings.Map(dropDigit, describeExit(cause.Exit))
	program := w.rec.Spec.GetExec().GetProgram()
	hash := fnv.New64a()
	_, _ = hash.Write(fmt.Appendf(nil, "%s %d %s", program, exitCode(cause.Exit), description))
	return hash.Sum64() | 1 // never 0
}

// The hosts on which the tasks of an array fail.
//
// A host on which tasks fail at once is always free, so it would get most tasks of an array. Each
// array therefore records in TaskHosts how its tasks have ended on each host. A host with only
// failures becomes a suspect, which the scheduler avoids. That binds only this array, so no user
// can close a host to others.

const (
	// FailuresToAvoid is the number of failed tasks that makes a host a suspect, if none has completed
	// there.
	FailuresToAvoid = 3
	// maxFailingHosts bounds TaskHosts.failing.
	maxFailingHosts = 64
)

// noteTaskHosts records the end of w with its array, if w is a task. Call it while w still has its
// hosts. Only a failure of its program makes a host suspect. A host that was lost gets no tasks
// until it returns, and is then as good as any other.
func (s *State) noteTaskHosts(w *world, status musterv1.Status) {
	r, _ := s.roleOf(w.rec)
	isTask := r != nil && r.job.isArray()
	if !isTask || !s.follows(arraysAvoidBadHosts) || isGPUAtFault(w.rec.FirstCause) {
		return
	}
	h := s.pool.byName[w.rec.FirstCause.GetMachine()] // on which its trouble began
	counts := isProgramAtFault(w.rec.FirstCause) || !s.follows(partsKeepTheirFault)
	switch {
	case status == musterv1.Status_STATUS_COMPLETED:
		s.noteCompletedTask(r.job, w)
	case status == musterv1.Status_STATUS_FAILED && h != nil && counts:
		s.noteFailedTask(r.job, h)
	}
}

// noteCompletedTask clears all hosts of the task w for good. They never become suspects of j.
func (s *State) noteCompletedTask(j *job, w *world) {
	onNewHosts := slices.DeleteFunc(w.places.Values(), func(p *musterv1.PlaceRecord) bool {
		return hasCompletedOn(j.rec.TaskHosts, p.Host)
	})
	if len(onNewHosts) == 0 {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		for _, p := range onNewHosts {
			setCompletedOn(t, p.Host)
			t.Failing = slices.DeleteFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool {
				return f.Host == s.hostAt(p.Host).name
			})
		}
	})
}

// hasCompletedOn reports whether a task has completed on the host with a number. t may be nil.
func hasCompletedOn(t *musterv1.TaskHosts, host uint32) bool {
	index, bit := int(host/8), byte(1)<<(host%8)
	return index < len(t.GetCompleted()) && t.Completed[index]&bit != 0
}

// setCompletedOn sets the bit of a host in TaskHosts.completed, which grows as needed.
func setCompletedOn(t *musterv1.TaskHosts, host uint32) {
	index, bit := int(host/8), byte(1)<<(host%8)
	missing := max(index+1-len(t.Completed), 0)
	t.Completed = append(t.Completed, make([]byte, missing)...)
	t.Completed[index] |= bit
}

// noteFailedTask counts a failed task against h, unless h is cleared or is a suspect already. The
// list has the hosts with the most failures first. If it is full, a new host replaces the last one.
func (s *State) noteFailedTask(j *job, h *host) {
	if hasCompletedOn(j.rec.TaskHosts, h.rec.Number) || slices.Contains(j.suspectHosts(), h.name) {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		i := slices.IndexFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool { return f.Host == h.name })
		if i >= 0 {
			t.Failing[i].Tasks++
		} else {
			kept := t.Failing[:min(len(t.Failing), maxFailingHosts-1)]
			t.Failing = slices.Insert(kept, 0, &musterv1.TaskHosts_Failing{Host: h.name, Tasks: 1})
		}
		slices.SortStableFunc(t.Failing, func(a, b *musterv1.TaskHosts_Failing) int {
			return int(b.Tasks) - int(a.Tasks)
		})
	})
}

// withdrawFailedTask undoes noteFailedTask for the host of a name.
func (s *State) withdrawFailedTask(j *job, hostName string) {
	i := slices.IndexFunc(j.rec.TaskHosts.GetFailing(), func(f *musterv1.TaskHosts_Failing) bool {
		return f.Host == hostName && f.Tasks > 0
	})
	if i >= 0 {
		s.updateTaskHosts(j, func(t *musterv1.TaskHosts) { t.Failing[i].Tasks-- })
	}
}

// suspectHosts returns the names of the hosts that are suspects of an array.
func (j *job) suspectHosts() (hosts []string) {
	for _, f := range j.rec.TaskHosts.GetFailing() {
		if f.Tasks >= FailuresToAvoid {
			hosts = append(hosts, f.Host)
		}
	}
	return hosts
}

// forgetFailingHosts gives each host a new chance when tasks run again, since the cause of their
// failures may have been mended.
func (s *State) forgetFailingHosts(j *job) {
	if len(j.rec.TaskHosts.GetFailing()) > 0 {
		s.updateTaskHosts(j, func(t *musterv1.TaskHosts) { t.Failing = nil })
	}
}

// updateTaskHosts stores a changed copy of the TaskHosts of an array, and creates them if needed.
func (s *State) updateTaskHosts(j *job, change func(*musterv1.TaskHosts)) {
	s.suspectsChanged(j) // This comes first, since the change may clear the last suspect.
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
	tasks := j.roles[0] // the only role of an array
	for _, position := range tasks.queued.Keys() {
		w, _ := tasks.worlds.Get(position)
		s.worldChanged(w)
	}
}

// fitsTaskHosts reports whether a record is within its bounds. t may be nil.
func fitsTaskHosts(t *musterv1.TaskHosts) bool {
	const maxBytes = maxHosts/8 + maxFailingHosts*(MaxName+16)
	return len(t.GetFailing()) <= maxFailingHosts && fits(t, maxBytes)
}
