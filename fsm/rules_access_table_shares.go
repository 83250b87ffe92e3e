package fsm

import (
	"cmp"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Shares: no team can fill a table of the state, and so lock the other teams out.
//
// A team may have at most as much of a table as would remain free (WithinShare). One team alone
// gets half, the next one half of the rest, and so on. So no team can exceed its share before the
// table is half full, and until then no rule needs to count.
//
// checkShare applies this to worlds, tasks, hosts, members and remembered requests. It limits all
// callers but administrators, once two teams have identities (Rights.Shares). Identities and the
// sessions of browsers have their own checks, which apply even to a single team. The table of ended
// worlds refuses nothing: rules_world_forget.go decides which record goes.
//
// Shares protect the state. For the limits of teams in the pool, see rules_pool_teams.go.
// TestShare_NobodyFillsATable shows the rules.

// WithinShare reports whether a team would have at most as much of a table as remains free. held is
// what the team would have, and total is what all would have together.
func WithinShare(held, total, capacity int) bool { return held <= capacity-total }

// hasTeams reports whether at least two teams have identities that are not revoked.
func (s *State) hasTeams() bool { return len(s.access.unrevokedOfTeam) > 1 }

// checkShare refuses more of a table if the caller's team would exceed its share. total and ofTeam
// give the present use. ofTeam may be slow, since it is only called beyond half of the capacity.
func (s *State) checkShare(table string, more, total, capacity int, ofTeam func(team string) int) *musterv1.Outcome {
	r := s.entry.rights
	total += more
	isAtMostHalfFull := WithinShare(total, total, capacity)
	if !r.Shares || isAtMostHalfFull || WithinShare(ofTeam(r.Team)+more, total, capacity) {
		return nil
	}
	return refuse(musterv1.Reason_REASON_FULL,
		"your team would have more %s than remain free for others: end some, or wait", table)
}

// teamCounter returns a function for checkShare that counts a team's values in a map.
func teamCounter[K comparable, V any](m map[K]V, teamOf func(V) string) func(string) int {
	return func(team string) (n int) {
		for _, v := range unsorted(nil, m) {
			if teamOf(v) == team {
				n++
			}
		}
		return n
	}
}

// checkMemberShare refuses more members beyond the share of the caller's team. A world with a
// program counts with all its ranks, even before hosts run them. The check visits all worlds,
// unless the table is surely at most half full.
func (s *State) checkMemberShare(more int) *musterv1.Outcome {
	capacity := int(s.core.Settings.GetSharedMembers())
	members := s.recs.len() - len(s.free)
	atMost := members + s.hosted + more // this counts a hosted rank twice if it is a member already
	if !s.entry.rights.Shares || WithinShare(atMost, atMost, capacity) {
		return nil
	}
	total, ofTeam := 0, 0
	for _, w := range unsorted(nil, s.worlds) {
		n := max(w.members.len(), hostedRanks(w.rec.Spec))
		total += n
		if w.rec.Team == s.entry.rights.Team {
			ofTeam += n
		}
	}
	return s.checkShare("members", more, total, capacity, func(string) int { return ofTeam })
}

// checkJoinShare is checkMemberShare for a process that joins. A seat that has a holder needs no
// more room. Joins are frequent, so the check only begins when members fill half of the table.
func (s *State) checkJoinShare(m id.Seat) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil {
		return nil
	}
	members := s.recs.len() - len(s.free)
	if 2*(members+1) <= int(s.core.Settings.GetSharedMembers()) {
		return nil
	}
	return s.checkMemberShare(1)
}

// hostedRanks returns the greatest size of a world with a program; 0 for other worlds.
func hostedRanks(spec *musterv1.WorldSpec) int {
	if spec.GetExec() == nil {
		return 0
	}
	return int(MaxSize(spec))
}

// checkRequestShare refuses a request whose record would let the caller's team displace the records
// of others. Both the number of requests and the bytes of their answers count.
func (s *State) checkRequestShare() *musterv1.Outcome {
	t := &s.requests
	account := s.entry.rights.requestAccount()
	capacity := int(s.core.Settings.GetRequestTableSize())
	return cmp.Or(
		s.checkShare("recent requests", 1, len(t.byAge), capacity, func(string) int { return t.recordsByAccount[account] }),
		s.checkShare("bytes of answers", 1, t.bytes, maxRequestBytes, func(string) int { return t.bytesByAccount[account] }),
	)
}

// requestAccount returns the name under which the caller's requests count. The members and the
// users of a team have accounts of their own, so that neither can keep others from stopping a
// world.
func (r Rights) requestAccount() string {
	switch r.Role {
	case roleOperator:
		return r.Team
	case roleUser:
		return r.Team + "/users"
	}
	return r.Team + "/members"
}
