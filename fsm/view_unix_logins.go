package fsm

import (
	"cmp"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Reads about Unix logins: the content of a token, its expiry, and the lists of rules and bars. For
// the model, see rules_access_unix_logins.go.

// maxListedBars bounds ListResponse.bars.
const maxListedBars = 1000

// MayVouch reports whether the caller may vouch for its users, and a rule exists that it can use.
func (s *State) MayVouch(r Rights) bool { return r.mayVouch() && len(s.groupRulesOf(r)) > 0 }

// Vouch returns the caller that the token of a Unix user names, and how long that token lasts.
// host has the rights with which Authorize has accepted the request. If the caller has no serial,
// this is the first login of its identity: apply the request as a command, and call Vouch again.
func (s *State) Vouch(host Rights, q *musterv1.VouchRequest) (*musterv1.Caller, time.Duration, *musterv1.Refusal) {
	rule, rec, refusal := s.admitLogin(host, q)
	if refusal != nil {
		return nil, 0, refusal
	}
	lifetime := loginTime
	if q.LifetimeNs > 0 {
		lifetime = min(lifetime, time.Duration(q.LifetimeNs))
	}
	untilNs, untilUnixMs := s.expiryIn(int64(lifetime))
	login := &musterv1.UnixLogin{
		Group: rule.Group, Voucher: host.record.GetName(), Machine: host.vouchingMachine(q),
		Number: s.core.Number, UntilNs: untilNs, UntilUnixMs: untilUnixMs,
	}
	caller := &musterv1.Caller{Kind: musterv1.Caller_KIND_IDENTITY, Name: rec.GetName(), Serial: rec.GetLoginSerial(), UnixLogin: login}
	return caller, lifetime, nil
}

// LoginHasExpired reports whether the token of a Unix login has expired. It reads the clocks of the
// last entry, so all servers agree, even if their own clocks do not.
func (s *State) LoginHasExpired(login *musterv1.UnixLogin) bool {
	return s.core.ClockNs >= login.UntilNs || s.isOverdue(login)
}

// groupRulesOf returns the rules of the teams that the caller covers, the oldest first.
func (s *State) groupRulesOf(r Rights) []*musterv1.GroupRule {
	isOfOtherTeam := func(rule *musterv1.GroupRule) bool { return !r.covers(rule.Team) }
	rules := slices.DeleteFunc(s.access.groupRules.Values(), isOfOtherTeam)
	slices.SortStableFunc(rules, func(a, b *musterv1.GroupRule) int { return cmp.Compare(a.Created, b.Created) })
	return rules
}

// barsOf returns the first bars of the teams that the caller covers, by Unix user. Without a rule
// for those teams, no bar has an effect, and the result is empty.
func (s *State) barsOf(r Rights) (bars []*musterv1.UnixBar) {
	if len(s.groupRulesOf(r)) == 0 {
		return nil
	}
	add := func(bar *musterv1.UnixBar) (hasRoom bool) {
		if bar != nil && r.covers(bar.Team) {
			bars = append(bars, bar)
		}
		return len(bars) < maxListedBars
	}
	s.access.bars.Scan(func(_ string, bar *musterv1.UnixBar) bool { return add(bar) })
	s.access.byName.Scan(func(_ string, rec *musterv1.AccessRecord) bool { return add(s.barFrom(rec)) })
	slices.SortStableFunc(bars, func(a, b *musterv1.UnixBar) int { return cmp.Compare(a.UnixUser, b.UnixUser) })
	bars = slices.CompactFunc(bars, func(a, b *musterv1.UnixBar) bool { return a.UnixUser == b.UnixUser })
	return bars[:min(len(bars), maxListedBars)]
}
