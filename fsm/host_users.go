package fsm

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// Only a host knows its Unix users, and a directory service may not list them. So a world learns
// from refusals which hosts lack its user, and avoids those until it is Live. An elastic one
// goes on avoiding them, since it would grow onto them again and again.

const (
	featureUnixUsers    = "unix-users"   // it knows SpawnOrder.UnixUser
	featureUnprivileged = "unprivileged" // it runs no program as root

	// maxHostsWithoutUser is the number of refusals at which a world gives up.
	maxHostsWithoutUser = 256
)

// withUserFeature adds to the needs of a world what its owner implies.
func withUserFeature(needs []string, rec *musterv1.WorldRecord) []string {
	switch {
	case rec.UnixUser != "":
		return append(slices.Clip(needs), featureUnixUsers)
	case rec.Unprivileged:
		return append(slices.Clip(needs), featureUnprivileged)
	}
	return needs
}

// fitsUser checks the parts of a world's record that concern its Unix user.
func (s *State) fitsUser(w *musterv1.WorldRecord) bool {
	return (w.UnixUser == "" || IsUnixUser(w.UnixUser)) && len(w.HostsWithoutUser) <= maxHostsWithoutUser && s.areDrawn(w.OwnerSerial)
}

// LacksUser reports whether the host with a number has refused the Unix user of a world.
func LacksUser(w *musterv1.WorldRecord, host uint32) bool {
	return slices.Contains(w.HostsWithoutUser, host)
}

// lacksUser reports whether an exit is such a refusal.
func lacksUser(w *world, exit *musterv1.Exit) bool { return exit.GetNoUser() && w.rec.UnixUser != "" }

// hostLacksUser applies that a host did not start a rank for want of the Unix user. The place goes
// to another host, and the world fails if the others are too few. It returns false if only the rank
// has failed.
func (s *State) hostLacksUser(w *world, slot Slot, rec *record, exit *musterv1.Exit) (handled bool) {
	h := s.hostOf(w, rec.rank)
	if h == nil {
		return false
	}
	if !LacksUser(w.rec, h.rec.Number) && len(w.rec.HostsWithoutUser) < maxHostsWithoutUser {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.HostsWithoutUser = append(wrec.HostsWithoutUser, h.rec.Number) })
	}
	if len(w.rec.HostsWithoutUser) < maxHostsWithoutUser && s.fitsOtherHosts(w) {
		return s.hostRefused(w, slot, rec, exit)
	}
	reason := clip(fmt.Sprintf("too few hosts can run programs as the Unix user %s: on %s, %s", w.rec.UnixUser, h.name, clip(exit.Failure)))
	if n := len(w.rec.HostsWithoutUser); n > 1 {
		reason = clip(fmt.Sprintf("%s; %s refused it, too", reason, plural(uint32(n-1), "other host")))
	}
	s.unassign(w, slot, rec)
	s.blame(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, reason))
	s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: reason}), false, 0, reason)
	return true
}

// fitsOtherHosts reports whether the hosts that may have the Unix user could run w if they were
// idle. Those that are closed count, since they may return.
func (s *State) fitsOtherHosts(w *world) bool {
	asks, ranks := DemandOf(w.rec), 0
	for _, h := range unsorted(nil, s.pool.hosts) {
		if _, suits := asks.suits(h); suits && h.admits(w.rec) && h.closed != isLostHost && !LacksUser(w.rec, h.rec.Number) {
			ranks += asks.ranksIn(h, h.offered())
		}
	}
	return ranks >= int(minSize(w.rec.Spec))
}

// hostsWithoutUser returns the hosts that w could have if they had its Unix user.
func (s *State) hostsWithoutUser(w *world) (hosts []*host) {
	for _, number := range w.rec.HostsWithoutUser {
		if h := s.hostAt(number); h != nil && h.serves(w.rec.Team) && h.admits(w.rec) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// explainUnixUser notes the hosts that w avoids.
func (s *State) explainUnixUser(r *musterv1.ExplainResponse, w *world) {
	var names []string
	for _, h := range s.hostsWithoutUser(w) {
		names = append(names, h.name)
	}
	if len(names) > 0 {
		note(r, "it avoids %s, which cannot run programs as the Unix user %s", printNames(names), w.rec.UnixUser)
	}
}
