package diskhook

import (
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"
)

// Step is a moment at which a disk may fail, or a machine may lose its power.
type Step string

// The steps.
const (
	BeforeCommit Step = "before a commit" // of bbolt
	AfterCommit  Step = "after a commit"  // an error here is a failed sync: the write is visible
	BeforeRename Step = "before a rename"
	BeforeRecord Step = "before the log's end is recorded"
	RecordSynced Step = "after the log's end is synced"
)

// Deletion is the end of a log that was dropped.
type Deletion struct{ First, Last uint64 }

// Value is a stored term, vote or cluster id, without its checksum.
type Value struct {
	Key  string
	Data []byte
}

var (
	// At returns the error of a step on a file.
	At = func(path string, step Step) error { return nil }
	// Stored follows each successful write to a data directory. The change is a []*raft.Log, a
	// Deletion, a Value or a raft.SnapshotMeta.
	Stored = func(dir string, change any) {}
	// Segments is the file system of the WAL's segments.
	Segments types.VFS = fs.New()
)
