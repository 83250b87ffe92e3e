package fsm

import (
	"cmp"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// WithinShare is the rule by which teams share a table: a team may hold at most as much as is still
// free. held is what the team would have, and total what all would have together. One team alone
// gets half, and each further team finds room.
func WithinShare(held, total, capacity int) bool { return held <= capacity-total }

// hasTeams reports whether there are teams to share among.
func (s *State) hasTeams() bool { return len(s.access.teams) > 1 }

// addCount changes a count, and drops one that becomes 0.
func addCount(counts map[string]int, team string, by int) {
	if counts[team] += by; counts[team] == 0 {
		delete(counts, team)
	}
}

// checkShare refuses more of a table if the caller's team would exceed its share. held may be slow:
// no team can exceed its share before the table is half full.
func (s *State) checkShare(table string, more, total, capacity int, held func(team string) int) *musterv1.Outcome {
	r := s.entry.rights
	if total += more; !r.Shares || WithinShare(total, total, capacity) || WithinShare(held(r.Team)+more, total, capacity) {
		return nil
	}
	return refuse(musterv1.Reason_REASON_FULL, "your team would have more %s than remain free for others: end some, or wait", table)
}

// countOf returns a function that counts the values of a map that belong to a team.
func countOf[K comparable, V any](m map[K]V, teamOf func(V) string) func(string) int {
	return func(team string) (n int) {
		for _, v := range unsorted(nil, m) {
			if teamOf(v) == team {
				n++
			}
		}
		return n
	}
}

// checkMemberShare refuses more members. It counts the worlds that hosts will run as complete, and
// visits all worlds unless the table is surely less than half full.
func (s *State) checkMemberShare(more int) *musterv1.Outcome {
	atMost := s.recs.len() - len(s.free) + s.hosted + more
	if !s.entry.rights.Shares || WithinShare(atMost, atMost, int(s.core.Settings.GetSharedMembers())) {
		return nil
	}
	total, held := 0, 0
	for _, w := range unsorted(nil, s.worlds) {
		n := max(w.members.len(), hostedRanks(w.rec.Spec))
		if total += n; w.rec.Team == s.entry.rights.Team {
			held += n
		}
	}
	return s.checkShare("members", more, total, int(s.core.Settings.GetSharedMembers()), func(string) int { return held })
}

// checkJoinShare is checkMemberShare for one that joins. Joins are frequent, so it only begins to
// count when half of the members are there.
func (s *State) checkJoinShare(m id.Seat) *musterv1.Outcome {
	if _, present := s.lookup(m); present != nil || 2*(s.recs.len()-len(s.free)+1) <= int(s.core.Settings.GetSharedMembers()) {
		return nil
	}
	return s.checkMemberShare(1)
}

// hostedRanks returns the most ranks of a world with a program; 0 for other worlds.
func hostedRanks(spec *musterv1.WorldSpec) int {
	if spec.GetExec() == nil {
		return 0
	}
	return int(MaxSize(spec))
}

// account returns the name under which the caller's requests count. The members and the users of a
// team have their own, so that neither can keep others from stopping a world.
func (r Rights) account() string {
	switch r.Role {
	case roleOperator:
		return r.Team
	case roleUser:
		return r.Team + "/users"
	}
	return r.Team + "/members"
}

// checkRequestShare refuses a request whose record would let the caller's team displace those of
// others.
func (s *State) checkRequestShare() *musterv1.Outcome {
	t, account := &s.requests, s.entry.rights.account()
	return cmp.Or(
		s.checkShare("recent requests", 1, len(t.oldest), int(s.core.Settings.GetRequestTableSize()), func(string) int { return t.held[account] }),
		s.checkShare("bytes of answers", 1, t.bytes, maxRequestBytes, func(string) int { return t.heldBytes[account] }),
	)
}

// surplusEnded returns the index of the ended world to forget first: the oldest of the team that
// has the most. If most of those are completed tasks, it is the oldest of these, so that a large
// array displaces neither its own failures nor everything else.
func (s *State) surplusEnded() int {
	everyTeam, greatest := !s.hasTeams(), most(s.endedOfTeam)
	belongs := func(team string) bool { return everyTeam || s.endedOfTeam[team] == greatest }
	var all, tasks int
	for _, team := range unsortedKeys(s.endedOfTeam) {
		if belongs(team) {
			all, tasks = all+s.endedOfTeam[team], tasks+s.endedTasks[team]
		}
	}
	return slices.IndexFunc(s.ended, func(rec *musterv1.WorldRecord) bool {
		return belongs(rec.Team) && (2*tasks <= all || isCompletedTask(rec))
	})
}

func isCompletedTask(rec *musterv1.WorldRecord) bool {
	return rec.GetReplica().GetIsTask() && rec.GetCondition().GetStatus() == musterv1.Status_STATUS_COMPLETED
}
