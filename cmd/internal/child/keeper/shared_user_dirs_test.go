package keeper

import (
	"os"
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
