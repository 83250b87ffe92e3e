package fsm

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Credentials that expire: identities with a lifetime, invitations, and the sessions of browsers.
//
// Such a credential has two deadlines, and ends at the first:
//
//	deadline             is compared with               ends
//	date (UntilUnixMs)   the wall clock of the last     the credential, while the clock says so
//	                     entry                          (isOverdue)
//	cluster time         the cluster clock              the credential for good, and the sessions
//	(UntilNs)                                           of its members (isValidByClusterTime)
//
// The cluster clock stands still while the servers are down, but a date passes then too. The wall
// clock may be wrong, though. So no rule stores that a date has passed, and the credential works
// again once the clock is right. Cluster time never runs ahead of the calendar, so a deadline on
// that clock is final. Under the rules of version 1, credentials had no dates.
//
// The cluster refuses an agent whose credential has ended, and then loses its host. The text of
// that loss names the credential (lostHostText).
//
// The scripts lifetime.txt, lifetime_hosts.txt, lifetime_causes.txt and lifetime_causes_v1.txt in
// testdata show the rules, and TestBrowser_Ends shows those of browsers.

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

// dateAfter adds a duration to a date. It adds 2 ms more, since both the duration and the wall
// clock of an entry are rounded down. It never returns 0, which means no date.
func dateAfter(unixMs, ns int64) int64 {
	return cmp.Or(unixMs+ns/nsPerMs+2, -1)
}

// isValidIdentity reports whether an identity exists, and is neither revoked nor expired.
func (s *State) isValidIdentity(rec *musterv1.AccessRecord) bool {
	return s.isValidByClusterTime(rec) && !s.isOverdue(rec)
}

// isValidByClusterTime reports whether an identity exists, and has not ended for good. Its date may
// have passed.
func (s *State) isValidByClusterTime(rec *musterv1.AccessRecord) bool {
	if rec == nil || rec.RevokedBy != "" {
		return false
	}
	return rec.UntilNs == 0 || s.core.ClockNs < rec.UntilNs
}

// isOverdue reports whether the date of a credential has passed.
func (s *State) isOverdue(e expiring) bool {
	return e.GetUntilUnixMs() != 0 && s.core.WallMs >= e.GetUntilUnixMs()
}

// timeLeft returns the nanoseconds until the first deadline of a credential; negative after it. The
// result means nothing for an identity without a lifetime.
func (s *State) timeLeft(e expiring) int64 {
	leftNs := e.GetUntilNs() - s.core.ClockNs
	if e.GetUntilUnixMs() == 0 {
		return leftNs
	}
	// A wrong clock may be so far from the date that nanoseconds overflow. So the time to the date is
	// bounded on both sides before it is converted.
	toDateMs := e.GetUntilUnixMs() - s.core.WallMs
	if toDateMs > leftNs/nsPerMs {
		return leftNs
	}
	return min(leftNs, max(toDateMs, -maxTTL/nsPerMs)*nsPerMs)
}

// refuseOverdue refuses an identity whose date has passed. The text shows how long ago that was, so
// that a reader can recognize a wrong clock. The refusal is not final, so agents and members keep
// trying.
func (s *State) refuseOverdue(rec *musterv1.AccessRecord) *musterv1.Refusal {
	return unknownCaller(false,
		"the access of %s has expired, %v ago by the leader's clock; ask an operator for a new invitation",
		rec.Name, s.ageText(-s.timeLeft(rec)))
}

