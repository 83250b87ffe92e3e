package fsm_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestMergeExec(t *testing.T) {
	const (
		command = `program: "old" args: "x" `
		a, key  = `variables {key: "A" value: "1"} `, `secrets {name: "KEY" sealed: "k"} `
		rest    = `ready_join: true devices_per_proc: 2 master_port: 7 stop_signal: 10 `
		dir     = `working_directory: "/srv" `
	)
	have := &musterv1.Exec{}
	require.NoError(t, prototext.Unmarshal([]byte(command+a+key+rest+dir+`secrets {name: "LOST"}`), have))
	before := proto.CloneOf(have)
	canKeep := func(v *musterv1.SecretVariable) bool { return v.Sealed != nil }
	for request, merged := range map[string]string{
		`exec {}`:               command + a + key + rest + dir,
		`exec {program: "new"}`: `program: "new" ` + a + key + rest + dir,
		`exec {variables {key: "A" value: "2"} variables {key: "0"}}`: command + `variables {key: "0"} variables {key: "A" value: "2"} ` + key + rest + dir,
		`exec {variables {key: "KEY"}}`:                               command + a + `variables {key: "KEY"} ` + rest + dir,
		`exec {secrets {name: "A"}}`:                                  command + `secrets {name: "A"} ` + key + rest + dir,
		`exec {} unset_variables: ["A", "KEY"]`:                       command + rest + dir,
		`exec {} reset_fields: "working_directory"`:                   command + a + key + rest,
		`exec {master_port: 7} reset_fields: "master_port"`:           command + a + key + rest + dir,
	} {
		q, want := &musterv1.RestartRequest{}, &musterv1.Exec{}
		require.NoError(t, prototext.Unmarshal([]byte(request), q))
		require.NoError(t, prototext.Unmarshal([]byte(merged), want))
		got, dropped, err := fsm.MergeExec(have, q, canKeep)
		require.NoError(t, err)
		require.True(t, proto.Equal(want, got), "%s: %v", request, got)
		require.Equal(t, []string{"LOST"}, dropped)
		require.True(t, proto.Equal(before, have))
	}

	many := &musterv1.Exec{}
	for i := range fsm.MaxSecrets {
		many.Secrets = append(many.Secrets, &musterv1.SecretVariable{Name: fmt.Sprint("S", i)})
	}
	for refusal, q := range map[string]*musterv1.RestartRequest{
		`has no variable "B"`: {UnsetVariables: []string{"B"}},
		"no program":          {ResetFields: []string{"program"}},
		"65 secret variables": {Exec: many},
	} {
		_, _, err := fsm.MergeExec(have, q, canKeep)
		require.ErrorContains(t, err, refusal)
	}
}
