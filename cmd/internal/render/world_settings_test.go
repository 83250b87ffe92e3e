package render

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// secretFields hold the value of a secret variable, or data about that value.
var secretFields = []string{
	"exec.secrets.value", "exec.secrets.sealed", "exec.secrets.fingerprint", "exec.secrets.sealed_for",
	"environment.variables", "environment.id", "environment.sealed", "environment.fingerprint", "environment.script",
}

// TestWorldDetails_ShowsEverySetting sets each field of a WorldSpec, and requires that the output
// changes. A new field fails here until WorldDetails prints it.
func TestWorldDetails_ShowsEverySetting(t *testing.T) {
	for name, base := range map[string]*musterv1.WorldSpec{
		"with a program":    {Exec: &musterv1.Exec{}},
		"without a program": {},
	} {
		for _, path := range leaves(base.ProtoReflect().Descriptor()) {
			field := path.String()
			if base.Exec == nil && strings.HasPrefix(field, "restart.") {
				continue // the cluster refuses such a world
			}
			t.Run(name+"/"+field, func(t *testing.T) {
				before, after := path.specs(t, base)
				if slices.Contains(secretFields, field) {
					require.Equal(t, printed(t, before, false), printed(t, after, false))
					return // the servers remove these fields, so JSON does not have them either
				}
				require.NotEqual(t, printed(t, before, false), printed(t, after, false), "world get omits the field")
				require.NotEqual(t, printed(t, before, true), printed(t, after, true), "-o json omits the field")
			})
		}
	}
}

func TestWorldDetails_HidesTokensOfAReceiver(t *testing.T) {
	for address, want := range map[string]string{
		"https://bot:opensesame@127.0.0.1/hook":  "https://127.0.0.1/…",
		"https://opensesame@127.0.0.1":           "https://127.0.0.1/…",
		"http://127.0.0.1:8000/hooks/opensesame": "http://127.0.0.1:8000/…",
		"https://127.0.0.1?token=opensesame":     "https://127.0.0.1/…",
		"https://bot:opensesame%zz@127.0.0.1/":   "(hidden)",
		"(hidden)":                               "(hidden)",
	} {
		text := printed(t, &musterv1.WorldSpec{Notify: address}, false)
		require.Regexp(t, `(?m)^Notify: +`+regexp.QuoteMeta(want)+`$`, text)
		require.NotContains(t, text, "opensesame")
	}
}

// printed returns the output of world get. Like a server, it copies the name and the timeouts from
// the spec to the view.
func printed(t *testing.T, spec *musterv1.WorldSpec, json bool) string {
	world := &musterv1.WorldView{World: spec.GetWorld(), Timeouts: spec.GetTimeouts(), Spec: spec}
	var out strings.Builder
	write := func(text *Buffer) { WorldDetails(text, &musterv1.ViewResponse{}, world) }
	require.NoError(t, Printer{Out: &out, JSON: json}.Message(world, write))
	return out.String()
}

// A fieldPath leads from a message to one of its scalar fields, or to one of a message in it.
type fieldPath []protoreflect.FieldDescriptor

func leaves(message protoreflect.MessageDescriptor) []fieldPath {
	var paths []fieldPath
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if field.Message() == nil {
			paths = append(paths, fieldPath{field})
			continue
		}
		for _, rest := range leaves(field.Message()) {
			paths = append(paths, append(fieldPath{field}, rest...))
		}
	}
	return paths
}

func (p fieldPath) String() string {
	var names []string
	for _, field := range p {
		names = append(names, string(field.Name()))
	}
	return strings.Join(names, ".")
}

// specs returns two copies of base that differ only in the field. Both have the messages on the way
// to it, so that those alone cannot change the output.
func (p fieldPath) specs(t *testing.T, base *musterv1.WorldSpec) (before, after *musterv1.WorldSpec) {
	before, after = proto.CloneOf(base), proto.CloneOf(base)
	leaf, first, second := p[len(p)-1], p.parentIn(before), p.parentIn(after)
	switch {
	case leaf.IsList():
		second.Mutable(leaf).List().Append(sample(t, leaf))
	case leaf.Enum() != nil: // the unspecified value stands for one of the others
		first.Set(leaf, protoreflect.ValueOfEnum(1))
		fallthrough
	default:
		second.Set(leaf, sample(t, leaf))
	}
	return before, after
}

// parentIn creates the messages on the way to the field, and returns the last one.
func (p fieldPath) parentIn(spec *musterv1.WorldSpec) protoreflect.Message {
	message := spec.ProtoReflect()
	for _, field := range p[:len(p)-1] {
		if field.IsList() {
			message = message.Mutable(field).List().AppendMutable().Message()
		} else {
			message = message.Mutable(field).Message()
		}
	}
	return message
}

// sample returns a value for a field that is not its default.
func sample(t *testing.T, field protoreflect.FieldDescriptor) protoreflect.Value {
	value, ok := map[protoreflect.Kind]any{
		protoreflect.BoolKind: true, protoreflect.StringKind: "sample", protoreflect.BytesKind: []byte("sample"),
		protoreflect.Int32Kind: int32(7), protoreflect.Int64Kind: int64(7),
		protoreflect.EnumKind:   protoreflect.EnumNumber(2),
		protoreflect.Uint32Kind: uint32(7), protoreflect.Uint64Kind: uint64(7),
	}[field.Kind()]
	require.True(t, ok, "add a sample of the kind %v", field.Kind())
	return protoreflect.ValueOf(value)
}
