package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"

	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func sealedEnvironment(n byte, fingerprint string) *musterv1.Environment {
	return &musterv1.Environment{Id: bytes.Repeat([]byte{n}, 16), Sealed: fmt.Appendf(nil, "ciphertext %d", n), Fingerprint: fingerprint}
}

// submitter sends requests to a secured cluster without hosts.
type submitter struct {
	*fsmtest.Machine
	t        *testing.T
	teams    map[string]*musterv1.Caller
	requests int
}

func newSubmitter(t *testing.T) *submitter {
	m, teams := secured(fsm.DefaultSettings(), "red", "blue")
	return &submitter{Machine: m, t: t, teams: teams}
}

func (s *submitter) meta() *musterv1.RequestMeta {
	s.requests++
	return &musterv1.RequestMeta{Id: fmt.Append(nil, "request ", s.requests)}
}

func (s *submitter) job(name string, environment *musterv1.Environment) *musterv1.UpsertWorldRequest {
	return &musterv1.UpsertWorldRequest{Meta: s.meta(), ReplaceEnded: true, Spec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "p"}, Environment: environment,
	}}
}

func (s *submitter) send(team string, u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	return s.Apply(commandOf(s.teams[team], u))[0]
}

func (s *submitter) stop(name string) {
	require.Nil(s.t, s.Apply(commandOf(root, &musterv1.StopRequest{Meta: s.meta(), Worlds: []string{name}}))[0].GetRefusal())
}

// copies returns how often a state file has the ciphertext of an environment.
func (s *submitter) copies(e *musterv1.Environment) int {
	file, err := fsmtest.Encode(s.State)
	require.NoError(s.t, err)
	_, err = fsm.Decode(bytes.NewReader(file))
	require.NoError(s.t, err)
	return bytes.Count(file, e.Sealed)
}

func TestEnvironment_IsStoredOnceWhileAWorldNamesIt(t *testing.T) {
	s, first, second := newSubmitter(t), sealedEnvironment(1, "aaaa"), sealedEnvironment(2, "aaaa")
	for _, name := range []string{"a", "b"} {
		require.True(t, s.send("red", s.job(name, first)).GetUpsertWorld().GetChanged())
	}
	require.Equal(t, 1, s.copies(first))
	require.False(t, s.send("red", s.job("a", first)).GetUpsertWorld().GetChanged())
	require.Contains(t, s.send("red", s.job("a", second)).GetRefusal().GetMessage(), "differs in its environment")
	require.Zero(t, s.copies(second), "of a refused request")

	view, err := s.State.View(&musterv1.ViewRequest{Worlds: []string{"a"}})
	require.NoError(t, err)
	require.Empty(t, marshal(view.Worlds[0].Spec.Environment))
	require.NotNil(t, view.Worlds[0].Spec.Environment)

	s.stop("a")
	s.stop("b")
	again := &musterv1.UpsertWorldRequest{Meta: s.meta(), Again: true, Spec: &musterv1.WorldSpec{World: "a"}}
	require.Nil(t, s.send("red", again).GetRefusal())
	require.Nil(t, s.send("red", s.job("b", second)).GetRefusal())
	s.stop("a")
	require.Equal(t, 1, s.copies(first), "an ended world can run again")
	require.Nil(t, s.Apply(commandOf(root, &musterv1.DeleteWorldRequest{Meta: s.meta(), World: "a"}))[0].GetRefusal())
	require.Zero(t, s.copies(first), "the generation of b that had it has a successor")
	require.Equal(t, 1, s.copies(second))
}

func TestEnvironment_MustBeEncryptedWithTheSecretInUse(t *testing.T) {
	s := newSubmitter(t)
	plain := sealedEnvironment(1, "aaaa")
	plain.Variables = []byte("KEY=value\x00")
	require.Equal(t, musterv1.Reason_REASON_INVALID, s.send("red", s.job("a", plain)).GetRefusal().GetReason())
	require.Equal(t, musterv1.Reason_REASON_DROPPED, s.send("red", s.job("a", sealedEnvironment(1, "bbbb"))).GetRefusal().GetReason())
	plain.Variables, plain.Script = nil, []byte("echo")
	require.Equal(t, musterv1.Reason_REASON_INVALID, s.send("red", s.job("a", plain)).GetRefusal().GetReason())
	require.Empty(t, s.State.Environments())
}

