package keeper

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/userpath"
	"muster/cmd/testing/need"
)

// exceptionOf runs a script with the error file in $E and a record in $RECORD.
func exceptionOf(t *testing.T, text string, change ...func(*Spec)) string {
	t.Helper()
	s := run(t, `set -e; export E=$TORCHELASTIC_ERROR_FILE RECORD='{"message": "no data"}'; `+text, change...)
	status := s.end()
	require.Zero(t, status.Code, s.log())
	return status.Error
}

func TestErrorFile_MayBeReplaced(t *testing.T) {
	need.RealTime(t) // errorFileTimeout bounds a read through a link
	t.Parallel()
	for text, want := range map[string]string{
		`test ! -e $E`:                              "",
		`echo {} >$E; rm $E; echo $RECORD >$E`:      "no data",
		`echo $RECORD >$E.new; mv $E.new $E`:        "no data",
		`echo $RECORD >$DIR/own; ln -s $DIR/own $E`: "no data",
		`mkfifo $E`:                            "",
		`mkfifo $DIR/fifo; ln -s $DIR/fifo $E`: "",
		`ln -s /dev/zero $E`:                   "",
		`ln -s $E $E`:                          "",
		`mkdir $E`:                             "",
		`truncate -s 100G $E`:                  "",
	} {
		require.Equal(t, want, exceptionOf(t, text), text)
	}
}

func TestErrorFile_WithoutADirectory(t *testing.T) {
	need.RealTime(t) // errorFileTimeout bounds a read through a link
	t.Parallel()
	require.Equal(t, "no data", exceptionOf(t, `echo $RECORD >$E`, func(s *Spec) { s.Dir = "" }))
}

func TestErrorFile_InAPIDNamespace(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	need.Command(t, "allow user namespaces", "unshare", "-rpf", "--mount-proc", "true")
	t.Parallel()
	temp := filepath.Join(t.TempDir(), "agent", "7")
	got := exceptionOf(t, `unshare -rpf --mount-proc sh -c 'echo $RECORD >$E'`, func(s *Spec) { s.Dir, s.TempDir = "", temp })
	require.Equal(t, "no data", got)
}

// The keeper is root, so it could read the private file for the program.
func TestErrorFile_OfAnotherUser(t *testing.T) {
	need.RealTime(t) // errorFileTimeout bounds a read through a link
	needOtherUser(t)
	t.Parallel()
	parent, err := os.MkdirTemp("", "muster-")
	require.NoError(t, err)
	defer os.RemoveAll(parent)
	require.NoError(t, os.Chmod(parent, 0o755))
	private := filepath.Join(parent, "private")
	require.NoError(t, os.WriteFile(private, []byte(`{"message": "private"}`), 0o600))
	shared := filepath.Join(parent, "shared")
	for text, want := range map[string]string{
		`echo {} >$E; rm $E; echo $RECORD >$E`:  "no data",
		`echo $RECORD >$E.own; ln -s $E.own $E`: "no data",
		`ln -s /proc/self/environ $E`:           "",
		`ln -s ` + private + ` $E`:              "",
	} {
		require.Equal(t, want, exceptionOf(t, text, func(s *Spec) { s.User, s.SharedDir = otherUser, shared }), text)
		require.NoError(t, os.RemoveAll(shared))
	}

	link := filepath.Join(parent, "link")
	require.NoError(t, os.Link(private, link))
	_, err = userpath.Peek(otherUser, link, 100)
	require.ErrorContains(t, err, "a file of another user")
}
