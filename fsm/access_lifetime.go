package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A credential with a lifetime has two deadlines, and ends at the first. Its date is compared with
// the wall clock of the last entry, so it also passes while the servers are down. That clock may be
// wrong: no rule stores that a date has passed, and the credential works again once the clock is
// right. Cluster time never runs ahead of the calendar, so a deadline on that clock is final.

// expiring is the record of an identity, of an invitation, or of a browser's session.
type expiring interface {
	GetUntilNs() int64
	GetUntilUnixMs() int64
}

const nsPerMs = int64(time.Millisecond)

// expiryIn returns both deadlines of a lifetime that begins now.
func (s *State) expiryIn(lifetimeNs int64) (untilNs, untilUnixMs int64) {
	if s.follows(CredentialsExpireByDate) {
		untilUnixMs = dateAfter(s.core.WallMs, lifetimeNs)
	}
	return s.core.ClockNs + lifetimeNs, untilUnixMs
}

// dateAfter adds a duration to a date. It rounds up, since the wall clock of an entry is rounded
// down, and never returns 0, which means no date.
func dateAfter(unixMs, ns int64) int64 {
	return cmp.Or(unixMs+ns/nsPerMs+2, -1)
}

// isOverdue reports whether the date of a credential has passed.
func (s *State) isOverdue(e expiring) bool {
	return e.GetUntilUnixMs() != 0 && s.core.WallMs >= e.GetUntilUnixMs()
}

// timeLeft returns the nanoseconds until the first deadline of a credential; negative after it.
func (s *State) timeLeft(e expiring) int64 {
	left := e.GetUntilNs() - s.core.ClockNs
	if ms := e.GetUntilUnixMs() - s.core.WallMs; e.GetUntilUnixMs() != 0 && ms <= left/nsPerMs {
		left = min(left, max(ms, -maxTTL/nsPerMs)*nsPerMs)
	}
	return left
}

// lasts reports whether an identity exists, and has not ended for good.
func (s *State) lasts(rec *musterv1.AccessRecord) bool {
	return rec != nil && rec.RevokedBy == "" && (rec.UntilNs == 0 || s.core.ClockNs < rec.UntilNs)
}

// isValid reports whether an identity exists, and is neither revoked nor expired.
func (s *State) isValid(rec *musterv1.AccessRecord) bool { return s.lasts(rec) && !s.isOverdue(rec) }

// AccessExpires reports whether an identity may still expire, so that the clocks must advance.
func (s *State) AccessExpires() bool { return s.access.lastExpiryNs > s.core.ClockNs }

// WallMs returns the wall clock of the last entry, in Unix milliseconds.
func (s *State) WallMs() int64 { return s.core.WallMs }

// refuseOverdue shows how long ago a date has passed, from which a reader can tell a wrong clock.
// The refusal is not final, so agents and members keep trying.
func (s *State) refuseOverdue(rec *musterv1.AccessRecord) *musterv1.Refusal {
	return unknownCaller(false, "the access of %s has expired, %v ago by the leader's clock; ask an operator for a new invitation",
		rec.Name, nanoseconds(-s.timeLeft(rec)).Round(time.Second))
}

// dateCredentials gives a date to the credentials of version 1, which have only cluster times. Each
// keeps the time that it has left at nowUnixMs.
func (s *State) dateCredentials(nowUnixMs int64) {
	date := func(untilNs int64) int64 { return dateAfter(nowUnixMs, untilNs-s.core.ClockNs) }
	for _, rec := range s.access.byName.Values() {
		if !s.lasts(rec) || rec.UntilNs == 0 && rec.Invitation == nil {
			continue
		}
		s.updateAccess(rec, func(rec *musterv1.AccessRecord) {
			if rec.UntilNs != 0 {
				rec.UntilUnixMs = date(rec.UntilNs)
			}
			if i := rec.Invitation; i != nil {
				i.UntilUnixMs = date(i.UntilNs)
			}
		})
	}
	for _, rec := range s.access.browsers.Values() {
		rec = proto.CloneOf(rec)
		rec.UntilUnixMs = date(rec.UntilNs)
		s.access.setBrowser(rec)
		s.entry.digest.message(rec)
	}
}

