package earlier

import (
	"cmp"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	musterv1 "muster/proto/muster/v1"
)

// released returns a message as the binary of the earlier release describes it.
func released(t *testing.T, name protoreflect.FullName) protoreflect.MessageDescriptor {
	b, err := os.ReadFile("testdata/5adcc2c.binpb")
	require.NoError(t, err)
	set := &descriptorpb.FileDescriptorSet{}
	require.NoError(t, proto.Unmarshal(b, set))
	files, err := protodesc.NewFiles(set)
	require.NoError(t, err)
	message, err := files.FindDescriptorByName("muster.v1." + name)
	require.NoError(t, err)
	return message.(protoreflect.MessageDescriptor)
}

type path []protoreflect.FieldDescriptor

// leaves returns the path to each field that is no message.
func leaves(message protoreflect.MessageDescriptor, above path) (all []path) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if p := append(slices.Clone(above), field); field.Message() != nil {
			all = append(all, leaves(field.Message(), p)...)
		} else {
			all = append(all, p)
		}
	}
	return all
}

func nameOf(field protoreflect.FieldDescriptor) string {
	return strings.TrimPrefix(string(field.FullName()), "muster.v1.")
}

// set gives the field at the end of an earlier path a value, in an earlier or a present message.
func set(t *testing.T, m protoreflect.Message, p path) {
	field := m.Descriptor().Fields().ByName(p[0].Name())
	if field == nil {
		field = m.Descriptor().Fields().ByName(protoreflect.Name(renamed[nameOf(p[0])]))
	}
	require.NotNil(t, field, "%s is neither carried over nor listed in dropped", nameOf(p[0]))
	require.Equal(t, p[0].Kind(), field.Kind(), nameOf(field))
	require.Equal(t, p[0].Cardinality(), field.Cardinality(), nameOf(field))
	switch {
	case field.Message() != nil && field.IsList():
		set(t, m.Mutable(field).List().AppendMutable().Message(), p[1:])
	case field.Message() != nil:
		set(t, m.Mutable(field).Message(), p[1:])
	case field.IsList():
		m.Mutable(field).List().Append(examples[field.Kind()])
	default:
		m.Set(field, examples[field.Kind()])
	}
	if was := p[0].Enum(); was != nil {
		for i := range was.Values().Len() {
			value := was.Values().Get(i)
			require.Equal(t, value.Name(), field.Enum().Values().ByNumber(value.Number()).Name())
		}
	}
}

var examples = map[protoreflect.Kind]protoreflect.Value{
	protoreflect.BoolKind: protoreflect.ValueOfBool(true), protoreflect.EnumKind: protoreflect.ValueOfEnum(2),
	protoreflect.StringKind: protoreflect.ValueOfString("text"), protoreflect.BytesKind: protoreflect.ValueOfBytes([]byte{0xff}),
	protoreflect.Uint32Kind: protoreflect.ValueOfUint32(1 << 31), protoreflect.Uint64Kind: protoreflect.ValueOfUint64(1 << 63),
	protoreflect.Int64Kind: protoreflect.ValueOfInt64(-1),
}

// TestDecodeRecord_EveryField: each field of the earlier schema arrives in the present field of its
// name and in no other, or has a reason in dropped.
func TestDecodeRecord_EveryField(t *testing.T) {
	record := released(t, "Record")
	unused := maps.Clone(dropped)
	for _, p := range leaves(record, nil) {
		old, want := dynamicpb.NewMessage(record), &musterv1.Record{}
		set(t, old, p)
		body, err := proto.Marshal(old)
		require.NoError(t, err)
		got, err := DecodeRecord(body)
		require.NoError(t, err)
		if i := slices.IndexFunc(p, func(f protoreflect.FieldDescriptor) bool { return dropped[nameOf(f)] != "" }); i >= 0 {
			delete(unused, nameOf(p[i]))
			require.LessOrEqual(t, proto.Size(got), 2*i, "%s has left more than empty messages", nameOf(p[i]))
			continue
		}
		set(t, want.ProtoReflect(), p)
		require.True(t, proto.Equal(want, got), "%s: %v, want %v", nameOf(p[len(p)-1]), got, want)
	}
	require.Empty(t, unused, "the earlier schema has no such fields")
}

func TestFrames_HaveNotChanged(t *testing.T) {
	for _, present := range []proto.Message{&musterv1.SnapshotHeader{}, &musterv1.SnapshotTrailer{}} {
		message := released(t, protoreflect.FullName(present.ProtoReflect().Descriptor().Name()))
		old, got := dynamicpb.NewMessage(message), proto.Clone(present)
		for _, p := range leaves(message, nil) {
			set(t, old, p)
			set(t, present.ProtoReflect(), p)
		}
		body, err := proto.Marshal(old)
		require.NoError(t, cmp.Or(err, proto.Unmarshal(body, got)))
		require.True(t, proto.Equal(present, got), "%v", got)
	}
}

// TestDecodeRecord_UnknownFields: a later client may have sent a field that the earlier server
// ignored and stored. It must not take effect now.
func TestDecodeRecord_UnknownFields(t *testing.T) {
	wrap := func(number protowire.Number, b []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), b)
	}
	spec, err := proto.Marshal(&musterv1.WorldSpec{World: "w", Priority: 5})
	require.NoError(t, err)
	got, err := DecodeRecord(wrap(3, wrap(4, spec)))
	require.NoError(t, err)
	require.True(t, proto.Equal(&musterv1.WorldSpec{World: "w"}, got.GetWorld().GetSpec()), "%v", got)

	for _, body := range [][]byte{nil, wrap(12, nil), wrap(3, []byte{0xff}), append(wrap(3, nil), wrap(3, nil)...), {8, 1}} {
		_, err := DecodeRecord(body)
		require.ErrorIs(t, err, errMalformed, "%x", body)
	}
}
