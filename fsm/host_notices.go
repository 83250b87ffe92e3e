package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Programs learn through their hosts that they are to be preempted, or that their time limit is
// near. The leader reads that from the state whenever it delivers orders, so a notice is not lost
// with a session or a leader.

// Notices returns what the programs of a host must know; nil if none of them can get a notice.
func (s *State) Notices(p *musterv1.ProcRef) *musterv1.Notices {
	h := s.hostAt(p.GetRank())
	if p.GetRole() != musterv1.Role_ROLE_HOST || h == nil || s.Present(p) != p.GetIncarnation() || h.lacks(featureNotices) {
		return nil
	}
	var all *musterv1.Notices
	for _, place := range h.places {
		w := s.worlds[place.World].rec
		if !w.Spec.GetPreemptible() && w.Spec.GetWarn() == nil && w.Move == nil {
			continue
		}
		if all == nil {
			all = &musterv1.Notices{Host: p}
		}
		for rank, to := RanksOf(w, place.Place); rank < to; rank++ {
			if _, rec := s.lookup(id.Worker(w.World, rank)); rec.mayRun() {
				all.Runs = s.appendNotice(all.Runs, w, rec.order)
			}
		}
	}
	return all
}

// appendNotice appends the notice of a run, if it has one. A program that began after the warning
// gets none: it may not handle the signal yet.
func (s *State) appendNotice(to []*musterv1.Notices_Notice, w *musterv1.WorldRecord, order uint64) []*musterv1.Notices_Notice {
	deadline, preempted := noticeDeadline(w)
	if !preempted && order > w.Warned {
		return to
	}
	n := &musterv1.Notices_Notice{Order: order}
	if preempted {
		n.Preempted, n.PreemptedInNs = true, max(deadline-s.core.ClockNs, 0)
	}
	if order <= w.Warned {
		n.Warning, n.WarnSignal = w.Warned, w.Spec.GetWarn().GetSignal()
	}
	return append(to, n)
}

// announceNotices points the leader at the hosts of w.
func (s *State) announceNotices(w *world) {
	for _, p := range w.places.Values() {
		s.entry.effects.Notices = append(s.entry.effects.Notices, s.hostRecord(s.hostAt(p.Host)).ref())
	}
}
