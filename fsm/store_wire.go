package fsm

import (
	"bytes"
	"math"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// State files and digests consist mostly of members, and a state may have a million. So this file
// encodes and decodes their records by hand. With protobuf messages, joins take 13 % more processor
// time (muster bench joins).
//
//   - appendMember and appendJoined write exactly the bytes that protobuf writes. The digest hashes
//     those bytes, so they must never change.
//   - memberReader accepts only the fields that appendMember writes, in that order. It rejects any
//     other encoding, and the loader then decodes the record with protobuf.
//
// The integer literals are the field numbers of snapshot.proto and the files that it imports. A new
// field of ProcRecord needs a line in both appendMember and memberReader.read. The tests in
// store_wire_test.go compare both with protobuf.
//
// A nested message begins with its length, which is unknown until its fields are written. So the
// fields come first, and fieldWriter.wrap then inserts the tag and the length before them.

// appendMember appends a Record that holds a member. field is procKind or detachedKind.
func appendMember(b []byte, rec *record, lastReportNs int64, field recordKind) []byte {
	x := rec.extras()
	w := fieldWriter{buf: b}
	start := len(w.buf)

	w.text(1, rec.world())
	w.number(2, uint64(rec.role()))
	w.number(3, uint64(rec.rank))
	w.number(4, rec.incarnation)
	w.wrap(start, 1) // ProcRecord.proc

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
	w.wrap(start, protowire.Number(field)) // Record.proc or Record.detached

	if w.fault {
		panic("a member has text that is not UTF-8") // the checks of requests refuse it
	}
	return w.buf
}

// appendJoined appends an Outcome that holds the answer to a join.
func appendJoined(b []byte, j *musterv1.JoinResponse) []byte {
	w := fieldWriter{buf: b}
	start := len(w.buf)

	w.text(1, j.Proc.GetWorld())
	w.number(2, uint64(j.Proc.GetRole()))
	w.number(3, uint64(j.Proc.GetRank()))
	w.number(4, j.Proc.GetIncarnation())
	w.wrap(start, 1) // JoinResponse.proc

	w.timeouts(2, j.Timeouts)
	w.number(3, j.Generation)
	w.number(4, j.HighestOrder)
	w.number(5, j.Number)
	w.number(6, j.Epoch)
	w.number(7, uint64(j.OrphanNs))
	w.wrap(start, 2) // Outcome.join
	return w.buf
}

// memberReader reads what appendMember writes. Use it from one goroutine.
type memberReader struct {
	shared   *interner
	texts    []byte             // buffer in which record.texts is put together
	encoded  []byte             // timeouts of the last member
	timeouts *musterv1.Timeouts // decoded from encoded
}

// read decodes a Record of procKind. It returns nil if body has another kind, another encoding than
// that of appendMember, or an invalid seat or mode. The caller must then decode body with protobuf.
func (r *memberReader) read(body []byte) (rec *record, lastReportNs int64) {
	whole := fieldReader{unread: body}                                   // a Record
	proc := fieldReader{unread: whole.bytes(protowire.Number(procKind))} // a ProcRecord
	ref := fieldReader{unread: proc.bytes(1)}                            // a ProcRef

	rec = &record{worldName: r.shared.pointerToBytes(ref.text(1))}
	role := musterv1.Role(ref.number(2))
	rec.rank = uint32(ref.number(3))
	rec.incarnation = ref.number(4)

	nonce := proc.bytes(2)
	key := proc.text(3)
	rec.machineName = r.shared.pointerToBytes(proc.text(4))
	address := proc.text(5)
	r.texts = append(r.texts[:0], key...)
	r.texts = append(r.texts, address...)
	r.texts = append(r.texts, nonce...)
	rec.texts = string(r.texts)
	rec.keyLength, rec.nonceLength = uint16(len(key)), uint16(len(nonce))

	x := rec.extras()
	for proc.isNext(6) {
		label := &musterv1.Label{}
		proc.message(6, label)
		x.labels = append(x.labels, label)
	}
	r.shared.internLabels(x.labels)
	mode := proc.number(7)
	rec.joinMode = uint8(mode)
	rec.health = musterv1.Health(proc.number(8))
	x.cause = string(proc.text(9))
	rec.timeouts = r.readTimeouts(&proc, 10)
	lastReportNs = int64(proc.number(11))
	x.highestOrder = proc.number(12)
	rec.greeted = protowire.DecodeBool(proc.number(13))

	run := fieldReader{unread: proc.bytes(14)} // an Assignment
	rec.runState = uint8(run.number(1))
	rec.order = run.number(2)
	rec.programJoined = protowire.DecodeBool(run.number(3))
	x.joinOrLeaveNumber = run.number(4)
	if run.isNext(5) {
		x.exit = &musterv1.Exit{}
		run.message(5, x.exit)
	}
	x.imageWait = uint8(run.number(410))

	for proc.isNext(15) {
		actor := &musterv1.FailedActor{}
		proc.message(15, actor)
		x.failedActors = append(x.failedActors, actor)
	}
	x.failedActorCount = uint32(proc.number(16))
	if proc.isNext(17) {
		x.progress = &musterv1.Progress{}
		proc.message(17, x.progress)
	}
	x.team = string(proc.text(18))
	x.sinceMs = int64(proc.number(19))
	rec.setExtras(x)

	hasReadAll := whole.done() && proc.done() && ref.done() && run.done()
	seat := id.Seat{World: rec.world(), Role: role, Rank: rec.rank}
	if !hasReadAll || mode > math.MaxUint8 || !isValidSeat(seat, rec.incarnation) {
		return nil, 0
	}
	return rec, lastReportNs
}

// readTimeouts reads the timeouts of a member. Most members have the same timeouts as the previous
// member, and share its message.
func (r *memberReader) readTimeouts(proc *fieldReader, field protowire.Number) *musterv1.Timeouts {
	if !proc.isNext(field) {
		return nil
	}
	encoded := proc.bytes(field)
	if r.timeouts != nil && bytes.Equal(encoded, r.encoded) {
		return r.timeouts
	}
	t := &musterv1.Timeouts{}
	proc.fault = proc.fault || proto.Unmarshal(encoded, t) != nil
	if !proc.fault {
		r.timeouts = t
		r.encoded = append(r.encoded[:0], encoded...)
	}
	return t
}

// deterministic encodes equal messages as equal bytes.
var deterministic = proto.MarshalOptions{Deterministic: true}

// fieldWriter encodes the fields of a message, which must be written in the order of their numbers.
// Zero values are left out, as protobuf does.
type fieldWriter struct {
	buf   []byte
	fault bool // a field cannot be encoded; buf is useless
}

// number writes an integer, a bool (0 or 1) or an enum.
func (w *fieldWriter) number(field protowire.Number, v uint64) {
	if v != 0 {
		w.tag(field, protowire.VarintType)
		w.varint(v)
	}
}

func (w *fieldWriter) tag(field protowire.Number, typ protowire.Type) {
	w.varint(protowire.EncodeTag(field, typ))
}

// varint writes a number. Most numbers take one byte, and skip the call of protowire.AppendVarint,
// which the compiler does not inline.
func (w *fieldWriter) varint(v uint64) {
	if v < 0x80 {
		w.buf = append(w.buf, byte(v))
		return
	}
	w.buf = protowire.AppendVarint(w.buf, v)
}

// text writes a string, which must be UTF-8.
func (w *fieldWriter) text(field protowire.Number, text string) {
	w.fault = w.fault || !utf8.ValidString(text)
	if text != "" {
		w.tag(field, protowire.BytesType)
		w.varint(uint64(len(text)))
		w.buf = append(w.buf, text...)
	}
}

func (w *fieldWriter) bytes(field protowire.Number, b []byte) {
	if len(b) != 0 {
		w.tag(field, protowire.BytesType)
		w.varint(uint64(len(b)))
		w.buf = append(w.buf, b...)
	}
}

// wrap turns the fields in buf[start:] into one nested message.
func (w *fieldWriter) wrap(start int, field protowire.Number) {
	var space [16]byte
	head := protowire.AppendTag(space[:0], field, protowire.BytesType)
	head = protowire.AppendVarint(head, uint64(len(w.buf)-start))
	w.buf = slices.Insert(w.buf, start, head...)
}

// message writes a nested message with protobuf.
func (w *fieldWriter) message(field protowire.Number, m proto.Message) {
	start := len(w.buf)
	b, err := deterministic.MarshalAppend(w.buf, m)
	if err != nil {
		w.fault = true
		return
	}
	w.buf = b
	w.wrap(start, field)
}

// timeouts writes the same bytes as the method message, but faster. It keeps unknown fields.
func (w *fieldWriter) timeouts(field protowire.Number, t *musterv1.Timeouts) {
	if t == nil {
		return
	}
	start := len(w.buf)
	w.number(1, uint64(t.ReportIntervalNs))
	w.number(2, uint64(t.LeaseNs))
	w.number(3, uint64(t.StartNs))
	w.number(4, uint64(t.EvictionNs))
	w.number(5, uint64(t.DeliveryNs))
	w.number(6, uint64(t.ProcTimeoutNs))
	w.buf = append(w.buf, t.ProtoReflect().GetUnknown()...)
	w.wrap(start, field)
}

// assignment writes the run of a hosted rank as an Assignment, without building that message.
func (w *fieldWriter) assignment(field protowire.Number, rec *record) {
	if !rec.isHosted() {
		return
	}
	x := rec.extras()
	start := len(w.buf)
	w.number(1, uint64(rec.runState))
	w.number(2, rec.order)
	w.number(3, protowire.EncodeBool(rec.programJoined))
	w.number(4, x.joinOrLeaveNumber)
	if x.exit != nil {
		w.message(5, x.exit)
	}
	w.number(410, uint64(x.imageWait))
	w.wrap(start, field)
}

// fieldReader decodes the fields of a message in the order of their numbers. A field that is not
// next counts as absent. So an unknown or misplaced field stays unread, and done returns false.
type fieldReader struct {
	unread []byte
	fault  bool // a field is malformed, so all results are useless
}

// done reports whether the whole message was read without a fault.
func (r *fieldReader) done() bool { return !r.fault && len(r.unread) == 0 }

// consumeTag reports whether a field is next, and if so consumes its tag.
func (r *fieldReader) consumeTag(field protowire.Number, typ protowire.Type) bool {
	n, t, size := protowire.ConsumeTag(r.unread)
	if n != field || t != typ || size < 0 {
		return false
	}
	r.unread = r.unread[size:]
	return true
}

// consume skips a value whose size protowire has returned. A negative size means that the value is
// malformed, and ends the message.
func (r *fieldReader) consume(size int) {
	if size < 0 {
		r.fault = true
		size = len(r.unread)
	}
	r.unread = r.unread[size:]
}

// number reads an integer, a bool or an enum.
func (r *fieldReader) number(field protowire.Number) uint64 {
	isPresent := r.consumeTag(field, protowire.VarintType)
	if !isPresent {
		return 0
	}
	v, size := protowire.ConsumeVarint(r.unread)
	r.consume(size)
	return v
}

// bytes reads bytes or an encoded message. The result shares memory with the input.
func (r *fieldReader) bytes(field protowire.Number) []byte {
	isPresent := r.consumeTag(field, protowire.BytesType)
	if !isPresent {
		return nil
	}
	v, size := protowire.ConsumeBytes(r.unread)
	r.consume(size)
	return v
}

// text reads a string, which must be UTF-8. The result shares memory with the input.
func (r *fieldReader) text(field protowire.Number) []byte {
	v := r.bytes(field)
	r.fault = r.fault || !utf8.Valid(v)
	return v
}

// isNext reports whether a field of bytes, or a message, is next. It consumes nothing.
func (r *fieldReader) isNext(field protowire.Number) bool {
	ahead := *r
	return ahead.consumeTag(field, protowire.BytesType)
}

// message decodes a nested message with protobuf. It consumes the field even after a fault, so that
// a loop over a repeated field ends.
func (r *fieldReader) message(field protowire.Number, m proto.Message) {
	b := r.bytes(field)
	r.fault = r.fault || proto.Unmarshal(b, m) != nil
}
