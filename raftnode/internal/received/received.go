// Package received tells package storage what becomes of a snapshot that a leader sends, which
// Raft's interfaces do not. storage/received.go explains why it needs to know.
package received

import (
	"io"

	"github.com/hashicorp/raft"
)

// Store is the snapshot store of package storage.
type Store interface {
	// Receive calls install, in which Raft stores and loads a leader's snapshot up to an index.
	Receive(index uint64, install func())
}

// Reader is a snapshot that a Store has opened.
type Reader interface {
	// MarkLoaded reports that the state machine takes the state of the snapshot.
	MarkLoaded()
}

// MarkLoaded calls that method of a snapshot, which Raft may have wrapped.
func MarkLoaded(snapshot io.ReadCloser) {
	switch r := snapshot.(type) {
	case Reader:
		r.MarkLoaded()
	case raft.ReadCloserWrapper:
		MarkLoaded(r.WrappedReadCloser())
	}
}
