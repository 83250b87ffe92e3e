package node

import (
	"errors"
	"io"
	"os"

	"muster/fsm"
	"muster/raftnode/storage"
)

// WatchDamage returns a channel that reports damage which a running server cannot go on with. The
// goroutine that found it blocks forever, so the receiver must end the process.
func WatchDamage(store *storage.Store) <-chan error {
	found := make(chan error)
	store.OnDamage(func(err error) {
		found <- err
		select {} // Raft panics if a read returns an error
	})
	return found
}

// Reopen is that of raftnode.Node.
func (n *Node) Reopen() <-chan error { return n.raft.Reopen() }

// LocateDamage adds the offset of the first bad record to an error about a damaged snapshot.
// Package storage cannot do that, since it does not parse snapshots. Other errors pass unchanged.
func LocateDamage(err error) error {
	damage, ok := errors.AsType[*storage.Damage](err)
	if !ok || !damage.InSnapshot() {
		return err
	}
	file, readErr := os.Open(damage.Path)
	if readErr != nil {
		return err
	}
	defer file.Close()
	var offset int64
	records, readErr := fsm.NewFileReader(file)
	for readErr == nil {
		_, readErr = records.Next()
		offset = records.Offset()
	}
	if readErr != io.EOF {
		damage.Offset, damage.Cause = offset, readErr
	}
	return err
}
