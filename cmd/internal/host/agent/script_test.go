package agent

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func orderWithScript(t *testing.T, word, script string) *musterv1.SpawnOrder {
	environment, err := client.NewScriptEnvironment(nil, []byte(script))
	require.NoError(t, err)
	return &musterv1.SpawnOrder{Exec: &musterv1.Exec{Script: word}, Environment: environment}
}

// copyScript runs that stage alone.
func copyScript(spec *keeper.Spec, order *musterv1.SpawnOrder, progress string) error {
	s := &rankStart{agent: &Agent{machine: machine.Local()}, spec: *spec, order: order, progress: progress}
	err := s.copyScript()
	*spec = s.spec
	return err
}

func TestScript_ReplacesItsFirstWord(t *testing.T) {
	dir := t.TempDir()
	long := "#!/bin/sh\necho $1\n" + strings.Repeat("# padding\n", 50_000)
	spec := keeper.Spec{Program: "jobs/a.sh", Args: []string{"jobs/a.sh"}}
	require.NoError(t, copyScript(&spec, orderWithScript(t, "jobs/a.sh", long), dir+"/progress"))
	output, err := exec.Command(spec.Program, spec.Args...).Output()
	require.NoError(t, err)
	require.Equal(t, "jobs/a.sh\n", string(output))
	info, err := os.Stat(dir + "/script/a.sh")
	require.NoError(t, err)
	require.Equal(t, []any{os.FileMode(0o700), int64(len(long))}, []any{info.Mode(), info.Size()})

	args := []string{"-u", ".."}
	spec = keeper.Spec{Program: "python", Args: args}
	require.NoError(t, copyScript(&spec, orderWithScript(t, "..", "pass"), dir+"/progress"))
	require.Equal(t, keeper.Spec{Program: "python", Args: []string{"-u", dir + "/script/script"}}, spec)
	require.Equal(t, "..", args[1], "the order has this list")
}

func TestScript_IsBounded(t *testing.T) {
	_, err := client.NewScriptEnvironment(nil, make([]byte, client.MaxScript+1))
	require.ErrorContains(t, err, "more than 1024 KiB")
	noise := make([]byte, 60<<10)
	_, _ = rand.Read(noise)
	_, err = client.NewScriptEnvironment(map[string]string{"A": strings.Repeat("a", 50<<10)}, noise)
	require.ErrorContains(t, err, "at most 100 KiB")

	var bomb bytes.Buffer
	w := gzip.NewWriter(&bomb)
	_, _ = w.Write(make([]byte, client.MaxScript+1))
	require.NoError(t, w.Close())
	_, err = unpackScript(bomb.Bytes())
	require.ErrorContains(t, err, "more than 1024 KiB")
	_, err = unpackScript(bomb.Bytes()[:20])
	require.ErrorContains(t, err, "damaged")

	archive, err := unpackScript(orderWithScript(t, "a.gz", bomb.String()).Environment.Script)
	require.NoError(t, err)
	require.Equal(t, bomb.Bytes(), archive, "a file that is compressed itself")
}

func TestScript_IsNotInAStoredOrder(t *testing.T) {
	order, state := orderWithScript(t, "a.sh", "echo xyzzy"), openStateDir(t)
	order.AttemptKey = []byte("xyzzy")
	rank := &client.Rank{Number: 7, Order: order}
	require.NoError(t, state.Keep(rank))
	stored, err := os.ReadFile(state.RankDir(7) + "/order")
	require.NoError(t, err)
	require.NotContains(t, string(stored), "xyzzy")
	require.Nil(t, new(Agent).withoutEnvironment(rank), "a script needs no variables")
}

func TestScript_StaysForAParkedProcess(t *testing.T) {
	order, files := orderWithScript(t, "a.py", "pass"), keeper.Scratch{Parent: t.TempDir(), ShmList: "/state/key.shm"}
	order.Exec.Standby = true
	attempt := func() (keeper.Spec, os.FileInfo) {
		spec, dir := keeper.Spec{Program: "python", Args: []string{"a.py"}, Scratch: files}, t.TempDir()
		require.NoError(t, copyScript(&spec, order, dir+"/progress"))
		require.NoError(t, os.RemoveAll(dir))
		info, err := os.Stat(spec.Args[0])
		require.NoError(t, err)
		return spec, info
	}
	first, firstFile := attempt()
	second, secondFile := attempt()
	require.Empty(t, differs(first, second))
	require.True(t, os.SameFile(firstFile, secondFile))

	require.NoError(t, os.WriteFile(first.Args[0], []byte("edited; pass"), 0o700))
	_, thirdFile := attempt()
	require.EqualValues(t, len("pass"), thirdFile.Size())
}

func TestScript_BelongsToItsUser(t *testing.T) {
	need.Command(t, "run it as root", "chown", "4101", ".")
	user := &syscall.Credential{Uid: 4101, Gid: 4101}
	shared, err := keeper.NewSharedDir("/tmp")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(keeper.SharedRoot(shared)) })
	require.NoError(t, keeper.ShareDir(shared, user))
	spec := keeper.Spec{Program: "sh", Args: []string{"a.sh"}, User: user}
	require.NoError(t, copyScript(&spec, orderWithScript(t, "a.sh", "true"), shared+"/progress"))
	runAs := func(uid uint32, command ...string) error {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: user.Gid}}
		return cmd.Run()
	}
	require.NoError(t, runAs(user.Uid, "sh", spec.Args[0]))
	require.Error(t, runAs(user.Uid+1, "cat", spec.Args[0]), "a member of the same group")
	require.Error(t, runAs(user.Uid, "touch", filepath.Dir(spec.Args[0])+"/other"))
}

func TestScript_InterpreterForNoexec(t *testing.T) {
	for script, want := range map[string][]string{
		"#!/bin/bash\necho":                  {"/bin/bash"},
		"#! /usr/bin/env \t-S python3 -u \n": {"/usr/bin/env", "-S python3 -u"},
		"echo":                               {"/bin/sh"},
		"\x7fELF\x00":                        nil,
	} {
		words, ok := interpreterOf([]byte(script))
		require.Equal(t, want, words)
		require.Equal(t, want != nil, ok)
	}
}
