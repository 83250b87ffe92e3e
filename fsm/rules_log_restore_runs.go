package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A backup lacks the runs that began after it, and the leases that were extended since. Those runs
// must not get successors before their pause either (rules_member_predecessors.go).
//
//	such a run is on a host that          a world that may start again waits
//	the backup has, and that reports      for that report, whose verdict kills the run
//	the backup has, and that is silent    for the whole wait of such a run
//	only the witness has in the pool      as the witness would have
//
// The witness is the state that the restore has replaced. A rebuilt cluster has none, so it cannot
// know a host that joined after the backup, and must assume that each lease was extended.
//
// Scripts in testdata: pause_restores.txt.

// awaitForgottenRuns follows a restore, and precedes all rules that can order a start.
func (s *State) awaitForgottenRuns(seen witness) {
	if !anyPauses(seen.pool.byName) && !anyPauses(s.pool.byName) {
		return
	}
	s.restoreExtensions(seen)
	unknown := slices.DeleteFunc(seen.pausingHosts(), func(h *host) bool { return s.awaitsReportOf(seen.hostRecord(h)) })
	leaseNs := s.core.Settings.Timeouts.GetLeaseNs()
	for _, w := range s.worldsFrom("") {
		if !s.mayStartAgain(w.rec) {
			continue
		}
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			// The hosts of the file's entries are lost, or report like all others.
			rec.Predecessors = []*musterv1.Predecessor{{
				PausedByNs: s.core.GraceUntilNs + leaseNs + pauseMargin(leaseNs),
				LeaseNs:    leaseNs,
				Restore:    musterv1.Predecessor_RESTORE_AWAITS_REPORTS,
			}}
		})
		if now := seen.worlds[w.rec.World]; now != nil {
			s.inheritPredecessors(w, now, seen, unknown)
		}
	}
}

func anyPauses(hosts map[string]*host) bool {
	for _, h := range sorted(hosts) {
		if h.rec.PausesSince != 0 {
			return true
		}
	}
	return false
}

// restoreExtensions gives each host the longest lease that its keepers may have.
func (s *State) restoreExtensions(seen witness) {
	for _, h := range sorted(s.pool.hosts) {
		switch former := seen.pool.byKey[s.hostRecord(h).key()]; {
		case h.rec.PausesSince == 0:
		case !seen.isSameCluster:
			s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Extension = s.core.Number })
		case former != nil:
			s.updateHost(h, func(rec *musterv1.HostRecord) {
				rec.Extension, rec.FormerLeaseEndNs = former.rec.Extension, former.rec.FormerLeaseEndNs
			})
		}
	}
}

// awaitsReportOf reports whether a restored world waits for the report of an agent. It does not if
// the backup knows no pauses of that agent, or says that it has left.
func (s *State) awaitsReportOf(agent *record) bool {
	h := s.pool.byKey[agent.key()]
	return h != nil && h.rec.PausesSince != 0 && !s.hasLeft(h)
}

// inheritPredecessors makes w wait for the runs of now, its namesake in the witness, that have been
// given up or may be on unknown hosts. Those are the hosts of the witness whose reports nobody
// awaits.
func (s *State) inheritPredecessors(w, now *world, seen witness, unknown []*host) {
	for _, p := range now.rec.Predecessors {
		if p.Restore == musterv1.Predecessor_RESTORE_UNSPECIFIED {
			// Omits Host, Restore: the numbers of hosts may differ.
			s.addPredecessor(w, &musterv1.Predecessor{Agent: p.Agent, PausedByNs: p.PausedByNs, LeaseNs: p.LeaseNs})
		} else {
			s.inheritWaitAfterRestore(w, p, seen, unknown)
		}
	}
	for _, p := range now.places.Values() {
		if h := seen.hostAt(p.Host); h.rec.PausesSince != 0 && !s.awaitsReportOf(seen.hostRecord(h)) {
			s.addPredecessor(w, seen.predecessorOn(h, s.waitForHost(w.rec)))
		}
	}
}

// inheritWaitAfterRestore divides the entry of an earlier restore among the unknown hosts, so that
// their return ends the wait. The entry of the present restore covers all other hosts.
func (s *State) inheritWaitAfterRestore(w *world, p *musterv1.Predecessor, seen witness, unknown []*host) {
	for _, h := range unknown {
		agent, pausedByNs := seen.hostRecord(h), p.PausedByNs
		if p.Restore == musterv1.Predecessor_RESTORE_AWAITS_REPORTS {
			pausedByNs += s.waitForForgottenRuns(w, h)
		} else if !isLost(agent) {
			continue
		}
		// Omits Host, Restore: the numbers of hosts may differ.
		s.addPredecessor(w, &musterv1.Predecessor{Agent: agentHash(agent), PausedByNs: pausedByNs, LeaseNs: p.LeaseNs})
	}
}

// waitForForgottenRuns returns how long after their leases some hosts pause the runs of w.
func (s *State) waitForForgottenRuns(w *world, hosts ...*host) int64 {
	waitNs := s.waitForHost(w.rec)
	if slices.ContainsFunc(hosts, func(h *host) bool { return h.rec.Extension != 0 }) {
		waitNs += int64(StopExtension)
	}
	return waitNs + waitNs/driftShare
}

// awaitLostHosts prolongs the wait of a restored world, if some host has not reported in time.
func (s *State) awaitLostHosts(w *world) {
	i := slices.IndexFunc(w.rec.Predecessors, func(p *musterv1.Predecessor) bool {
		return p.Restore == musterv1.Predecessor_RESTORE_AWAITS_REPORTS && s.isPausedByNow(p)
	})
	if i < 0 {
		return
	}
	lost := s.lostPausingHosts()
	if len(lost) == 0 {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Predecessors[i].Restore = musterv1.Predecessor_RESTORE_AWAITS_LOST_HOSTS
		rec.Predecessors[i].PausedByNs += s.waitForForgottenRuns(w, lost...)
	})
}

// pausingHosts returns the hosts that may have runs with a pause.
func (s *State) pausingHosts() (hosts []*host) {
	for _, h := range sorted(s.pool.hosts) {
		if h.rec.PausesSince != 0 && !s.hasLeft(h) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// lostPausingHosts returns those of them that are lost.
func (s *State) lostPausingHosts() []*host {
	if int(s.pool.members.alive.all) == len(s.pool.hosts) {
		return nil
	}
	return slices.DeleteFunc(s.pausingHosts(), func(h *host) bool { return !isLost(s.hostRecord(h)) })
}
