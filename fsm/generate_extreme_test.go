package fsm_test

import (
	"math/rand/v2"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// extremes are numbers near the limits of integer fields. A 32-bit field takes the low bits.
var extremes = []uint64{0, 1, 1 << 31, 1<<32 - 1, 1 << 53, 1 << 62, 1<<63 - 1, 1 << 63, 1<<64 - 1}

// Field is a scalar field of a message, or of a message in it.
type Field struct {
	of    protoreflect.Message
	field protoreflect.FieldDescriptor
}

// Fields lists the scalar fields of m and of every message in it, except for enums and bools.
func Fields(m proto.Message) []Field { return fieldsOf(nil, m.ProtoReflect()) }

func fieldsOf(list []Field, m protoreflect.Message) []Field {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case f.Kind() == protoreflect.EnumKind, f.Kind() == protoreflect.BoolKind:
		case f.Kind() != protoreflect.MessageKind:
			list = append(list, Field{m, f})
		case f.IsList():
			for i := range m.Get(f).List().Len() {
				list = fieldsOf(list, m.Get(f).List().Get(i).Message())
			}
		case m.Has(f):
			list = fieldsOf(list, m.Get(f).Message())
		}
	}
	return list
}

// Name returns the full name of the field.
func (f Field) Name() string { return string(f.field.FullName()) }

// IsNumber reports whether the field is a number, not a text or bytes.
func (f Field) IsNumber() bool {
	return f.field.Kind() != protoreflect.StringKind && f.field.Kind() != protoreflect.BytesKind
}

// SetNumber sets the field to n, or to a list that contains only n.
func (f Field) SetNumber(n uint64) {
	switch f.field.Kind() {
	case protoreflect.Uint32Kind:
		f.set(protoreflect.ValueOfUint32(uint32(n)))
	case protoreflect.Int32Kind:
		f.set(protoreflect.ValueOfInt32(int32(n)))
	case protoreflect.Int64Kind:
		f.set(protoreflect.ValueOfInt64(int64(n)))
	default:
		f.set(protoreflect.ValueOfUint64(n))
	}
}

// SetLong sets the field to a text or bytes of a given length, or to a list that contains only
// those.
func (f Field) SetLong(length int) {
	text := strings.Repeat("x", length)
	if f.field.Kind() == protoreflect.BytesKind {
		f.set(protoreflect.ValueOfBytes([]byte(text)))
	} else {
		f.set(protoreflect.ValueOfString(text))
	}
}

func (f Field) set(v protoreflect.Value) {
	if f.field.IsList() {
		list := f.of.NewField(f.field)
		list.List().Append(v)
		v = list
	}
	f.of.Set(f.field, v)
}

// SetUnknown adds an unknown field to the message that has the field.
func (f Field) SetUnknown(length int) {
	f.of.SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 1000, protowire.BytesType), make([]byte, length)))
}

// withExtreme returns a copy of a command, in which one field has a value that the checks of
// requests would refuse, or barely accept. It leaves packed ranks alone, since leaders only propose
// those of members.
func withExtreme(rng *rand.Rand, original *musterv1.Command) *musterv1.Command {
	c := proto.CloneOf(original) // it can share messages, such as its caller, with other histories
	fields := Fields(c)
	if len(fields) == 0 {
		return c
	}
	f := fields[rng.IntN(len(fields))]
	switch length := 1 << (8 + rng.IntN(10)); {
	case rng.IntN(4) == 0:
		f.SetUnknown(length)
	case f.IsNumber():
		f.SetNumber(extremes[rng.IntN(len(extremes))])
	case f.field.Name() != "runs":
		f.SetLong(length)
	}
	return c
}
