package fsm

import (
	"time"

	musterv1 "muster/proto/muster/v1"
)

// This file has what hosts and users learn about pauses (rules_member_pause.go).

// describePause adds to the order for a run when its keeper pauses it.
func (s *State) describePause(w *world, rec *record, order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if !w.rec.WaitsForHosts {
		return order
	}
	order.PlaceKeptNs = placeKeptNs(w.rec.Spec)
	if s.hostOf(w, rec.rank).pausesRun(rec.order) {
		order.Pause = &musterv1.SpawnOrder_Pause{AfterNs: s.waitForHost(w.rec), OnlyUnconfirmed: !s.mayStartAgain(w.rec)}
	}
	return order
}

// HasPausingHosts reports whether any host of the pool pauses its runs.
func (s *State) HasPausingHosts() bool { return anyPauses(s.pool.byName) }

// ExtensionOf returns the MemberSettings.extension of the host with a number; 0 if there is none.
func (s *State) ExtensionOf(number uint32) uint64 {
	return recordOfHost(s.hostAt(number)).GetExtension()
}

// explainPause notes the pauses of w, and the runs for whose pause it waits.
func (s *State) explainPause(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Stop == 0 && s.lostRunsPause(w) {
		when := "have been paused"
		if left := s.lostSince(w.rec) + s.waitForHost(w.rec) - s.core.ClockNs; left > 0 {
			when = "are paused in " + nanoseconds(left).Round(time.Second).String()
		}
		addNote(r, "if their host still runs, the lost ranks %s; they go on if it returns before they are replaced", when)
	}
	if w.rec.Stop == 0 && w.rec.AwaitsRoom {
		addNote(r, "no other host has room for the lost ranks; the job restarts as soon as one has")
	}
	if note := s.describePredecessors(w.rec); note != "" {
		addNote(r, "%s", note)
	}
	if w.rec.ResumedNs != 0 {
		addNote(r, "ranks were paused for %v because their host had no lease, and went on %v ago",
			nanoseconds(w.rec.PausedNs).Round(time.Second), nanoseconds(s.core.ClockNs-w.rec.ResumedNs).Round(time.Second))
	}
}

// describePredecessors says why a world starts no rank; empty if it has no predecessors.
func (s *State) describePredecessors(rec *musterv1.WorldRecord) string {
	var hosts []string
	advice := ""
	for _, p := range rec.Predecessors {
		h := s.hostOfPredecessor(p)
		if h == nil {
			continue
		}
		hosts = append(hosts, h.name)
		if !s.hostRecord(h).isAlive() {
			advice = "; if the machine is off, 'muster cordon " + h.name + " --powered-off' ends that wait"
		} else if s.isOfEarlierAgent(h)(p) {
			advice = "; if the earlier agent of " + h.name + " has no programs left, 'muster cordon " + h.name + " --powered-off' ends that wait"
		}
	}
	switch {
	case len(hosts) > 0:
		return "no rank starts until its earlier runs on " + printNames(hosts) + " are paused or have ended" + advice
	case len(rec.Predecessors) == 0:
		return ""
	case rec.Predecessors[0].Restore != musterv1.Predecessor_RESTORE_UNSPECIFIED:
		return "no rank starts until its earlier runs, which a restore may have forgotten, are paused or have ended"
	}
	return "no rank starts until its earlier runs are paused or have ended"
}
