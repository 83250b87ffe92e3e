package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The digest: a hash by which replicas find out that their states have diverged.
//
// Hashing the whole state after each entry would be too slow. So the digest is a chain over the
// changes. For each entry, SHA-256 gets these inputs in this order:
//
//  1. the previous digest, and the entry's Raft index (digester.begin);
//  2. each record that the entry writes or drops, in the order of the writes;
//  3. the outcome of each command, and last the core record (digester.end).
//
// So the number and the order of writes are part of the rules, even where they lead to the same
// records. TestGolden fails if they change. There are two exceptions to step 2:
//
//   - A command changes the record of a world many times. The record is hashed only once, at the
//     end of the command. Rules before hashesWorldOncePerCommand hash each change at once.
//   - The times of last reports are omitted. They change with every heartbeat, and follow from the
//     log.
//
// Only the store_ files feed the digest. An entry that is dropped leaves it unchanged.

// Digest returns a hash that identifies the state after the last entry. It covers the previous
// digest, the entry's Raft index and outcomes, and the records that the entry changed or dropped.
// Two replicas with equal digests at the same index have equal states. The exceptions are the times
// of last reports, and the worlds of a command that broke a rule.
func (s *State) Digest() [32]byte { return s.digest }

// beginEntryDigest begins to hash the entry at a Raft index.
func (s *State) beginEntryDigest(index uint64) { s.entry.digest.begin(s.digest, index) }

// hashChangedWorlds hashes the worlds whose records the present command has changed.
func (s *State) hashChangedWorlds() { s.entry.digest.flushWorlds() }

// skipChangedWorlds leaves the worlds that the present command has changed out of the digest.
func (s *State) skipChangedWorlds() { s.entry.digest.takeWorlds() }

// endEntryDigest completes the hash of the present entry, and makes it the state's digest.
func (s *State) endEntryDigest(outcomes []*musterv1.Outcome) {
	s.digest = s.entry.digest.end(s, outcomes)
}

// digester computes the digest of one entry. It is idle until the first entry begins, so that a
// state can be loaded without hashing.
type digester struct {
	sum    hash.Hash // nil while the digester is idle
	buf    []byte    // reused for each encoding
	word   [8]byte   // reused for each number, since a local array would be allocated
	worlds []*world  // the worlds whose changed records have not been hashed yet
}

// begin starts the hash of an entry.
func (d *digester) begin(previous [32]byte, index uint64) {
	if d.sum == nil {
		d.sum = sha256.New()
	}
	d.sum.Reset()
	d.sum.Write(previous[:])
	d.number(index)
}

// message hashes a record that is written, or another message.
func (d *digester) message(m proto.Message) {
	if d.sum != nil {
		d.encoded(deterministic.MarshalAppend(d.buf[:0], m))
	}
}

// dropped hashes the removal of a record. kind names its table, and key identifies it there.
func (d *digester) dropped(kind string, key proto.Message) {
	if d.sum != nil {
		d.sum.Write([]byte(kind))
		d.message(key)
	}
}

// member hashes a member of a world or of the pool, with 0 as the time of its last report.
func (d *digester) member(rec *record) {
	if d.sum != nil {
		d.encoded(appendMember(d.buf[:0], rec, 0, procKind), nil)
	}
}

// detached hashes a Detached member.
func (d *digester) detached(rec *record) {
	if d.sum != nil {
		d.encoded(appendMember(d.buf[:0], rec, 0, detachedKind), nil)
	}
}

// world notes that the record of w has changed. flushWorlds hashes it later.
func (d *digester) world(w *world) {
	if d.sum != nil && !w.undigested {
		w.undigested = true
		d.worlds = append(d.worlds, w)
	}
}

// flushWorlds hashes the present records of the worlds that have changed.
func (d *digester) flushWorlds() {
	for _, w := range d.takeWorlds() {
		d.message(&musterv1.Record{Body: &musterv1.Record_World{World: w.rec}})
	}
}

// takeWorlds returns the worlds that have changed, in the order of their first changes, and empties
// that list.
func (d *digester) takeWorlds() []*world {
	worlds := d.worlds
	d.worlds = nil
	for _, w := range worlds {
		w.undigested = false
	}
	return worlds
}

// end hashes the remaining worlds, the outcomes and the core record, and returns the new digest.
func (d *digester) end(s *State, outcomes []*musterv1.Outcome) [32]byte {
	d.flushWorlds()
	for _, outcome := range outcomes {
		if answer := outcome.GetJoin(); answer != nil { // joins are frequent, so they are encoded by hand
			d.encoded(appendJoined(d.buf[:0], answer), nil)
		} else {
			d.message(outcome)
		}
	}
	d.message(s.core)
	var digest [32]byte
	d.sum.Sum(digest[:0])
	return digest
}

// encoded hashes the length of b, and then b. The arguments are the results of an encoder that has
// appended to d.buf[:0], so b becomes the buffer for the next one.
func (d *digester) encoded(b []byte, err error) {
	if err != nil {
		panic(err) // invalid UTF-8, which the checks of requests refuse
	}
	d.buf = b
	d.number(uint64(len(b)))
	d.sum.Write(b)
}

// number hashes n as eight bytes.
func (d *digester) number(n uint64) {
	binary.LittleEndian.PutUint64(d.word[:], n)
	d.sum.Write(d.word[:])
}
