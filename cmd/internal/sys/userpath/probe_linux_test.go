package userpath

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

func TestProbe_FindsWhatKeepsAProgramFromWriting(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	root := t.TempDir()
	need.Command(t, "run it as root", "mount", "-t", "tmpfs", "-o", "size=4k,nr_inodes=4", "none", root)
	t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) })
	dir := root + "/rank"
	probe := func(want error) (changed int64) {
		t.Helper()
		changed, err := Probe(nil, dir)
		require.Equal(t, want, err)
		return changed
	}
	probe(unix.ENOENT)
	require.NoError(t, os.Mkdir(dir, 0o700))
	probe(nil)

	require.NoError(t, os.WriteFile(root+"/hog", []byte("x"), 0o600))
	require.Zero(t, probe(unix.ENOSPC))
	require.Error(t, os.WriteFile(dir+"/progress.new", []byte("1"), 0o600))
	require.NoError(t, os.Truncate(root+"/hog", 0))
	require.NotZero(t, probe(unix.ENOSPC), "no inode is left, and the program has tried to write")

	require.NoError(t, os.Remove(root+"/hog"))
	require.NoError(t, unix.Mount("", root, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	probe(unix.EROFS)
}
