package fsm

import (
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
