package storage

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// makeUnreadable replaces a file by a directory, or the reverse, until restore is called.
func makeUnreadable(t *testing.T, path string) (restore func()) {
	info, err := os.Stat(path)
	require.NoError(t, err)
	aside := filepath.Join(t.TempDir(), "aside")
	require.NoError(t, os.Rename(path, aside))
	if info.IsDir() {
		require.NoError(t, os.WriteFile(path, nil, 0o600))
	} else {
		require.NoError(t, os.Mkdir(path, 0o700))
	}
	return func() {
		require.NoError(t, os.Remove(path))
		require.NoError(t, os.Rename(aside, path))
	}
}

func TestOpen_TakesNoUnreadableFileForAMissingOne(t *testing.T) {
	t.Parallel()
	dir, addresses := usedDir(t, WAL), map[string]string{"n2": "n2:7700"}
	s := openNode(t, dir, WAL)
	require.NoError(t, s.SetAddresses(addresses))
	require.NoError(t, s.Close())
	for _, pattern := range []string{
		identityFile, logEndFile, addressesFile, boltFile, walDir, "wal/*.wal", "wal/wal-meta.db",
		snapshotsDir, "snapshots/*/" + descriptionFile, "snapshots/*/" + checksumFile,
	} {
		restore := makeUnreadable(t, onlyFile(t, dir, pattern))
		_, err := Open(dir, "n1", WAL)
		require.Error(t, err, pattern)
		restore()
		requireEnd(t, dir, WAL, 200, false)
	}
	s = openNode(t, dir, WAL)
	defer s.Close()
	require.Equal(t, addresses, s.Addresses())
}

// The snapshot becomes unreadable between the inspection and its use.
func TestSnapshots_AnUnreadableOneIsNotSkipped(t *testing.T) {
	t.Parallel()
	dir := usedDir(t, Bolt)
	for _, pattern := range []string{snapshotsDir, "snapshots/*/" + descriptionFile} {
		restore := makeUnreadable(t, onlyFile(t, dir, pattern))
		_, err := describeSnapshots(dir)
		require.ErrorAs(t, err, new(*Damage))
		restore()
	}
}

func TestPrepare_TakesNoFailedReadForARefusal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	newLogBeside(t, dir, Bolt, 60, 1)
	s := openNode(t, dir, Bolt)
	defer s.Close()
	err := s.Prepare(func(state io.Reader) error {
		require.NoError(t, state.(io.Closer).Close())
		_, err := io.ReadAll(state)
		return err
	})
	require.ErrorIs(t, err, os.ErrClosed)
	damage, _ := s.Damaged()
	require.NotNil(t, damage, "the node must try again")
}
