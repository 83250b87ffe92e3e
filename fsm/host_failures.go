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
