package storage

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
	"github.com/stretchr/testify/require"

	"muster/raftnode/internal/diskhook"
)

// setFor changes a variable for the time of a test, which must not be parallel.
func setFor[T any](t *testing.T, variable *T, value T) {
	former := *variable
	*variable = value
	t.Cleanup(func() { *variable = former })
}

// failAt fails a step on the files with a name, while fails is true.
func failAt(t *testing.T, name string, step diskhook.Step, fails *bool) {
	setFor(t, &diskhook.At, func(path string, at diskhook.Step) error {
		if *fails && at == step && filepath.Base(path) == name {
			return syscall.EIO
		}
		return nil
	})
}

func TestWAL_SurvivesAnInterruptedRewrite(t *testing.T) {
	dir, fails := t.TempDir(), true
	failAt(t, walDir, diskhook.BeforeRename, &fails)
	s := newLog(t, dir, WAL, 10)
	require.ErrorIs(t, s.files.rewrite(1), syscall.EIO)
	require.NoError(t, s.Close())
	fails = false
	requireEnd(t, dir, WAL, 10, false)
}

func TestWAL_CompletesAnInterruptedRotation(t *testing.T) {
	setFor(t, &wal.DefaultSegmentSize, 4096)
	fails := false
	failAt(t, metadb.FileName, diskhook.BeforeCommit, &fails)
	for _, restarts := range []bool{true, false} {
		dir := t.TempDir()
		s := newLog(t, dir, WAL, 5)
		fails = true
		require.Error(t, s.cache.StoreLog(&raft.Log{Index: 6, Term: 1, Data: make([]byte, 4096)}))
		fails = false
		if restarts {
			require.NoError(t, s.Close())
			s = openNode(t, dir, WAL)
		}
		last, _, err := s.LastEntry()
		require.NoError(t, err)
		require.NoError(t, s.cache.StoreLog(&raft.Log{Index: last + 1, Term: 1}))
		require.NoError(t, s.Close())
		requireEnd(t, dir, WAL, last+1, false)
	}
}

// failingSegments creates segments whose writes fail on demand.
type failingSegments struct {
	types.VFS
	types.WritableFile
	fails *bool
}

func (f failingSegments) Create(dir, name string, size uint64) (_ types.WritableFile, err error) {
	f.WritableFile, err = f.VFS.Create(dir, name, size)
	return f, err
}

func (f failingSegments) WriteAt(b []byte, at int64) (int, error) {
	if *f.fails {
		return 0, syscall.EIO
	}
	return f.WritableFile.WriteAt(b, at)
}

func TestWAL_RepeatsAFailedTruncation(t *testing.T) {
	dir, fails := t.TempDir(), false
	setFor[types.VFS](t, &diskhook.Segments, failingSegments{VFS: diskhook.Segments, fails: &fails})
	s := newLog(t, dir, WAL, 10)
	fails = true
	require.ErrorIs(t, s.backend.DeleteRange(8, 10), syscall.EIO)
	fails = false
	require.NoError(t, s.backend.DeleteRange(8, 10))
	require.NoError(t, s.Close())
	requireEnd(t, dir, WAL, 7, false)
}
