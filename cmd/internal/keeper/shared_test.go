package keeper

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// A cleaner of /tmp may remove the directory while the program runs.
func TestShared_OnlyItsUserEnters(t *testing.T) {
	needOtherUser(t)
	dir, err := NewSharedDir(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, ShareDir(dir, otherUser))
	hold := NewHold(Spec{SharedDir: dir, User: otherUser})
	defer hold.Release()
	for range 2 {
		for path, want := range map[string][2]uint32{SharedRoot(dir): {0o711, 0}, dir: {0o700, otherUser.Uid}} {
			info, err := os.Lstat(path)
			require.NoError(t, err)
			require.Equal(t, want, [2]uint32{uint32(info.Mode().Perm()), info.Sys().(*syscall.Stat_t).Uid}, path)
		}
		require.NoError(t, os.RemoveAll(SharedRoot(dir)))
		hold.Renew()
	}
}

// Root would find the file, and so tell the user that it exists.
func TestOpenWritten_FollowsLinksAsTheUser(t *testing.T) {
	needOtherUser(t)
	dir, err := os.MkdirTemp("", "muster-")
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	require.NoError(t, os.Chmod(dir, 0o755))
	closed, link := filepath.Join(dir, "closed"), filepath.Join(dir, "link")
	require.NoError(t, os.Mkdir(closed, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(closed, "file"), nil, 0o644))
	require.NoError(t, os.Symlink(filepath.Join(closed, "file"), link))
	_, _, err = OpenWritten(link, otherUser)
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.FileExists(t, filepath.Join(closed, "file"), "the thread is root again")
}