// dateCredentials gives a date to the credentials of version 1, which have only cluster times. Each
// keeps the time that it has left at nowUnixMs.
func (s *State) dateCredentials(nowUnixMs int64) {
	date := func(untilNs int64) int64 { return dateAfter(nowUnixMs, untilNs-s.core.ClockNs) }
	for _, rec := range s.access.byName.Values() {
		hasDeadline := rec.UntilNs != 0 || rec.Invitation != nil
		if !s.isValidByClusterTime(rec) || !hasDeadline {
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
		s.putBrowser(rec)
	}
}

// Hosts whose credentials have ended.

// lostHostText returns why a host no longer responds. observed describes the silence or the failed
// connection. If the cluster refuses the host's credential, the first case that fits applies:
//
//   - The host was silent before the credential expired: the text is observed alone.
//   - The credential has not ended for good: the text is observed and the refusal.
//   - Otherwise the text is the refusal alone.
func (s *State) lostHostText(h *host, observed string) string {
	if !s.follows(lostHostNamesRefusal) {
		return s.lostHostTextOfExpiry(h, observed)
	}
	why := s.whyHostIsRefused(h)
	if why == "" {
		return observed
	}
	owner := s.access.get(h.rec.Owner)
	// A living host may be late once, so it counts as silent after two intervals.
	silentNs := s.lastReport.at(h.slot) + 2*s.hostRecord(h).timeouts.GetReportIntervalNs()
	// After the expiry timeLeft is negative, so the clock plus timeLeft is the time of the expiry.
	wasSilentBeforeExpiry := !s.isValidIdentity(owner) && silentNs < s.core.ClockNs+s.timeLeft(owner)
	switch {
	case wasSilentBeforeExpiry:
		return observed
	case s.isValidByClusterTime(owner): // the end of the session is not known, so the machine may have failed too
		return observed + ", and " + why
	}
	return why
}

// lostHostTextOfExpiry is lostHostText under earlier rules. Version 2 knows only the expiry of an
// identity, and names it even if the host had died before. Version 1 names no credential.
func (s *State) lostHostTextOfExpiry(h *host, observed string) string {
	owner := s.access.get(h.rec.Owner)
	if !s.follows(lostHostNamesExpiry) || owner == nil || s.isValidIdentity(owner) {
		return observed
	}
	expired := "the access of " + groupOf(owner.Name) + " has expired"
	if s.isValidByClusterTime(owner) { // the session was still accepted, so the machine may have failed too
		return observed + ", and " + expired
	}
	return expired
}

// whyHostIsRefused returns why the credential with which a host has joined no longer lets it join.
// The text is empty if the credential still works, or if the host has no identity.
func (s *State) whyHostIsRefused(h *host) string {
	owner := s.access.get(h.rec.Owner)
	if owner == nil {
		return ""
	}
	name := groupOf(h.rec.Owner)
	hasLostToken := owner.Credential == nil && owner.LoginSerial == 0 // a new invitation has dropped the expired one
	switch {
	case !s.isValidIdentity(owner), hasLostToken:
		return "the access of " + name + " has expired"
	case owner.Grant.Role != roleHost && owner.Grant.Role != roleOperator:
		return name + " no longer has the role host"
	case owner.Certificate == "" && owner.Credential.GetSerial() > s.hostRecord(h).incarnation: // stored after the join
		return "the token of " + name + " was replaced"
	}
	return ""
}

// The sessions of browsers. A caller opens a session directly, or makes a ticket that a browser
// exchanges for one.

const (
	// BrowserSessionTime is how long a browser stays logged in.
	BrowserSessionTime = 12 * time.Hour
	// TicketTime is how long a ticket can be exchanged for a session.
	TicketTime = 5 * time.Minute

	// These bound the sessions and tickets of one caller, and of all callers.
	maxOwnBrowsers = 10
	maxBrowsers    = 4096
)

// browserOf returns the session or ticket of a caller; nil if it has none, or if that has ended for
// good. The sessions of root and of Unix logins end when the secret that opened them is retired.
func (s *State) browserOf(c *musterv1.Caller) *musterv1.BrowserRecord {
	rec, ok := s.access.browsers.Get(string(c.GetBrowser()))
	if !ok || s.core.ClockNs >= rec.UntilNs {
		return nil
	}
	security := s.core.Security
	isSecretRetired := rec.Fingerprint != security.GetFingerprint() && rec.Fingerprint != security.GetPrevious()
	restsOnSecret := rec.Caller.Kind == musterv1.Caller_KIND_ROOT || rec.Caller.UnixLogin != nil
	if restsOnSecret && isSecretRetired {
		return nil
	}
	return rec
}

// permitOpenBrowser lets a reader open a session or make a ticket. A browser can only exchange its
// ticket for a session, so no session prolongs itself.
func (s *State) permitOpenBrowser(r Rights, q *musterv1.OpenBrowserRequest) *musterv1.Refusal {
	shown := s.browserOf(r.caller)
	switch {
	case shown == nil:
		hasCredential := !r.isKind(musterv1.Caller_KIND_UNSPECIFIED)
		return r.permitIf(r.hasRole(roleReader) && hasCredential, "use the console", roleReader)
	case shown.Ticket && !q.GetTicket():
		return nil
	}
	return notAllowed("cannot log in with a session; give a token, or run 'muster ui'")
}

// applyOpenBrowser stores a session or a ticket. First it drops the caller's ticket and all expired
// records. A caller that has too many records loses the one that would expire first.
func (s *State) applyOpenBrowser(q *musterv1.OpenBrowserRequest) *musterv1.Outcome {
	s.draw()
	if len(q.Hash) != sha256.Size {
		return refuseField(musterv1.Reason_REASON_INVALID, "hash", "%d bytes: must be %d", len(q.Hash), sha256.Size)
	}
	if _, isRetry := s.access.browsers.Get(string(q.Hash)); isRetry {
		return &musterv1.Outcome{}
	}
	c := s.entry.rights.caller
	rec := &musterv1.BrowserRecord{
		Hash: q.Hash,
		// Omits Rank, Address, Browser.
		Caller:      &musterv1.Caller{Kind: c.Kind, Name: clipTo(c.Name, MaxName), Serial: c.Serial, UnixLogin: c.UnixLogin},
		Ticket:      q.Ticket,
		Fingerprint: s.core.Security.GetFingerprint(),
		Team:        s.entry.rights.record.GetGrant().GetTeam(),
	}
	lifetime := BrowserSessionTime
	switch {
	case q.Ticket:
		lifetime = TicketTime
	case c.UnixLogin != nil: // nothing checks its group during the session
		lifetime = loginBrowserTime
	}
	rec.UntilNs, rec.UntilUnixMs = s.expiryIn(int64(lifetime))

	s.dropBrowser(c.Browser)
	s.dropExpiredBrowsers()
	ofTeam, ofCaller, firstToExpire := s.countBrowsersLike(rec)
	total := s.access.browsers.Len()
	exceedsShare := rec.Team != "" && !WithinShare(ofTeam+1, total+1, maxBrowsers)
	switch {
	case ofCaller >= maxOwnBrowsers:
		s.dropBrowser(firstToExpire.Hash)
	case total >= maxBrowsers || exceedsShare:
		return refuse(musterv1.Reason_REASON_FULL, "%d browsers are logged in; log some out, or try again later", total)
	}
	s.putBrowser(rec)
	return &musterv1.Outcome{}
}

// dropExpiredBrowsers drops the sessions and tickets that have expired by cluster time.
func (s *State) dropExpiredBrowsers() {
	for _, rec := range s.access.browsers.Values() {
		if s.core.ClockNs >= rec.UntilNs {
			s.dropBrowser(rec.Hash)
		}
	}
}

// countBrowsersLike counts the sessions and tickets of the team and of the caller of rec. It also
// returns the caller's record that expires first; nil if the caller has none.
func (s *State) countBrowsersLike(rec *musterv1.BrowserRecord) (ofTeam, ofCaller int, first *musterv1.BrowserRecord) {
	for _, other := range s.access.browsers.Values() {
		if other.Team == rec.Team {
			ofTeam++
		}
		if other.Caller.Kind == rec.Caller.Kind && other.Caller.Name == rec.Caller.Name {
			ofCaller++
			if first == nil || other.UntilNs < first.UntilNs {
				first = other
			}
		}
	}
	return ofTeam, ofCaller, first
}

// applyCloseBrowser ends the session or ticket through which the caller has sent the request.
func (s *State) applyCloseBrowser() *musterv1.Outcome {
	s.draw()
	s.dropBrowser(s.entry.rights.caller.GetBrowser())
	return &musterv1.Outcome{}
}

// From cluster time to dates.

// calendar converts cluster time to wall time. The two clocks drift apart while there is no leader,
// and each event has both. A calendar stays valid when the State changes.
type calendar struct {
	clockNs, wallMs int64 // of the last entry
	events          []*musterv1.Event
}

func (s *State) calendar() calendar {
	return calendar{s.core.ClockNs, s.core.WallMs, s.events.cluster}
}

// unixMs returns the wall time at a past cluster time, for display. It counts back from the next
// event, or from the last entry if no event follows. If the next event begins the term of another
// leader, it counts from the event before.
func (c calendar) unixMs(ns int64) int64 {
	if len(c.events) == 0 || ns > c.events[len(c.events)-1].ClockNs {
		return c.wallMs + (ns-c.clockNs)/nsPerMs
	}
	i, _ := slices.BinarySearchFunc(c.events, ns, func(e *musterv1.Event, ns int64) int {
		return cmp.Compare(e.ClockNs, ns)
	})
	isOfSameLeader := i < len(c.events) && c.events[i].Kind != musterv1.Event_KIND_LEADER
	if !isOfSameLeader && i > 0 {
		i--
	}
	return c.events[i].WallMs + (ns-c.events[i].ClockNs)/nsPerMs
}
