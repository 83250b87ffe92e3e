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

// deterministic encodes equal messages as equal bytes.
var deterministic = proto.MarshalOptions{Deterministic: true}

// fieldWriter encodes the fields of a message, which must be written in the order of their numbers.
// Zero values are left out, as protobuf does.
type fieldWriter struct {
	buf   []byte
	fault bool // a field cannot be encoded; buf is useless
}

// number writes an integer, a bool (0 or 1) or an enum.
func (w *fieldWriter) number(number protowire.Number, v uint64) {
	if v != 0 {
		w.tag(number, protowire.VarintType)
		w.varint(v)
	}
}

func (w *fieldWriter) tag(number protowire.Number, typ protowire.Type) {
	w.varint(protowire.EncodeTag(number, typ))
}

// varint is faster than protowire.AppendVarint, which the compiler does not inline: most numbers
// take one byte.
func (w *fieldWriter) varint(v uint64) {
	if v < 0x80 {
		w.buf = append(w.buf, byte(v))
		return
	}
	w.buf = protowire.AppendVarint(w.buf, v)
}

// text writes a string, which must be UTF-8.
func (w *fieldWriter) text(number protowire.Number, text string) {
	w.fault = w.fault || !utf8.ValidString(text)
	if text != "" {
		w.tag(number, protowire.BytesType)
		w.varint(uint64(len(text)))
		w.buf = append(w.buf, text...)
	}
}

func (w *fieldWriter) bytes(number protowire.Number, b []byte) {
	if len(b) != 0 {
		w.tag(number, protowire.BytesType)
		w.varint(uint64(len(b)))
		w.buf = append(w.buf, b...)
	}
}

// wrap turns everything after buf[:start] into one field.
func (w *fieldWriter) wrap(start int, number protowire.Number) {
	var head [16]byte
	h := protowire.AppendTag(head[:0], number, protowire.BytesType)
	w.buf = slices.Insert(w.buf, start, protowire.AppendVarint(h, uint64(len(w.buf)-start))...)
}

func (w *fieldWriter) message(number protowire.Number, m proto.Message) {
	start := len(w.buf)
	b, err := deterministic.MarshalAppend(w.buf, m)
	if err != nil {
		w.fault = true
		return
	}
	w.buf = b
	w.wrap(start, number)
}

// timeouts writes what message would, but faster. Unknown fields are kept.
func (w *fieldWriter) timeouts(number protowire.Number, t *musterv1.Timeouts) {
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
	w.wrap(start, number)
}

// fieldReader decodes the fields of a message in the order of their numbers. A field that is not
// next counts as absent.
type fieldReader struct {
	left  []byte
	fault bool // a field is malformed; what was read is useless
}

// done reports whether the whole message was read without a fault.
func (r *fieldReader) done() bool { return !r.fault && len(r.left) == 0 }

// next consumes the tag of a field if that is next.
func (r *fieldReader) next(number protowire.Number, typ protowire.Type) bool {
	n, t, size := protowire.ConsumeTag(r.left)
	if n != number || t != typ || size < 0 {
		return false
	}
	r.left = r.left[size:]
	return true
}

func (r *fieldReader) consume(size int) {
	if size < 0 {
		r.fault, size = true, len(r.left)
	}
	r.left = r.left[size:]
}

func (r *fieldReader) number(number protowire.Number) uint64 {
	if !r.next(number, protowire.VarintType) {
		return 0
	}
	v, size := protowire.ConsumeVarint(r.left)
	r.consume(size)
	return v
}

// bytes returns a part of the encoded message.
func (r *fieldReader) bytes(number protowire.Number) []byte {
	if !r.next(number, protowire.BytesType) {
		return nil
	}
	v, size := protowire.ConsumeBytes(r.left)
	r.consume(size)
	return v
}

// text is bytes for a string, which must be UTF-8.
func (r *fieldReader) text(number protowire.Number) []byte {
	v := r.bytes(number)
	r.fault = r.fault || !utf8.Valid(v)
	return v
}

// more reports whether a field of bytes, or a message, is next.
func (r *fieldReader) more(number protowire.Number) bool {
	ahead := *r
	return ahead.next(number, protowire.BytesType)
}

func (r *fieldReader) message(number protowire.Number, m proto.Message) {
	b := r.bytes(number) // also after a fault, so that a loop ends
	r.fault = r.fault || proto.Unmarshal(b, m) != nil
}
