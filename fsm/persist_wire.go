package fsm

import (
	"bytes"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Snapshots and digests consist mostly of members. Their records are encoded and decoded here
// without protobuf messages. The bytes are the ones that protobuf writes. The reader only accepts
// records as appendMember writes them, and protobuf decodes all others. The field numbers are those
// of snapshot.proto and world.proto.

// appendMember appends a Record with its field proc or detached.
func appendMember(b []byte, rec *record, lastReportNs int64, field kind) []byte {
	x := rec.extras()
	w := fieldWriter{buf: b}
	start := len(w.buf)

	w.text(1, rec.world())
	w.number(2, uint64(rec.role()))
	w.number(3, uint64(rec.rank))
	w.number(4, rec.incarnation)
	w.wrap(start, 1)

	w.bytes(2, []byte(rec.nonce()))
	w.text(3, rec.key())
	w.text(4, rec.machine())
	w.text(5, rec.address())
	for _, l := range x.labels {
		w.message(6, l)
	}
	w.number(7, uint64(rec.mode()))
	w.number(8, uint64(rec.health))
	w.text(9, x.cause)
	w.timeouts(10, rec.timeouts)
	w.number(11, uint64(lastReportNs))
	w.number(12, x.highestOrder)
	w.number(13, protowire.EncodeBool(rec.greeted))
	w.assignment(14, rec)
	for _, a := range x.failedActors {
		w.message(15, a)
	}
	w.number(16, uint64(x.failedActorCount))
	if x.progress != nil {
		w.message(17, x.progress)
	}
	w.text(18, x.team)
	w.number(19, uint64(x.sinceMs))
	w.wrap(start, protowire.Number(field))
	if w.fault {
		panic("a member has text that is not UTF-8") // the checks of requests refuse it
	}
	return w.buf
}

// appendJoined appends an Outcome with its field join.
func appendJoined(b []byte, j *musterv1.JoinResponse) []byte {
	w := fieldWriter{buf: b}
	w.text(1, j.Proc.GetWorld())
	w.number(2, uint64(j.Proc.GetRole()))
	w.number(3, uint64(j.Proc.GetRank()))
	w.number(4, j.Proc.GetIncarnation())
	w.wrap(len(b), 1)
	w.timeouts(2, j.Timeouts)
	w.number(3, j.Generation)
	w.number(4, j.HighestOrder)
	w.number(5, j.Number)
	w.number(6, j.Epoch)
	w.number(7, uint64(j.OrphanNs))
	w.wrap(len(b), 2)
	return w.buf
}

// assignment writes what message would write for rec.assignment, but faster.
func (w *fieldWriter) assignment(number protowire.Number, rec *record) {
	if !rec.isHosted() {
		return
	}
	start, x := len(w.buf), rec.extras()
	w.number(1, uint64(rec.run))
	w.number(2, rec.order)
	w.number(3, protowire.EncodeBool(rec.claimed))
	w.number(4, x.claimNumber)
	if x.exit != nil {
		w.message(5, x.exit)
	}
	w.wrap(start, number)
}

// memberReader reads what appendMember writes. Use it from one goroutine.
type memberReader struct {
	shared   *interner
	texts    []byte             // scratch
	encoded  []byte             // timeouts of the last member
	timeouts *musterv1.Timeouts // decoded from encoded
}

// read reads a Record of a member of a world. It returns nil if body is anything else, differs from
// what appendMember writes, or has no valid seat. The caller then needs protobuf.
func (r *memberReader) read(body []byte) (rec *record, lastReportNs int64) {
	whole := fieldReader{left: body}
	proc := fieldReader{left: whole.bytes(protowire.Number(procKind))}
	ref := fieldReader{left: proc.bytes(1)}

	rec = &record{worldName: r.shared.pointerTo(ref.text(1))}
	place := id.Seat{World: rec.world(), Role: musterv1.Role(ref.number(2)), Rank: uint32(ref.number(3))}
	rec.rank = place.Rank
	rec.incarnation = ref.number(4)

	nonce := proc.bytes(2)
	key := proc.text(3)
	rec.machineName = r.shared.pointerTo(proc.text(4))
	r.texts = append(append(append(r.texts[:0], key...), proc.text(5)...), nonce...)
	rec.texts, rec.keyLength, rec.nonceLength = string(r.texts), uint16(len(key)), uint16(len(nonce))
	x := rec.extras()
	for proc.more(6) {
		x.labels = append(x.labels, &musterv1.Label{})
		proc.message(6, x.labels[len(x.labels)-1])
	}
	r.shared.labels(x.labels)
	mode := proc.number(7)
	rec.joinMode = uint8(mode)
	rec.health = musterv1.Health(proc.number(8))
	x.cause = string(proc.text(9))
	rec.timeouts = r.timeoutsOf(&proc, 10)
	lastReportNs = int64(proc.number(11))
	x.highestOrder = proc.number(12)
	rec.greeted = protowire.DecodeBool(proc.number(13))
	run := fieldReader{left: proc.bytes(14)}
	rec.run = uint8(run.number(1))
	rec.order = run.number(2)
	rec.claimed = protowire.DecodeBool(run.number(3))
	x.claimNumber = run.number(4)
	if run.more(5) {
		x.exit = &musterv1.Exit{}
		run.message(5, x.exit)
	}
	for proc.more(15) {
		x.failedActors = append(x.failedActors, &musterv1.FailedActor{})
		proc.message(15, x.failedActors[len(x.failedActors)-1])
	}
	x.failedActorCount = uint32(proc.number(16))
	if proc.more(17) {
		x.progress = &musterv1.Progress{}
		proc.message(17, x.progress)
	}
	x.team = string(proc.text(18))
	x.sinceMs = int64(proc.number(19))
	rec.setExtras(x)
	if !whole.done() || !proc.done() || !ref.done() || !run.done() || mode > math.MaxUint8 || !isSeat(place, rec.incarnation) {
		return nil, 0
	}
	return rec, lastReportNs
}

// timeoutsOf reads the timeouts of a member. Most members have those of the previous one, and share
// its message.
func (r *memberReader) timeoutsOf(proc *fieldReader, number protowire.Number) *musterv1.Timeouts {
	if !proc.more(number) {
		return nil
	}
	encoded := proc.bytes(number)
	if r.timeouts != nil && bytes.Equal(encoded, r.encoded) {
		return r.timeouts
	}
	t := &musterv1.Timeouts{}
	if proc.fault = proc.fault || proto.Unmarshal(encoded, t) != nil; !proc.fault {
		r.timeouts, r.encoded = t, append(r.encoded[:0], encoded...)
	}
	return t
}
