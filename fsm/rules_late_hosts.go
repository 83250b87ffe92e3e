package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A host is late for a world if its machine has just started, and still lacks the Unix user or a
// directory of that world. A directory service or a network file system may need minutes. Only the
// host can tell for how long that excuse holds. Afterwards it reports a missing user or path, as in
// rules_restart_hosts.go.
//
// The refusal of a late host never fails a world, and uses no restart. The place moves in the same
// attempt, and the host stays open for other worlds. The world avoids its late hosts for a pause,
// and may then get them again. Each pause is twice as long as the last, until the world is Live.
//
// For example, the only host refuses a world at 0 s, 2 s and 6 s. Its /home is mounted at 10 s, so
// the world starts at 14 s. With a second host that has room, the world starts there at 0 s.
//
// A place stays if another of its ranks has started. The refused rank is ordered again after the
// pause.
//
// Script in testdata: hosts_late.txt.

const (
	firstLatePauseNs, lastLatePauseNs = 2 * second, 30 * second
	// maxLateHosts bounds the hosts that a world avoids. It may try a further one again at once.
	maxLateHosts = 4096
)

// IsLateFor reports whether a world avoids the host with a number, since its machine is starting.
func IsLateFor(w *musterv1.WorldRecord, host uint32) bool {
	return slices.Contains(w.LateHosts.GetHosts(), host)
}

// lateHostsOf returns the hosts that w could have if they were not late. It omits the hosts that w
// avoids for another reason, so that callers can add the lists.
func (s *State) lateHostsOf(w *world) (hosts []*host) {
	numbers := w.rec.LateHosts.GetHosts()
	if len(numbers) == 0 {
		return nil
	}
	avoided := slices.Concat(s.hostsWithoutUser(w), s.hostsWithoutPath(w), s.hostsAvoidedByName(w))
	asks := DemandOf(w.rec)
	for _, number := range numbers {
		h := s.hostAt(number)
		isCandidate := h != nil && h.serves(w.rec.Team) && h.admits(w.rec) && asks.AllowsHost(h.name)
		if isCandidate && !slices.Contains(avoided, h) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// isLateExit reports whether an exit says that the host is late. Older rules ignore that mark.
func (s *State) isLateExit(exit *musterv1.Exit) bool {
	return exit.GetHostIsLate() && s.follows(hostsMayBeLate)
}

// hostIsLate applies the refusal of a late host. It returns false if the rank has no host.
func (s *State) hostIsLate(w *world, slot Slot, rec *record, exit *musterv1.Exit) (handled bool) {
	h := s.hostOf(w, rec.rank)
	if h == nil {
		return false
	}
	s.noteLateHost(w, h, exit)
	released := s.hostRefused(w, slot, rec, exit)
	if !released {
		s.unassignRank(w, slot, rec)
	}
	return true
}

// noteLateHost makes w avoid h. A pause begins unless one is running.
func (s *State) noteLateHost(w *world, h *host, exit *musterv1.Exit) {
	if IsLateFor(w.rec, h.rec.Number) {
		return
	}
	late := &musterv1.LateHosts{}
	proto.Merge(late, w.rec.LateHosts)
	if len(late.Hosts) == 0 {
		late.PauseNs = min(max(2*late.PauseNs, firstLatePauseNs), lastLatePauseNs)
		late.UntilNs = s.core.ClockNs + late.PauseNs
	}
	if len(late.Hosts) < maxLateHosts {
		late.Hosts = append(late.Hosts, h.rec.Number)
	}
	late.Reason = clip("on " + h.name + ", " + clip(exit.Failure))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LateHosts = late })
	s.armTimer(TimerLateHosts, w.rec)
}

// lateHostsDeadline returns when the pause of a world ends.
func (s *State) lateHostsDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	return rec.LateHosts.GetUntilNs(), len(rec.LateHosts.GetHosts()) > 0
}

// retryLateHosts ends the pause of w, and orders the refused ranks that have kept their hosts.
func (s *State) retryLateHosts(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LateHosts.Hosts, rec.LateHosts.UntilNs = nil, 0 })
	s.scheduleSpawns(w)
}

// forgetLateHosts resets the pauses of a world that is Live. An elastic world keeps a pause that is
// running, since it would otherwise grow onto those hosts at once.
func forgetLateHosts(rec *musterv1.WorldRecord) {
	isPausing := len(rec.LateHosts.GetHosts()) > 0
	if rec.Spec.GetElastic() == nil || !isPausing {
		rec.LateHosts = nil
	}
}

// fitsLateHosts reports whether the late hosts of a world are within their bounds. late may be nil.
func (s *State) fitsLateHosts(late *musterv1.LateHosts) bool {
	return len(late.GetHosts()) <= maxLateHosts &&
		len(late.GetReason()) <= maxText &&
		len(late.ProtoReflect().GetUnknown()) == 0 &&
		s.isDeadline(late.GetUntilNs()) &&
		isSpanUpTo(late.GetPauseNs(), lastLatePauseNs)
}
