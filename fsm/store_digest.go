package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// digester hashes the effects of one entry: its index, the records that it writes and drops, and
// its outcomes. It omits the times of last reports, which change with every heartbeat and follow
// from the log.
//
// It is idle until the first entry begins, so that a state can be loaded without hashing.
type digester struct {
	sum  hash.Hash // nil: idle
	buf  []byte
	word [8]byte // a local one would be allocated for each number
	// A command changes the record of a world many times, and only the last one needs hashing.
	worlds []*world
}

func (d *digester) begin(previous [32]byte, index uint64) {
	if d.sum == nil {
		d.sum = sha256.New()
	}
	d.sum.Reset()
	d.sum.Write(previous[:])
	d.number(index)
}

func (d *digester) number(n uint64) {
	binary.LittleEndian.PutUint64(d.word[:], n)
	d.sum.Write(d.word[:])
}

func (d *digester) message(m proto.Message) {
	if d.sum != nil {
		d.encoded(deterministic.MarshalAppend(d.buf[:0], m))
	}
}

// world notes that the record of w has changed.
func (d *digester) world(w *world) {
	if d.sum != nil && !w.undigested {
		w.undigested, d.worlds = true, append(d.worlds, w)
	}
}

// takeWorlds returns the worlds that have changed, in the order of their first changes.
func (d *digester) takeWorlds() []*world {
	worlds := d.worlds
	d.worlds = nil
	for _, w := range worlds {
		w.undigested = false
	}
	return worlds
}

func (d *digester) flushWorlds() {
	for _, w := range d.takeWorlds() {
		d.message(&musterv1.Record{Body: &musterv1.Record_World{World: w.rec}})
	}
}

// member hashes a member of a world.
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

// encoded hashes b, which reuses d.buf, and its length.
func (d *digester) encoded(b []byte, err error) {
	if err != nil {
		panic(err) // invalid UTF-8, which the checks of requests refuse
	}
	d.buf = b
	d.number(uint64(len(b)))
	d.sum.Write(b)
}

func (d *digester) dropped(kind string, key proto.Message) {
	if d.sum != nil {
		d.sum.Write([]byte(kind))
		d.message(key)
	}
}

func (d *digester) end(s *State, outcomes []*musterv1.Outcome) [32]byte {
	d.flushWorlds()
	for _, o := range outcomes {
		if j := o.GetJoin(); j != nil {
			d.encoded(appendJoined(d.buf[:0], j), nil)
		} else {
			d.message(o)
		}
	}
	d.message(s.core)
	var out [32]byte
	d.sum.Sum(out[:0])
	return out
}

// Digest returns a hash that identifies the state after the last entry. It covers the previous
// digest, the entry's Raft index and outcomes, and the records that the entry changed or dropped.
// Two replicas with equal digests at the same index have equal states, except for the times of last
// reports, and for the worlds of a command that broke a rule.
func (s *State) Digest() [32]byte { return s.digest }
