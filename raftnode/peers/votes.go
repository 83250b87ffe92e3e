package peers

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// In hashicorp/raft, a server refuses a candidate that its configuration does not list as a voter.
// A server without a vote does not stand for election. If the leader dies during a change of the
// voters, either may affect the server with the newest log. Then no candidate can win, even with a
// majority (Ongaro's dissertation, 4.1 and 4.2.2). isNewVoter, awaitDemotion and awaitFirstCommit
// prevent that.

// commitPollInterval separates two checks of whether an entry is committed.
const commitPollInterval = time.Millisecond

var errNoVote = errors.New("this server has no vote")

func (t *Transport) isVoter() bool {
	return slices.Contains(t.network.cfg.Voters(), string(t.LocalAddr()))
}

// isNewVoter reports whether a candidate was promoted by an entry that this node lacks. Only
// voters stand for election, so a newer log is enough to show that.
func (n *Network) isNewVoter(candidate []byte, last position) bool {
	return !slices.Contains(n.cfg.Voters(), string(candidate)) && n.isNewer(last)
}

// isNewer reports whether a log that ends at last is newer than that of this node, or may be.
func (n *Network) isNewer(last position) bool {
	index, term, err := n.cfg.Storage.LastEntry()
	return err != nil || cmp.Or(cmp.Compare(last.term, term), cmp.Compare(last.index, index)) > 0
}

// holdBack delays entries that could leave the newest log on a server without a vote.
func (t *Transport) holdBack(receiver raft.ServerID, req *raft.AppendEntriesRequest) error {
	if err := t.awaitFirstCommit(receiver, req); err != nil {
		return err
	}
	return t.awaitDemotion(receiver, req)
}

// awaitFirstCommit delays uncommitted entries for a server without a vote, until the leader has
// committed one in its term. An earlier leader may have begun to promote that server, and need its
// vote. With a later term in its log, the server would deny that vote, and not stand itself.
func (t *Transport) awaitFirstCommit(receiver raft.ServerID, req *raft.AppendEntriesRequest) error {
	const anyIndex = 0
	hasUncommitted := len(req.Entries) > 0 && req.Entries[len(req.Entries)-1].Index > req.LeaderCommitIndex
	if !hasUncommitted || t.isCommitted(anyIndex, req.Term) {
		return nil
	}
	if voters := t.network.cfg.Voters; voters == nil || slices.Contains(voters(), string(receiver)) {
		return nil
	}
	return t.awaitCommit(anyIndex, req.Term)
}

// awaitDemotion delays an entry that leaves its receiver without a vote, until the leader has
// applied it. Before the commit, which does not depend on it, the receiver may have to stand.
func (t *Transport) awaitDemotion(receiver raft.ServerID, req *raft.AppendEntriesRequest) error {
	for _, e := range req.Entries {
		if !isConfiguration(e) || e.Index <= req.LeaderCommitIndex || hasVote(receiver, e) {
			continue
		}
		// A new leader does not know the commit index yet, and a later entry may give the vote.
		if e.Term < req.Term && slices.Contains(t.network.cfg.Voters(), string(receiver)) {
			continue
		}
		if err := t.awaitCommit(e.Index, req.Term); err != nil {
			return err
		}
	}
	return nil
}

// awaitCommit waits until isCommitted holds, for at most rpcTimeout.
func (t *Transport) awaitCommit(index, term uint64) error {
	deadline := time.Now().Add(rpcTimeout)
	for !t.isCommitted(index, term) {
		// A deposed leader sends heartbeats until this returns, which prevents an election.
		if time.Now().After(deadline) || t.network.cfg.Leader() != t.network.cfg.Self.Name {
			return errors.New("the entries are not committed yet, and their receiver has no vote")
		}
		select {
		case <-time.After(commitPollInterval):
		case <-t.closed:
			return raft.ErrTransportShutdown
		}
	}
	return nil
}

// isCommitted reports whether the leader of a term has applied its log up to an index.
func (t *Transport) isCommitted(index, term uint64) bool {
	at := t.committed.Load()
	return at != nil && at.term == term && at.index >= index
}

func hasVote(server raft.ServerID, configuration *raft.Log) bool {
	return slices.ContainsFunc(raft.DecodeConfiguration(configuration.Data).Servers, func(s raft.Server) bool {
		return s.ID == server && s.Suffrage == raft.Voter
	})
}
