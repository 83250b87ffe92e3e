package storage

import (
	"errors"
	"io"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// newLogBeside creates a log of 50 entries of term 1, and a snapshot.
func newLogBeside(t *testing.T, dir string, kind LogKind, index, term uint64) {
	s := newLog(t, dir, kind, 50)
	sink, err := s.snapshots.Create(1, index, term, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	require.NoError(t, sink.Close())
	require.NoError(t, s.Close())
}

func TestPrepare_DeletesOnlyAReplacedLog(t *testing.T) {
	for name, test := range map[string]struct {
		index, term uint64 // of the snapshot
		decodeErr   error
		wantLast    uint64
	}{
		"the log has the snapshot's entry": {index: 40, term: 1, wantLast: 50},
		"it has another entry":             {index: 40, term: 2, wantLast: 40},
		"it ends before":                   {index: 60, term: 1, wantLast: 60},
		"the snapshot cannot be loaded":    {index: 40, term: 2, decodeErr: io.EOF, wantLast: 50},
	} {
		for _, kind := range []LogKind{Bolt, WAL} {
			t.Run(name+", "+string(kind), func(t *testing.T) {
				dir := t.TempDir()
				newLogBeside(t, dir, kind, test.index, test.term)
				s := openNode(t, dir, kind)
				require.NoError(t, s.Prepare(func(io.Reader) error { return test.decodeErr }))
				last, _, err := s.LastEntry()
				require.NoError(t, err)
				require.Equal(t, test.wantLast, last)
				require.NoError(t, s.cache.StoreLog(&raft.Log{Index: last + 1, Term: 2}))
				require.NoError(t, s.Close())
				require.NoError(t, openNode(t, dir, kind).Close())
			})
		}
	}
}

// A node without a log has failed to load a snapshot up to 60, and a power cut has undone its
// removal. Meanwhile the next leader has sent its whole log.
func TestPrepare_AfterAppendsBesideASnapshotThatWasNotLoaded(t *testing.T) {
	for name, test := range map[string]struct{ appended, wantFirst, wantLast uint64 }{
		"they end before the snapshot": {appended: 50, wantFirst: 0, wantLast: 60},
		"they go beyond it":            {appended: 70, wantFirst: 1, wantLast: 70},
	} {
		for _, kind := range []LogKind{Bolt, WAL} {
			t.Run(name+", "+string(kind), func(t *testing.T) {
				dir := t.TempDir()
				s := newLog(t, dir, kind, 1)
				require.NoError(t, s.cache.DeleteRange(1, 1))
				sink, err := s.snapshots.Create(1, 60, 1, raft.Configuration{}, 1, nil)
				require.NoError(t, err)
				require.NoError(t, sink.Close())
				var entries []*raft.Log
				for index := uint64(1); index <= test.appended; index++ {
					entries = append(entries, &raft.Log{Index: index, Term: 1, Data: []byte("entry")})
				}
				require.NoError(t, s.cache.StoreLogs(entries))
				require.NoError(t, s.Close())

				s = openNode(t, dir, kind)
				require.NoError(t, s.Prepare(func(io.Reader) error { return nil }))
				first, err := s.cache.FirstIndex()
				require.NoError(t, err)
				require.Equal(t, test.wantFirst, first)
				require.NoError(t, s.Close())
				requireEnd(t, dir, kind, test.wantLast, false)
			})
		}
	}
}

type noReplayer struct{}

func (noReplayer) Restore(io.ReadCloser) error { return nil }
func (noReplayer) Replay(*raft.Log) error      { return nil }

func TestRecover_IgnoresAReplacedLog(t *testing.T) {
	dir := t.TempDir()
	newLogBeside(t, dir, Bolt, 40, 2)
	r, err := Recover(dir, noReplayer{}, true)
	require.NoError(t, err)
	require.Equal(t, Recovery{Applied: 40, Committed: 40, Last: 40, LastTerm: 2}, r)
}

// unsyncedSink fails after the snapshot has got its final name.
type unsyncedSink struct{ raft.SnapshotSink }

func (s unsyncedSink) Close() error { return errors.Join(s.SnapshotSink.Close(), syscall.EIO) }

func TestSnapshot_IsRemovedIfItsLastSyncFails(t *testing.T) {
	dir := t.TempDir()
	s := newLog(t, dir, Bolt, 50)
	sink, err := s.snapshots.Create(1, 60, 1, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	inner := &sink.(*snapshotSink).SnapshotSink
	*inner = unsyncedSink{*inner}
	_, err = io.WriteString(sink, "state")
	require.NoError(t, err)
	require.ErrorIs(t, sink.Close(), syscall.EIO)
	require.NoError(t, s.Close())
	require.Empty(t, readSnapshots(dir))
	require.NoError(t, openNode(t, dir, Bolt).Close())
}
