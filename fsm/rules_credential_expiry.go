package fsm

import (
	"cmp"
	"crypto/sha256"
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

// calendar converts cluster time to wall time, for display. The two drift apart while there is no
// leader, and each event has both. A calendar stays valid when the State changes.
type calendar struct {
	clockNs, wallMs int64 // of the last entry
	events          []*musterv1.Event
}

func (s *State) calendar() calendar {
	return calendar{s.core.ClockNs, s.core.WallMs, s.events.cluster}
}

// unixMs returns the wall time at a past cluster time, by the next event of the same leader.
func (c calendar) unixMs(ns int64) int64 {
	const millisecond = int64(time.Millisecond)
	if len(c.events) == 0 || ns > c.events[len(c.events)-1].ClockNs {
		return c.wallMs + (ns-c.clockNs)/millisecond
	}
	i, _ := slices.BinarySearchFunc(c.events, ns, func(e *musterv1.Event, ns int64) int { return cmp.Compare(e.ClockNs, ns) })
	if i == len(c.events) || i > 0 && c.events[i].Kind == musterv1.Event_KIND_LEADER {
		i--
	}
	return c.events[i].WallMs + (ns-c.events[i].ClockNs)/millisecond
}

const (
	// BrowserSessionTime is how long a browser stays logged in.
	BrowserSessionTime = 12 * time.Hour
	// TicketTime is how long a ticket can be exchanged for a session.
	TicketTime = 5 * time.Minute

	maxOwnBrowsers = 10
	maxBrowsers    = 4096
)

// browserOf returns the session or ticket of a caller, or nil if it has ended for good. Those of
// root end with the secret that opened them.
func (s *State) browserOf(c *musterv1.Caller) *musterv1.BrowserRecord {
	rec, ok := s.access.browsers.Get(string(c.GetBrowser()))
	if now := s.core.Security; !ok || s.core.ClockNs >= rec.UntilNs ||
		rec.Caller.Kind == musterv1.Caller_KIND_ROOT && rec.Fingerprint != now.GetFingerprint() && rec.Fingerprint != now.GetPrevious() {
		return nil
	}
	return rec
}

// permitOpenBrowser lets no session prolong itself: only a ticket opens another one.
func (s *State) permitOpenBrowser(r Rights, q *musterv1.OpenBrowserRequest) *musterv1.Refusal {
	if own := s.browserOf(r.caller); own != nil && own.Ticket && !q.GetTicket() {
		return nil
	} else if own != nil {
		return notAllowed("cannot log in with a session; give a token, or run 'muster ui'")
	}
	return r.need(r.has(roleReader) && !r.is(musterv1.Caller_KIND_UNSPECIFIED), "use the console", roleReader)
}

// applyOpenBrowser stores a session or a ticket. It drops expired ones, the caller's ticket, and
// the caller's oldest session if it has too many.
func (s *State) applyOpenBrowser(q *musterv1.OpenBrowserRequest) *musterv1.Outcome {
	s.draw()
	if len(q.Hash) != sha256.Size {
		return refuseField(musterv1.Reason_REASON_INVALID, "hash", "%d bytes: must be %d", len(q.Hash), sha256.Size)
	}
	if _, repeats := s.access.browsers.Get(string(q.Hash)); repeats {
		return &musterv1.Outcome{}
	}
	c := s.entry.rights.caller
	rec := &musterv1.BrowserRecord{
		Hash: q.Hash, Caller: &musterv1.Caller{Kind: c.Kind, Name: clipTo(c.Name, MaxName), Serial: c.Serial}, Ticket: q.Ticket,
		Fingerprint: s.core.Security.GetFingerprint(), Team: s.entry.rights.record.GetGrant().GetTeam(),
	}
	lifetime := BrowserSessionTime
	if q.Ticket {
		lifetime = TicketTime
	}
	rec.UntilNs, rec.UntilUnixMs = s.expiryIn(int64(lifetime))
	s.dropBrowser(c.Browser)
	var oldest *musterv1.BrowserRecord
	own, ofTeam := 0, 0
	for _, other := range s.access.browsers.Values() {
		if s.core.ClockNs >= other.UntilNs {
			s.dropBrowser(other.Hash)
			continue
		}
		if other.Team == rec.Team {
			ofTeam++
		}
		if other.Caller.Kind == c.Kind && other.Caller.Name == rec.Caller.Name {
			if own++; oldest == nil || other.UntilNs < oldest.UntilNs {
				oldest = other
			}
		}
	}
	if total := s.access.browsers.Len(); own >= maxOwnBrowsers {
		s.dropBrowser(oldest.Hash)
	} else if total >= maxBrowsers || rec.Team != "" && !WithinShare(ofTeam+1, total+1, maxBrowsers) {
		return refuse(musterv1.Reason_REASON_FULL, "%d browsers are logged in; log some out, or try again later", total)
	}
	s.access.setBrowser(rec)
	s.entry.digest.message(rec)
	return &musterv1.Outcome{}
}

func (s *State) applyCloseBrowser() *musterv1.Outcome {
	s.draw()
	s.dropBrowser(s.entry.rights.caller.GetBrowser())
	return &musterv1.Outcome{}
}