// groupOf returns the name under which an identity was invited.
func groupOf(identity string) string {
	group, _, _ := strings.Cut(identity, "/")
	return group
}

// whyRefused returns why the credential with which a host has joined no longer lets it join; empty
// if it still does.
func (s *State) whyRefused(h *host) string {
	switch owner, name := s.access.get(h.rec.Owner), groupOf(h.rec.Owner); {
	case owner == nil:
	case !s.isValid(owner) || owner.Credential == nil: // a new invitation has dropped the expired one
		return "the access of " + name + " has expired"
	case !(Rights{Role: owner.Grant.Role}).has(roleHost):
		return name + " no longer has the role host"
	case owner.Certificate == "" && owner.Credential.Serial > s.hostRecord(h).incarnation:
		return "the token of " + name + " was replaced"
	}
	return ""
}

// blameRefusal returns why a host no longer responds, given what was observed. The cluster itself
// refuses an agent whose credential has ended.
func (s *State) blameRefusal(h *host, observed string) string {
	if !s.follows(lostHostNamesRefusal) {
		return s.blameExpiry(h, observed)
	}
	why, owner := s.whyRefused(h), s.access.get(h.rec.Owner)
	missedNs := s.lastReport.at(h.slot) + 2*s.hostRecord(h).timeouts.GetReportIntervalNs() // a living host may be late once
	switch {
	case why == "", !s.isValid(owner) && missedNs < s.core.ClockNs+s.timeLeft(owner):
		return observed
	case s.lasts(owner): // the end of its session is not known, so the machine may have failed, too
		return observed + ", and " + why
	}
	return why
}

// blameExpiry is blameRefusal under earlier rules. It also blames an expiry after the host's death.
func (s *State) blameExpiry(h *host, observed string) string {
	owner := s.access.get(h.rec.Owner)
	if !s.follows(lostHostNamesExpiry) || owner == nil || s.isValid(owner) {
		return observed
	}
	expired := "the access of " + groupOf(owner.Name) + " has expired"
	if s.lasts(owner) { // its session was still accepted, so the machine may have failed, too
		return observed + ", and " + expired
	}
	return expired
}

// ExpiringHosts are living hosts whose identities were invited under one name.
type ExpiringHosts struct {
	// Invited has that name, and its grant and kind of credential.
	Invited *musterv1.AccessRecord
	// Left is the time until the first of them expires; negative after its date.
	Left time.Duration
	// Hosts are their names, in no order.
	Hosts []string
}

// ExpiringHosts returns the hosts whose identities expire within some time, the most urgent first.
// It reads every host.
func (s *State) ExpiringHosts(within time.Duration) []*ExpiringHosts {
	if !s.AccessExpires() {
		return nil
	}
	var all []*ExpiringHosts
	byName := map[string]*ExpiringHosts{}
	for _, h := range unsorted(nil, s.pool.hosts) {
		owner := s.access.get(h.rec.Owner)
		if !s.lasts(owner) || owner.UntilNs == 0 || s.timeLeft(owner) > int64(within) || !s.hostRecord(h).isAlive() {
			continue
		}
		name, left := groupOf(owner.Name), time.Duration(s.timeLeft(owner))
		e := byName[name]
		if e == nil {
			e = &ExpiringHosts{Invited: cmp.Or(s.access.get(name), owner), Left: left}
			byName[name], all = e, append(all, e)
		}
		e.Left, e.Hosts = min(e.Left, left), append(e.Hosts, h.name)
	}
	slices.SortFunc(all, func(a, b *ExpiringHosts) int {
		return cmp.Or(cmp.Compare(a.Left, b.Left), cmp.Compare(a.Invited.Name, b.Invited.Name))
	})
	return all
}
