package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Keys that Raft uses in its stable store.
var (
	currentTermKey  = []byte("CurrentTerm")
	lastVoteTermKey = []byte("LastVoteTerm")
	lastVoteCandKey = []byte("LastVoteCand")
)

// voteKey holds term and candidate of the last vote in one value.
var voteKey = []byte("MusterVote")

// errNotFound has the text by which Raft recognizes a missing key.
var errNotFound = errors.New("not found")

func isNotFound(err error) bool { return err != nil && err.Error() == errNotFound.Error() }

// voteStore stores a vote in one write. Raft writes its term first and its candidate second. After
// a crash between the two, the new term would stand beside the old candidate, and that candidate
// would get the vote without a check of its log (raft#661).
//
// Raft uses the fields on one goroutine, except for term.
type voteStore struct {
	raft.StableStore
	fence *Fence        // nil before the node starts
	term  atomic.Uint64 // the current one

	pendingTerm uint64 // of a vote whose candidate Raft has not written yet
	votedTerm   uint64 // of the last vote
	candidate   []byte // of the last vote; nil without one
}

func newVoteStore(inner raft.StableStore) (*voteStore, error) {
	s := &voteStore{StableStore: inner}
	term, err := inner.GetUint64(currentTermKey)
	if err != nil && !isNotFound(err) {
		return nil, fmt.Errorf("read the term: %w", err)
	}
	s.term.Store(term)
	vote, err := inner.Get(voteKey)
	switch {
	case err != nil && !isNotFound(err):
		return nil, fmt.Errorf("read the last vote: %w", err)
	case err != nil || len(vote) == 0:
		return s, nil
	case len(vote) < 8:
		return nil, fmt.Errorf("the last vote is damaged: %d bytes", len(vote))
	}
	s.votedTerm, s.candidate = binary.BigEndian.Uint64(vote), vote[8:]
	return s, nil
}

// SetUint64 stores the current term, or remembers the term of a vote until Set stores the vote.
func (s *voteStore) SetUint64(key []byte, v uint64) error {
	if string(key) == string(lastVoteTermKey) {
		s.pendingTerm = v
		return nil
	}
	// Raft panics if this fails. A retry keeps the process alive, so that it can report the problem.
	err := s.fence.insist("a write of the term", func() error { return s.StableStore.SetUint64(key, v) })
	if err == nil {
		s.term.Store(v)
	}
	return err
}

// Set stores a vote together with its term.
func (s *voteStore) Set(key, v []byte) error {
	if string(key) != string(lastVoteCandKey) {
		return s.StableStore.Set(key, v)
	}
	vote := append(binary.BigEndian.AppendUint64(nil, s.pendingTerm), v...)
	if err := s.fence.watch("a write of a vote", func() error { return s.StableStore.Set(voteKey, vote) }); err != nil {
		return err
	}
	s.votedTerm, s.candidate = s.pendingTerm, vote[8:]
	return nil
}

// GetUint64 returns the current term, or that of the last vote.
func (s *voteStore) GetUint64(key []byte) (uint64, error) {
	if string(key) != string(lastVoteTermKey) {
		return s.StableStore.GetUint64(key)
	}
	if s.candidate == nil {
		return 0, errNotFound
	}
	return s.votedTerm, nil
}

// Get returns the candidate of the last vote.
func (s *voteStore) Get(key []byte) ([]byte, error) {
	if string(key) != string(lastVoteCandKey) {
		return s.StableStore.Get(key)
	}
	if s.candidate == nil {
		return nil, errNotFound
	}
	return s.candidate, nil
}
