package node

import (
	"errors"
	"io"
	"os"

	"muster/fsm"
	"muster/raftnode/storage"
)

// WatchDamage returns a channel that reports corrupt data in the store of a running server. The
// goroutine that read the data blocks forever, so the receiver must end the process.
func WatchDamage(store *storage.Store) <-chan error {
	found := make(chan error)
	store.OnDamage(func(err error) {
		found <- err
		select {} // Raft panics if a read returns an error
	})
	return found
}

// LocateDamage adds the offset of the first bad record to an error about a damaged snapshot.
// Package storage cannot do that, since it does not parse snapshots. Other errors pass unchanged.
func LocateDamage(err error) error {
	damage, ok := errors.AsType[*storage.Damage](err)
	if !ok || !damage.InSnapshot() {
		return err
	}
	file, err := os.Open(damage.Path)
	if err != nil {
		return damage
	}
	defer file.Close()
	var offset int64
	records, err := fsm.NewFileReader(file)
	for err == nil {
		_, err = records.Next()
		offset = records.Offset()
	}
	if err != io.EOF {
		damage.Offset, damage.Cause = offset, err
	}
	return damage
}
