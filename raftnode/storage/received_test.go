package storage

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode/internal/received"
)

// receive does what Raft does with a leader's snapshot. It calls stored before it reads it back.
func receive(t *testing.T, s *Store, index uint64, stored func(id string)) (err error) {
	s.snapshots.Receive(index, func() {
		sink, createErr := s.snapshots.Create(1, index, 1, raft.Configuration{}, 1, nil)
		require.NoError(t, createErr)
		require.NoError(t, sink.Close())
		stored(sink.ID())
		var state io.ReadCloser
		if _, state, err = s.snapshots.Open(sink.ID()); err == nil {
			received.MarkLoaded(state)
			err = state.Close()
		}
	})
	return err
}

// A node without a log cannot read a snapshot up to 60. The next leader has only one up to 40.
func TestReceive_AnUnreadableSnapshotLeavesNoTrace(t *testing.T) {
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := t.TempDir()
		s := newLog(t, dir, kind, 1)
		require.NoError(t, s.cache.DeleteRange(1, 1))
		s.Scrubber(func() uint64 { return 0 })

		err := receive(t, s, 60, func(id string) {
			require.NoError(t, os.WriteFile(filepath.Join(dir, snapshotsDir, id, stateFile), []byte("rot"), 0o600))
		})
		require.ErrorAs(t, err, new(*Damage))
		damage, _ := s.Damaged()
		require.NotNil(t, damage, "the operator must hear of the disk")
		last, _, err := s.LastEntry()
		require.NoError(t, err)
		require.Zero(t, last, "a doubt must not end by that snapshot")

		require.NoError(t, receive(t, s, 40, func(string) {}))
		require.Equal(t, uint64(40), s.SnapshotIndex())
		require.NoError(t, s.Close())
		requireEnd(t, dir, kind, 40, false)
	}
}