func TestEnvironmentSpace(t *testing.T) {
	s := newSubmitter(t)
	s.teams["root"] = root
	environment := func(n byte) *musterv1.Environment { return sealedEnvironment(n, "aaaa") }
	submit := func(team, name string, n byte) string {
		return s.send(team, s.job(name, environment(n))).GetRefusal().GetMessage()
	}
	submitArray := func(name string, n byte) string {
		return s.Apply(commandOf(s.teams["red"], &musterv1.SubmitJobRequest{Meta: s.meta(), Spec: &musterv1.JobSpec{
			Job: name, Environment: environment(n),
			Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 1}}, AtOnce: 1},
			Roles: []*musterv1.RoleSpec{{Name: "task", World: s.job("", nil).Spec}},
		}}))[0].GetRefusal().GetMessage()
	}
	half := make([]byte, 512<<20) // Nothing reads it, so it takes no memory.

	require.Empty(t, submit("red", "a", 1))
	s.State.InflateEnvironment(environment(1).Id, half[len(environment(2).Sealed):])
	require.Empty(t, submitArray("sweep", 2), "it fits exactly")
	require.Contains(t, submit("red", "b", 3), "those of your jobs may take 512")
	require.Contains(t, submitArray("b", 3), "those of your jobs may take 512")

	require.Empty(t, submit("blue", "c", 4))
	s.State.InflateEnvironment(environment(4).Id, half)
	require.Contains(t, submit("root", "d", 5), "those of the cluster may take 1")

	require.Empty(t, submit("red", "e", 2), "it is stored already")
	s.stop("sweep-0")
	require.NotZero(t, s.State.Generation("sweep-1"))
	s.stop("a")
	again := &musterv1.UpsertWorldRequest{Meta: s.meta(), Again: true, Spec: &musterv1.WorldSpec{World: "a"}}
	require.Nil(t, s.send("red", again).GetRefusal())

	s.stop("a")
	require.Regexp(t, "deleting your ended jobs.*one copy$", submit("red", "b", 3))
	s.Apply(commandOf(s.teams["red"], &musterv1.DeleteWorldRequest{Meta: s.meta(), World: "a"}))
	require.Empty(t, submit("red", "b", 3))
	require.NoError(t, s.State.CheckEnds())
}

// An older release may have stored more than the bound allows.
func TestEnvironmentSpace_RefusesNoRestore(t *testing.T) {
	need.Long(t, "test-long")
	s := newSubmitter(t)
	sealed := make([]byte, fsm.MaxEnvironment)
	var ids [][]byte
	var submissions []*musterv1.Command
	for i := range 1<<30/len(sealed) + 1 {
		e := sealedEnvironment(1, "aaaa")
		e.Id = fmt.Appendf(nil, "%16d", i)
		ids = append(ids, e.Id)
		submissions = append(submissions, commandOf(root, s.job(fmt.Sprint("w", i), e)))
	}
	for entry := range slices.Chunk(submissions, 256) {
		for _, out := range s.Apply(entry...) {
			require.Nil(t, out.GetRefusal())
		}
	}
	for _, id := range ids {
		s.State.InflateEnvironment(id, sealed)
	}
	file, err := fsmtest.Encode(s.State)
	require.NoError(t, err)
	s.State, err = fsm.Decode(bytes.NewReader(file)) // a restore has the same loader and checks
	require.NoError(t, err)
	require.NoError(t, s.State.CheckEnds())
	refusal := s.send("red", s.job("new", sealedEnvironment(2, "aaaa"))).GetRefusal()
	require.Contains(t, refusal.GetMessage(), "those of the cluster may take 1")
}

func TestStoredScript_StaysWithItsProgramAndWord(t *testing.T) {
	const refused = "(refused)"
	for update, want := range map[string]string{
		`exec {args: ["a.py", "--lr", "2"]}`:                     "a.py",
		`exec {program: "python" args: "a.py"}`:                  "a.py",
		`exec {program: "torchrun" args: "a.py" script: "a.py"}`: "a.py",
		`exec {program: "torchrun" args: "a.py"}`:                "",
		`exec {args: "b.py"}`:                                    "",
		`exec {} reset_fields: "script"`:                         "",
		`exec {args: "b.py" script: "b.py"}`:                     refused,
	} {
		s := newSubmitter(t)
		u := s.job("a", sealedEnvironment(1, "aaaa"))
		u.Spec.Exec = &musterv1.Exec{Program: "python", Args: []string{"a.py"}, Script: "a.py"}
		require.Nil(t, s.send("red", u).GetRefusal())
		q := &musterv1.RestartRequest{}
		require.NoError(t, prototext.Unmarshal([]byte(`world: "a" all: true merge: true `+update), q))
		q.Meta = s.meta()
		refusal := s.Apply(commandOf(s.teams["red"], q))[0].GetRefusal()
		if want == refused {
			require.Contains(t, refusal.GetMessage(), "cannot get a stored script")
			continue
		}
		require.Nil(t, refusal, update)
		view, err := s.State.View(&musterv1.ViewRequest{Worlds: []string{"a"}})
		require.NoError(t, err)
		require.Equal(t, want, view.Worlds[0].Spec.Exec.Script, update)
	}
}

func TestNumbered_GetsAFreeName(t *testing.T) {
	s := newSubmitter(t)
	for _, name := range []string{"train", "train-3"} {
		require.Nil(t, s.send("blue", s.job(name, nil)).GetRefusal())
	}
	u := s.job("train", nil)
	u.Numbered = true
	require.Equal(t, "train-4", s.send("red", u).GetUpsertWorld().GetWorld(), "another team has the prefix, and the next number")
	require.Equal(t, "train-4", s.send("red", u).GetUpsertWorld().GetWorld(), "a retry")
	u.Meta = s.meta()
	require.Equal(t, "train-5", s.send("red", u).GetUpsertWorld().GetWorld(), "an equal job")
}
