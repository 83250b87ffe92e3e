package userpath

import (
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

var student = &syscall.Credential{Uid: 4101, Gid: 4101, Groups: []uint32{4102}}

// prepared returns a directory that all users can enter, after root has run a script in it.
func prepared(t *testing.T, script string) string {
	need.Command(t, "run it as root", "chown", "4101", ".")
	dir, err := os.MkdirTemp("/tmp", "muster-")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	out, err := exec.Command("sh", "-ec", "cd $0; chmod 755 .; umask 022; "+script, dir).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return dir + "/"
}

func TestWritten_HasOnlyTheRightsOfItsUser(t *testing.T) {
	need.RealTime(t)
	dir := prepared(t, `echo secret >moved; chmod 600 moved; mkdir -m 700 closed; touch closed/file public
		echo 123456 >own; chown 4101 own; ln -s own link`)
	_, err := Peek(student, dir+"moved", 99)
	require.ErrorIs(t, err, fs.ErrPermission)
	_, err = Peek(student, dir+"link", 99)
	require.ErrorIs(t, err, ErrElsewhere)
	for name, want := range map[string]error{"closed/file": fs.ErrPermission, "closed/none": fs.ErrPermission, "public": errForeignLink} {
		_, err = Follow(student, dir+name, 99)
		require.ErrorIs(t, err, want, name)
	}
	file, err := Follow(student, dir+"link", 3)
	require.NoError(t, err)
	require.Equal(t, "56\n", string(file.End))
	require.FileExists(t, dir+"closed/file", "the thread is root again")
}

func TestMayExecute_AlsoOnOldKernels(t *testing.T) {
	need.RealTime(t)
	dir := prepared(t, `mkdir -m 700 home closed; touch own all root staff team data; chmod 700 own root; chmod 755 all
		chmod 750 staff team; chown 4101 home own; chgrp 4102 team`)
	var asked, guessed []string
	require.NoError(t, As(student, nil, func(files FS) {
		for _, name := range []string{"home", "own", "all", "team", "closed", "root", "staff", "data", "none"} {
			if files.MayExecute(dir + name) {
				asked = append(asked, name)
			}
			if files.seemsExecutable(dir + name) {
				guessed = append(guessed, name)
			}
		}
	}))
	require.Equal(t, []string{"home", "own", "all", "team"}, asked)
	require.Equal(t, asked, guessed)
}

// A user may mount something on a directory of their own.
func TestPeek_EntersNoMount(t *testing.T) {
	need.RealTime(t)
	path := need.DeadMount(t) + "/progress"
	_, err := Peek(student, path, 99)
	require.ErrorIs(t, err, ErrElsewhere)
	require.ErrorIs(t, Put(path, nil), ErrElsewhere)
	require.ErrorIs(t, Remove(path), ErrElsewhere)
}
