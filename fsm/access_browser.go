package fsm

import (
	"crypto/sha256"
	"fmt"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const (
	// BrowserSessionTime is how long a browser stays logged in.
	BrowserSessionTime = 12 * time.Hour
	// TicketTime is how long a ticket can be exchanged for a session.
	TicketTime = 5 * time.Minute

	maxOwnBrowsers = 10
	maxBrowsers    = 4096
)

// IdentifyBrowser returns the caller whose session or ticket has a hash, or nil. RightsOf checks
// its validity.
func (s *State) IdentifyBrowser(hash []byte) *musterv1.Caller {
	rec, ok := s.access.browsers.Get(string(hash))
	if !ok {
		return nil
	}
	return &musterv1.Caller{Kind: rec.Caller.Kind, Name: rec.Caller.Name, Serial: rec.Caller.Serial, Browser: rec.Hash}
}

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

func (t *accessTable) setBrowser(rec *musterv1.BrowserRecord) {
	t.browsers.Set(string(rec.Hash), rec)
	t.lastExpiryNs = max(t.lastExpiryNs, rec.UntilNs)
}

func (s *State) dropBrowser(hash []byte) {
	if rec, ok := s.access.browsers.Delete(string(hash)); ok {
		s.entry.digest.dropped("browser", rec)
	}
}

// loadBrowser checks and adds a record of a file.
func (s *State) loadBrowser(rec *musterv1.BrowserRecord) error {
	if len(rec.Hash) != sha256.Size || rec.Caller == nil || !fits(rec, 8*MaxName) || !s.isDeadline(rec.UntilNs) || s.access.browsers.Len() >= maxBrowsers {
		return fmt.Errorf("session of a browser: %w", errBounds)
	}
	s.access.setBrowser(rec)
	return nil
}
