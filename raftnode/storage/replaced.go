package storage

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Raft installs a snapshot in two steps: it stores the snapshot, and then deletes the log. A crash
// between them leaves a replaced log, which ends before the snapshot or has another entry at its
// index. Its last entries may never have been committed. Raft would vote by them, pass them on as
// leader, or reject the entries after the snapshot for ever.

// Prepare must precede each start of Raft. It deletes a log that the newest snapshot has replaced.
// If decode refuses that snapshot, the log stays, since Raft then falls back to an older one.
func (s *Store) Prepare(decode func(io.Reader) error) error {
	defer s.outdated.Store(false)
	snapshots, err := s.snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return err
	}
	newest := snapshots[0]
	replaced, err := isReplaced(s.cache, newest)
	if err != nil || !replaced {
		return err
	}
	_, state, err := s.snapshots.Open(newest.ID)
	if err != nil {
		return fmt.Errorf("open the snapshot %s: %w", newest.ID, err)
	}
	defer state.Close()
	var readErr error // A snapshot that cannot be read is not refused.
	noting := &notingReader{ReadCloser: state, note: func(err error) error {
		readErr = err
		return err
	}}
	if decode(noting) != nil {
		return readErr
	}
	first, last, err := bounds(s.cache)
	if err != nil {
		return err
	}
	return s.cache.DeleteRange(first, last)
}

// Outdated reports whether Events.Outdated has happened since Prepare.
func (s *Store) Outdated() bool { return s.outdated.Load() }

func isReplaced(log raft.LogStore, snapshot *raft.SnapshotMeta) (bool, error) {
	first, last, err := bounds(log)
	switch {
	case err != nil, last == 0, first > snapshot.Index:
		return false, err
	case last < snapshot.Index:
		return true, nil
	}
	var entry raft.Log
	if err := log.GetLog(snapshot.Index, &entry); err != nil {
		return false, fmt.Errorf("read log entry %d: %w", snapshot.Index, err)
	}
	return entry.Term != snapshot.Term, nil
}

// bounds returns the first and the last index of a log; zeros if it is empty.
func bounds(log raft.LogStore) (first, last uint64, err error) {
	first, firstErr := log.FirstIndex()
	last, lastErr := log.LastIndex()
	return first, last, errors.Join(firstErr, lastErr)
}
