package version_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/version"
)

func TestCurrent_IsThatOfTheRules(t *testing.T) {
	require.Equal(t, fsm.MachineVersion, version.Current)
}

func TestNeeded_OfRequests(t *testing.T) {
	request := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "w", OnFailure: 250, Needs: []string{}}}
	needed, _ := version.Needed(request)
	require.EqualValues(t, 1, needed)
	request.Spec.Needs = []string{"fencing"}
	needed, field := version.Needed(request)
	require.EqualValues(t, 2, needed)
	require.Equal(t, "spec.needs", field)
}

// TestNeeded_OfListsAndEnums uses a schema of its own, since no request has such fields yet.
func TestNeeded_OfListsAndEnums(t *testing.T) {
	schema := &descriptorpb.FileDescriptorProto{}
	require.NoError(t, prototext.Unmarshal([]byte(`name: "t.proto" syntax: "proto3"
		enum_type {name: "E" value {name: "NONE" number: 0} value {name: "OLD" number: 1} value {name: "NEW" number: 200}}
		message_type {name: "M"
			field {name: "parts" number: 1 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".M"}
			field {name: "kinds" number: 2 label: LABEL_REPEATED type: TYPE_ENUM type_name: ".E"}
			field {name: "kind" number: 3 type: TYPE_ENUM type_name: ".E"}
			field {name: "third" number: 300 type: TYPE_BOOL}}`), schema))
	file, err := protodesc.NewFile(schema, nil)
	require.NoError(t, err)
	for text, want := range map[string]struct {
		version uint32
		field   string
	}{
		`kind: OLD kinds: [OLD] parts {}`:        {1, ""},
		`kind: NEW`:                              {2, "kind"},
		`parts {} parts {kinds: [OLD, NEW]}`:     {2, "parts.kinds"},
		`kind: NEW parts {parts {third: true}} `: {3, "parts.parts.third"},
	} {
		m := dynamicpb.NewMessage(file.Messages().Get(0))
		require.NoError(t, prototext.Unmarshal([]byte(text), m))
		needed, field := version.Needed(m)
		require.Equal(t, want.version, needed, text)
		require.Equal(t, want.field, field, text)
	}
}
