package storage

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// ReadLog passes the log of a stopped node to read, with the last index that is known to be
// committed and the last index of all. A snapshot may have replaced any prefix of those entries.
// Like Recover, it changes nothing in the data directory, and fails while a server uses it. The
// warning is that of a Recovery.
func ReadLog(dir string, read func(log raft.LogStore, committed, last uint64) error) (warning string, err error) {
	return withStoppedLog(dir, func(log raft.LogStore) error {
		snapshots, err := snapshotNames(dir)
		if err != nil {
			return err
		}
		var newest raft.SnapshotMeta
		if len(snapshots) > 0 {
			newest = snapshots[0]
		}
		replaced, err := isReplaced(log, &newest)
		if err != nil {
			return err
		}
		if replaced { // Its entries may conflict with the committed ones.
			log = raft.NewInmemStore()
		}
		last, err := log.LastIndex()
		if err != nil {
			return fmt.Errorf("read the log: %w", err)
		}
		committed, err := knownCommitted(log, newest.Index, last)
		if err != nil {
			return err
		}
		return read(log, committed, max(last, newest.Index))
	})
}
