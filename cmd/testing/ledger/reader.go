package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// Reader has the reads of Raft's three stores. A model of a disk adds the writes, with its faults.
type Reader struct {
	Disk  *Disk
	Mutex *sync.Mutex // that guards the ledger
}

// FirstIndex implements raft.LogStore.
func (r Reader) FirstIndex() (uint64, error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	first, _ := r.Disk.Bounds()
	return first, nil
}

// LastIndex implements raft.LogStore.
func (r Reader) LastIndex() (uint64, error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	_, last := r.Disk.Bounds()
	return last, nil
}

// GetLog implements raft.LogStore.
func (r Reader) GetLog(index uint64, to *raft.Log) error {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	e := r.Disk.entry(index)
	if e == nil {
		return raft.ErrLogNotFound
	}
	*to = e.Log
	return nil
}

// GetUint64 returns the current term, which is the only number that package storage keeps.
func (r Reader) GetUint64([]byte) (uint64, error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	return r.Disk.Term, nil
}

// Get implements raft.StableStore.
func (r Reader) Get(key []byte) ([]byte, error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	value, found := r.Disk.Values[string(key)]
	if !found {
		return nil, errors.New("not found") // Raft knows this text
	}
	return value, nil
}

// List implements raft.SnapshotStore.
func (r Reader) List() (metas []*raft.SnapshotMeta, _ error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	for _, s := range r.Disk.snapshots {
		metas = append(metas, &s.Meta)
	}
	return metas, nil
}

// Open implements raft.SnapshotStore.
func (r Reader) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r.Mutex.Lock()
	defer r.Mutex.Unlock()
	for _, s := range r.Disk.snapshots {
		if s.Meta.ID == id {
			return &s.Meta, io.NopCloser(bytes.NewReader(s.Bytes())), nil
		}
	}
	return nil, nil, fmt.Errorf("no snapshot %s", id)
}
