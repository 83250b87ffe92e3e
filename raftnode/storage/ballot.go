package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// The stored term and vote end with a zero byte and a checksum. Releases up to v1.4.0 open such a
// file. They read only the first eight bytes of the term. They take the end of a vote for a part of
// the candidate's id, so at worst they refuse to repeat that vote.
//
// Raft stores its term at each start. So a term without a checksum shows that such a release has
// run last, and that the record of the log's end is stale.

const checksumBytes = 5

func withChecksum(value []byte) []byte {
	return binary.BigEndian.AppendUint32(append(bytes.Clone(value), 0), crc32.Checksum(value, castagnoli))
}

// cutChecksum returns a value without its checksum, and whether that matches.
func cutChecksum(stored []byte) (value []byte, matches bool) {
	value = stored[:max(0, len(stored)-checksumBytes)]
	return value, bytes.Equal(stored, withChecksum(value))
}

func isBallotKey(key []byte) bool {
	return bytes.Equal(key, currentTermKey) || bytes.Equal(key, voteKey)
}

// ballot is the term and vote of a node.
type ballot struct {
	term        uint64
	vote        []byte // its term and candidate; nil without one
	hasChecksum bool   // the term
}

func (b ballot) votedTerm() uint64 {
	if b.vote == nil {
		return 0
	}
	return binary.BigEndian.Uint64(b.vote)
}

// readBallot checks the values of raft.db.
func readBallot(values map[string][]byte) (b ballot, err error) {
	if term, isStored := values[string(currentTermKey)]; isStored {
		plain, matches := cutChecksum(term)
		b.hasChecksum = matches && len(plain) == 8
		if !b.hasChecksum && len(term) != 8 {
			return b, errors.New("the term does not match its checksum")
		}
		b.term = binary.BigEndian.Uint64(term)
	}
	if vote, isStored := values[string(voteKey)]; isStored {
		if plain, matches := cutChecksum(vote); matches {
			vote = plain
		}
		if len(vote) < 8 || bytes.IndexByte(vote[8:], 0) >= 0 { // No server id has a zero byte.
			return b, errors.New("the vote does not match its checksum")
		}
		b.vote = vote
	}
	if b.votedTerm() > b.term {
		return b, fmt.Errorf("its term is %d, but it has voted in term %d", b.term, b.votedTerm())
	}
	return b, nil
}
