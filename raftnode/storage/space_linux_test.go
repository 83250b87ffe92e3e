package storage

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// TestSnapshot_OnFullDiskLeavesNothing: a snapshot that does not fit on the disk releases its
// space, however often it is tried. It does not disturb another snapshot in progress.
func TestSnapshot_OnFullDiskLeavesNothing(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("cannot mount a file system here (%v): run the test as root", err)
	}
	defer func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) }()
	snapshots, err := openSnapshots(dir)
	require.NoError(t, err)
	create := func(index uint64) raft.SnapshotSink {
		s, err := snapshots.Create(1, index, 1, raft.Configuration{}, 1, nil)
		require.NoError(t, err)
		return s
	}
	small := create(1)
	for range 5 {
		for _, end := range []func(raft.SnapshotSink) error{raft.SnapshotSink.Cancel, raft.SnapshotSink.Close} {
			s := create(2)
			_, err := s.Write(make([]byte, 2<<20))
			require.ErrorIs(t, err, syscall.ENOSPC)
			require.Error(t, end(s))
			free, err := freeBytes(dir)
			require.NoError(t, err)
			require.Greater(t, free, int64(900<<10))
		}
	}
	_, err = small.Write([]byte("state"))
	require.NoError(t, err)
	require.NoError(t, small.Close())
	metas, err := snapshots.List()
	require.NoError(t, err)
	require.Len(t, metas, 1)
	incomplete, err := filepath.Glob(filepath.Join(dir, "snapshots", "*.tmp"))
	require.NoError(t, err)
	require.Empty(t, incomplete)
	_, err = os.Stat(filepath.Join(dir, "snapshots", metas[0].ID))
	require.NoError(t, err)
}

func TestSpace_IsThatOfTheFileSystem(t *testing.T) {
	s := openNode(t, t.TempDir(), Bolt)
	defer s.Close()
	var fs syscall.Statfs_t
	require.NoError(t, syscall.Statfs(t.TempDir(), &fs))
	free := int64(fs.Bavail) * int64(fs.Frsize)
	require.InEpsilon(t, free, s.MonitorSpace(0, nil, hclog.NewNullLogger()).Space().Free, 0.2)
}

func TestSpace_CountsInFragments(t *testing.T) {
	require.EqualValues(t, 4096, blockBytes(&syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096}))
	require.EqualValues(t, 512, blockBytes(&syscall.Statfs_t{Bsize: 512}))
}

func TestSpace_FullIsNotUnknown(t *testing.T) {
	measure := func(err error) Space {
		return new(Store).MonitorSpace(1, func() (int64, error) { return 0, err }, hclog.NewNullLogger()).Space()
	}
	require.Equal(t, Space{Known: true, Min: 1, Short: true}, measure(nil))
	require.Equal(t, Space{Min: 1}, measure(syscall.EIO))
}
