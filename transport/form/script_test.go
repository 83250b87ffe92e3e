package form

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// requireVerdict checks that an error has a text, or that there is none if the text is empty.
func requireVerdict(t *testing.T, want string, err error, request string) {
	t.Helper()
	if want == "" {
		require.NoError(t, err, request)
	} else {
		require.ErrorContains(t, err, want, request)
	}
}

func checkWorldText(t *testing.T, fields string) error {
	spec := &musterv1.WorldSpec{}
	require.NoError(t, prototext.Unmarshal([]byte(`world: "w" shape {dims: 2} `+fields), spec))
	return Check(&musterv1.UpsertWorldRequest{Meta: &musterv1.RequestMeta{Id: make([]byte, randomID)}, Spec: spec})
}

// checkJobText checks a job with the roles p and q.
func checkJobText(t *testing.T, fields, p, q string) error {
	spec := &musterv1.JobSpec{}
	roles := ` roles {name: "p" world {shape {dims: 1} ` + p + `}} roles {name: "q" world {shape {dims: 1} ` + q + `}}`
	require.NoError(t, prototext.Unmarshal([]byte(`job: "j" `+fields+roles), spec))
	return Check(&musterv1.SubmitJobRequest{Meta: &musterv1.RequestMeta{Id: make([]byte, randomID)}, Spec: spec})
}

func TestScript_IsStoredAndNamed(t *testing.T) {
	const stored, named, plain = ` environment {script: "echo"}`, `exec {program: "sh" args: "a.sh" script: "a.sh"}`, `exec {program: "sh"}`
	const misnamed = `exec {program: "sh" args: "./a.sh" script: "a.sh"}`
	for fields, want := range map[string]string{
		named + stored: "",
		`exec {program: "a.sh" script: "a.sh"}` + stored: "",
		named + ` environment {sealed: "from a node"}`:   "",
		named: "has no stored script",
		named + ` environment {variables: "A=1\0" sealed: "ignored"}`: "has no stored script",
		plain + stored:    "the command does not use it",
		stored:            "the command does not use it",
		misnamed + stored: "is not part of the command",
		`exec {program: "mpirun" args: "a.py" script: "a.py" mpirun: true}` + stored: "use --upload",
	} {
		requireVerdict(t, want, checkWorldText(t, fields), fields)
	}
	require.NoError(t, checkJobText(t, stored, plain, named))
	require.ErrorContains(t, checkJobText(t, "", plain, named), "has no stored script")
	require.ErrorContains(t, checkJobText(t, stored, plain, plain), "the command does not use it")
	require.ErrorContains(t, checkJobText(t, stored, named, misnamed), "role q")

	full := &musterv1.Environment{Script: make([]byte, fsm.MaxEnvironment)}
	require.NoError(t, environment(full))
	full.Variables = []byte("A=\x00")
	require.ErrorContains(t, environment(full), "at most 102400")
}
