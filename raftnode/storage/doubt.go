package storage

import (
	"cmp"
	"errors"
	"maps"
	"syscall"
)

// A node in doubt may have acknowledged an entry that it no longer has. If it voted by its shorter
// log, it could elect a leader without that entry. So it follows a leader as usual, but:
//
//   - It does not vote in its stored term again, since the lost write may have been a vote.
//   - It does not vote at all until it has a bound: a position that covers whatever it has lost.
//     Package raftnode finds one by asking the other servers.
//   - With a bound, it votes only for a log that reaches the bound.
//   - It does not stand for election.
//
// The doubt ends when the node's own log reaches the bound. Raft's usual rule is then as strict.

// Position identifies a log entry.
type Position struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Compare orders two logs by their last entries, as an election does.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// Doubt records that a node may have lost its last write.
type Doubt struct {
	// Cause describes the torn write.
	Cause string `json:"cause"`
	// Bound is nil until it is known.
	Bound *Position `json:"bound,omitempty"`
	// Heard is the newest log that has answered, while there is no bound and no leader.
	Heard Position `json:"heard,omitzero"`
	// Holder is a node whose log reached the bound or Heard. HolderHasVote reports whether it can
	// stand.
	Holder        string `json:"holder,omitempty"`
	HolderHasVote bool   `json:"holder_has_vote,omitempty"`
	// Known is never nil in an open store.
	Known *KnownNodes `json:"known,omitempty"`
}

// KnownNodes are those that a node in doubt asks. They only become more during a doubt, whereas
// the file of addresses follows the log.
type KnownNodes struct {
	Addresses map[string]string `json:"addresses"` // by node name
	// MayLackMore is set if no record of the log's end has limited the loss to one write.
	MayLackMore bool `json:"may_lack_more,omitempty"`
}

// Knowing returns a copy of the doubt with further nodes.
func (d *Doubt) Knowing(addresses map[string]string) *Doubt {
	next := *d
	next.Known = &KnownNodes{Addresses: map[string]string{}}
	if d.Known != nil {
		maps.Copy(next.Known.Addresses, d.Known.Addresses)
		next.Known.MayLackMore = d.Known.MayLackMore
	}
	maps.Copy(next.Known.Addresses, addresses)
	return &next
}

// Allows reports whether a log that ends at last has all that the node may have lost. A nil Doubt
// allows every log.
func (d *Doubt) Allows(last Position) bool {
	if d == nil {
		return true
	}
	return d.Bound != nil && last.Compare(*d.Bound) >= 0
}

// SetDoubt replaces the stored doubt. Nil ends it.
func (s *Store) SetDoubt(d *Doubt) error {
	return s.changeIdentity(func(id *Identity) { id.Doubt = d })
}

// nobody is a candidate that is not a server.
const nobody = "nobody"

// restoreBallot makes up for a lost write of the term or the vote. With the store wal, that may be
// the last write to raft.db although the node has acknowledged many entries of that term since.
func (s *Store) restoreBallot(recordedTerm uint64) error {
	_, logTerm, err := s.LastEntry()
	snapshot, _ := s.snapshots.newest()
	if reached := max(recordedTerm, logTerm, snapshot.Term); err == nil && reached > s.Term() {
		err = s.votes.SetUint64(currentTermKey, reached)
	}
	if err != nil {
		return err
	}
	return s.spendVote()
}

// spendVote keeps the node from voting in its stored term, also after its doubt has ended.
func (s *Store) spendVote() error {
	term := s.Term()
	if s.votes.votedTerm == term {
		return nil
	}
	return errors.Join(s.votes.SetUint64(lastVoteTermKey, term), s.votes.Set(lastVoteCandKey, []byte(nobody)))
}

// AcceptLoss ends the wait of a stopped node that is in doubt. The cluster may then lose the write
// in question. If a newer log than its own has answered, the node still waits for that one, until
// the next call. It returns the doubt, or nil if there was none.
func AcceptLoss(dir string) (*Doubt, error) {
	unlock, err := lockDir(dir, syscall.LOCK_EX)
	if err != nil {
		return nil, err
	}
	defer unlock()
	id, err := readExistingIdentity(dir)
	if err != nil || id.Doubt == nil {
		return nil, err
	}
	if id.Doubt.Bound != nil {
		id.Doubt.Heard, id.Doubt.Holder = Position{}, ""
	}
	id.Doubt.Bound = new(id.Doubt.Heard)
	return id.Doubt, id.save(dir)
}
