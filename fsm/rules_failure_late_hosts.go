package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A host is late for a world if its machine has just started, and still lacks the Unix user or a
// directory of that world. A directory service or a network file system may need minutes. Only the
// host can tell for how long that excuse holds. Afterwards it reports a missing user or path, as in
// rules_failure_restart_hosts.go.
//
// The refusal of a late host never fails a world, and uses no restart. The host stays open for
// other worlds. The world leaves its late hosts alone for a pause, and then tries again. Each pause
// is twice as long as the last. The start timeout waits meanwhile, and so does the time limit
// unless other ranks run.
//
// A refused place keeps its host, and so its turn before later worlds. It moves in four cases:
//
//   - Another host has room at present, and has not been late for the world.
//   - It is not place 0. Other ranks run then, and are patient only while their world is Pending.
//   - It lacks GPUs that its host has yet to offer: see missesGPUs.
//   - It no longer fits its host, whose agent has joined again since the order.
//
// For example, the only host refuses a world at 0 s, 2 s and 6 s. Its /home is mounted at 10 s, so
// the world starts at 14 s. With a second host that has room, the world starts there at 0 s.
//
// Script in testdata: hosts_late.txt.

const (
	firstLatePauseNs, lastLatePauseNs = 2 * second, 30 * second
	// growthLatePauseNs is the pause of an elastic world that runs without its late hosts. Each try
	// would stop its ranks.
	growthLatePauseNs = 120 * second
	// maxLateHosts bounds the hosts that a world lists. It may try a further one again at once.
	maxLateHosts = 4096
)

// IsLateFor reports whether a world avoids the host with a number, since its machine is starting.
func IsLateFor(w *musterv1.WorldRecord, host uint32) bool {
	return w.LateHosts.GetIsPausing() && wasLateFor(w, host)
}

// wasLateFor reports whether a host has refused a world as late since that world was last Live.
func wasLateFor(w *musterv1.WorldRecord, host uint32) bool {
	return slices.Contains(w.LateHosts.GetHosts(), host)
}

// lateHostsOf returns the hosts that w could have if they were not late. It omits the hosts that w
// avoids for another reason, so that callers can add the lists.
func (s *State) lateHostsOf(w *world) (hosts []*host) {
	if !w.rec.LateHosts.GetIsPausing() {
		return nil
	}
	avoided := slices.Concat(s.hostsWithoutUser(w), s.hostsWithoutPath(w), s.hostsAvoidedByName(w))
	asks := DemandOf(w.rec)
	for _, number := range w.rec.LateHosts.Hosts {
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
	p, hasHost := w.places.Get(placeOf(w.rec, rec.rank))
	if !hasHost {
		return false
	}
	h := s.hostAt(p.Host)
	if !wasLateFor(w.rec, p.Host) {
		text := "host " + h.name + " has just started, and is not ready for it: " + clip(exit.Failure)
		s.emitWorld(w, musterv1.Event_KIND_HOST_LATE, clip(text))
	}
	s.noteLateHost(w, h, exit)
	released := s.leavesLateHost(w, p) && s.hostRefused(w, slot, rec, exit)
	if !released {
		s.unassignRank(w, slot, rec) // retryLateHosts orders it again
	}
	s.touch(w) // its time limit may stand still
	return true
}

// leavesLateHost reports whether a refused place should get another host.
func (s *State) leavesLateHost(w *world, p *musterv1.PlaceRecord) bool {
	if p.Place != 0 || !s.stillFits(w, p) {
		return true
	}
	_, endOfPlace := RanksOf(w.rec, 0)
	if s.mayRunAny(w, endOfPlace, Size(w.rec.Spec)) {
		return false // They would have to start again, to meet rank 0 elsewhere.
	}
	const noFailureLimit = maxEarlierCauses + 1
	return s.hostAt(p.Host).missesGPUs(w.rec) || s.hasOtherHost(w, p, noFailureLimit)
}

// noteLateHost makes w avoid h. A pause begins unless one is running.
func (s *State) noteLateHost(w *world, h *host, exit *musterv1.Exit) {
	if IsLateFor(w.rec, h.rec.Number) {
		return
	}
	late := &musterv1.LateHosts{}
	proto.Merge(late, w.rec.LateHosts)
	if !late.IsPausing {
		late.IsPausing = true
		late.PauseNs = min(max(2*late.PauseNs, firstLatePauseNs), lastLatePauseNs)
		late.UntilNs = s.core.ClockNs + late.PauseNs
	}
	if !wasLateFor(w.rec, h.rec.Number) && len(late.Hosts) < maxLateHosts {
		late.Hosts = append(late.Hosts, h.rec.Number)
	}
	late.Reason = clip("on " + h.name + ", " + clip(exit.Failure))
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.LateHosts = late })
	s.armTimer(TimerLateHosts, w.rec)
}

// onlyAwaitsLateHost reports whether w pauses for a late host, and no program of it runs meanwhile.
func (s *State) onlyAwaitsLateHost(w *world) bool {
	return w.rec.LateHosts.GetIsPausing() && !s.mayRunAny(w, 0, Size(w.rec.Spec))
}

// lateHostsDeadline returns when the pause of a world ends.
func (s *State) lateHostsDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	return rec.LateHosts.GetUntilNs(), rec.LateHosts.GetIsPausing()
}

// retryLateHosts ends the pause of w, and orders the refused ranks that have kept their hosts.
func (s *State) retryLateHosts(w *world) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.LateHosts.IsPausing = false
		if w.isLive() {
			rec.LateHosts = nil
		}
	})
	s.scheduleSpawns(w)
	s.touch(w)
}

// settleLateHosts changes the record of a world that has become Live. It forgets its late hosts,
// unless it is elastic and would grow onto them at once.
func (s *State) settleLateHosts(rec *musterv1.WorldRecord) {
	if rec.Spec.GetElastic() != nil && rec.LateHosts.GetIsPausing() {
		rec.LateHosts.UntilNs = s.core.ClockNs + growthLatePauseNs
	} else {
		rec.LateHosts = nil
	}
}

// endOfLatePause points to the end of a world's latest pause; nil if it has had none.
func endOfLatePause(rec *musterv1.WorldRecord) *int64 {
	if rec.LateHosts == nil {
		return nil
	}
	return &rec.LateHosts.UntilNs
}

// fitsLateHosts reports whether the late hosts of a world are within their bounds. late may be nil.
func (s *State) fitsLateHosts(late *musterv1.LateHosts) bool {
	return len(late.GetHosts()) <= maxLateHosts &&
		len(late.GetReason()) <= maxText &&
		len(late.ProtoReflect().GetUnknown()) == 0 &&
		s.isDeadline(late.GetUntilNs()) &&
		isSpanUpTo(late.GetPauseNs(), lastLatePauseNs)
}
