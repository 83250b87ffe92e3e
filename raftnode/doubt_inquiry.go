package raftnode

import (
	"maps"
	"slices"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// inquiry is what a node in doubt has learned from its last round of questions. Its methods have no
// effects. doubt.go explains their rules.
type inquiry struct {
	self       string // server id
	own        *musterv1.PeerLog
	asked      []string // node names
	answers    answers  // by node name
	electorate storage.Electorate
	hasWaited  bool // for spareWait
}

func endOf(log *musterv1.PeerLog) storage.Position {
	return storage.Position{Term: log.GetLastTerm(), Index: log.GetLastIndex()}
}

// mayVote reports whether a server is in the electorate.
func (q *inquiry) mayVote(w *musterv1.PeerWelcome) bool {
	_, isVoter := q.electorate.Voters[w.ServerId]
	_, mayBeVoter := q.electorate.Voters[storage.AnyServerOf(w.Name)]
	return isVoter || mayBeVoter
}

// canStand reports whether a server has a vote by its own log, as far as its release tells.
func (q *inquiry) canStand(w *musterv1.PeerWelcome) bool {
	namesNoVoters := w.Files == musterv1.PeerWelcome_FILES_UNSPECIFIED
	return slices.Contains(w.Log.GetVoters(), w.ServerId) || (namesNoVoters && q.mayVote(w))
}

// widen adds the configurations of all logs to an electorate, and what their nodes know to be
// committed.
func (q *inquiry) widen(e storage.Electorate) storage.Electorate {
	e = e.With(endOf(q.own), q.own.Voters)
	for _, w := range q.answers {
		committed := storage.Position{Term: w.Log.GetCommittedTerm(), Index: w.Log.GetCommittedIndex()}
		e = e.With(committed, w.Log.GetElectorate()).WithCommitted(committed, w.Log.GetElectorate())
		e = e.With(endOf(w.Log), w.Log.GetVoters())
	}
	return e
}

// logOf returns the log of a server; nil if it has not reported one.
func (q *inquiry) logOf(id string) *musterv1.PeerLog {
	node := storage.NodeName(id)
	if w := q.answers[node]; w.GetServerId() == id || id == storage.AnyServerOf(node) {
		return w.GetLog()
	}
	return nil
}

// mayHaveCommittedAlone reports whether this node is the only voter by its own log, or by another.
func (q *inquiry) mayHaveCommittedAlone(other *musterv1.PeerLog) bool {
	alone := []string{q.self}
	return slices.Equal(q.own.Voters, alone) || slices.Equal(other.GetVoters(), alone)
}

// counts reports whether a server's log may have a committed entry that no other one has.
func (q *inquiry) counts(w *musterv1.PeerWelcome) bool {
	return w.Log != nil && (q.mayVote(w) || leadsItsTerm(w) || q.mayHaveCommittedAlone(w.Log))
}

func leadsItsTerm(w *musterv1.PeerWelcome) bool {
	return w.Leader == w.Name && w.Log.LastTerm == w.Log.Term
}

// newest returns the server with the newest log that counts, which may be this one. Among equals it
// prefers one that can stand for election.
func (q *inquiry) newest() *musterv1.PeerWelcome {
	best := q.newestOf(q.counts)
	if q.lacksCommitted(best) { // More than one voter has lost it.
		return q.newestOf(func(w *musterv1.PeerWelcome) bool { return q.counts(w) || (w.Log != nil && !q.lacksCommitted(w)) })
	}
	return best
}

func (q *inquiry) newestOf(counts func(*musterv1.PeerWelcome) bool) *musterv1.PeerWelcome {
	best := &musterv1.PeerWelcome{Name: storage.NodeName(q.self), ServerId: q.self, Log: q.own, Files: musterv1.PeerWelcome_FILES_IN_DOUBT}
	for _, node := range slices.Sorted(maps.Keys(q.answers)) {
		w := q.answers[node]
		order := endOf(w.Log).Compare(endOf(best.Log))
		isBetter := order > 0 || (order == 0 && !q.canStand(best))
		if isBetter && counts(w) {
			best = w
		}
	}
	return best
}

func (q *inquiry) lacksCommitted(w *musterv1.PeerWelcome) bool {
	return endOf(w.Log).Compare(q.electorate.Committed) < 0
}

// missing returns the sorted names of the nodes whose logs the bound needs, and that have not
// reported them.
func (q *inquiry) missing() (nodes []string) {
	voters := q.electorate.IDs()
	if q.lacksCommitted(q.newest()) { // The lost entry may be a removal, without which those voters are still needed.
		voters = append(voters, q.own.Voters...)
	}
	for _, id := range voters {
		if id != q.self && q.logOf(id) == nil {
			nodes = append(nodes, storage.NodeName(id))
		}
	}
	for _, node := range q.asked { // also those without a vote
		w := q.answers[node]
		mayStillAnswer := w == nil && !q.hasWaited
		startsWithMore := w.GetLog() == nil && w.GetLastIndex() > q.own.LastIndex
		if (mayStillAnswer || startsWithMore) && q.mayHaveCommittedAlone(nil) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// confirmsLeader reports whether a leader has answered, and most of its voters are in its term.
func (q *inquiry) confirmsLeader() bool {
	for _, leader := range q.answers {
		if leader.Log == nil || !leadsItsTerm(leader) {
			continue
		}
		followers := 0
		for _, id := range leader.Log.Voters {
			if q.logOf(id).GetTerm() == leader.Log.Term {
				followers++
			}
		}
		if followers > len(leader.Log.Voters)/2 {
			return true
		}
	}
	return false
}
