package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
)

// fileLog is the Backend of a data directory. Its files may rot or vanish while the node runs. So
// it keeps in memory what Raft cannot do without: the bounds of the log, its last entries, and the
// term and vote. An entry within the bounds that the files lack is damage, and not a shorter log.
//
// Its writes are in filelog_write.go.
type fileLog struct {
	dir           string
	findings      *findings
	snapshotIndex func() uint64

	// writing is held while the files change. Its holder may read all fields.
	writing sync.Mutex
	end     *endRecord
	// isUnsettled is set after a failed write, which the files may have in whole or in part.
	isUnsettled bool

	// stores is held for reading while an entry is read, and for writing to replace or close a store.
	stores   sync.RWMutex
	bolt     *boltDB
	wal      *walDB // nil with the store boltdb
	isClosed bool

	mu          sync.Mutex
	first, last uint64
	recent      []*raft.Log       // up to cachedEntries, and ending at last
	values      map[string][]byte // as they are stored
}

var errClosed = errors.New("the log is closed")

// openFileLog opens the stores of an inspected directory, and reads each entry. Raft would panic at
// a damaged one. It also returns the entries that change the members.
func openFileLog(in *inspection, kind LogKind) (_ *fileLog, configurations []*raft.Log, err error) {
	f := &fileLog{dir: in.dir, first: in.log.first, last: in.log.last, values: in.values()}
	if f.end, err = in.accept(); err != nil {
		return nil, nil, err
	}
	if f.bolt, err = openBoltDB(in.boltPath(), false); err != nil {
		return nil, nil, errors.Join(err, f.end.file.Close())
	}
	if kind == WAL {
		f.wal, err = openWAL(filepath.Join(f.dir, walDir))
	}
	for i := max(f.first, 1); i <= f.last && err == nil; i++ {
		entry := &raft.Log{}
		err = f.entries().GetLog(i, entry)
		f.remember(entry)
		if isConfiguration(entry) {
			configurations = append(configurations, entry)
		}
	}
	if err == nil {
		err = f.end.raise(in.reach())
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, configurations, nil
}

// entries returns the store that has the log and the cluster id.
func (f *fileLog) entries() *checkedLog {
	if f.wal != nil {
		return &checkedLog{Backend: f.wal, dir: f.dir}
	}
	return &checkedLog{Backend: f.bolt, dir: f.dir}
}

// remember appends to the recent entries.
func (f *fileLog) remember(entries ...*raft.Log) {
	f.recent = append(f.recent, entries...)
	surplus := max(0, len(f.recent)-cachedEntries)
	clear(f.recent[:surplus])
	f.recent = f.recent[surplus:]
}

func (f *fileLog) bounds() (first, last uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.first, f.last
}

func (f *fileLog) FirstIndex() (uint64, error) {
	first, _ := f.bounds()
	return first, nil
}

func (f *fileLog) LastIndex() (uint64, error) {
	_, last := f.bounds()
	return last, nil
}

func (f *fileLog) GetLog(index uint64, l *raft.Log) error {
	err := f.read(index, l)
	if isDamage(err) {
		err = f.read(index, l) // It may just have been deleted.
	}
	f.findings.noteRead(index, err)
	return err
}

func (f *fileLog) read(index uint64, l *raft.Log) error {
	entry, isInLog := f.recall(index)
	if !isInLog {
		return raft.ErrLogNotFound
	}
	if entry != nil {
		*l = *entry
		return nil
	}
	f.stores.RLock()
	defer f.stores.RUnlock()
	if f.isClosed {
		return errClosed
	}
	return f.entries().GetLog(index, l)
}

// recall returns an entry if it is recent.
func (f *fileLog) recall(index uint64) (entry *raft.Log, isInLog bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if index < max(f.first, 1) || index > f.last {
		return nil, false
	}
	if age := f.last - index; age < uint64(len(f.recent)) {
		entry = f.recent[len(f.recent)-1-int(age)]
	}
	return entry, true
}

// Get returns a value without its checksum.
func (f *fileLog) Get(key []byte) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	value, isStored := f.values[string(key)]
	if !isStored {
		return nil, errNotFound
	}
	if plain, matches := cutChecksum(value); matches && isBallotKey(key) {
		return plain, nil
	}
	return value, nil
}

func (f *fileLog) GetUint64(key []byte) (uint64, error) {
	var number uint64
	value, err := f.Get(key)
	if err == nil {
		_, err = binary.Decode(value, binary.BigEndian, &number)
	}
	return number, err
}

func (f *fileLog) Close() error {
	f.writing.Lock()
	defer f.writing.Unlock()
	f.stores.Lock()
	defer f.stores.Unlock()
	if f.isClosed {
		return nil
	}
	f.isClosed = true
	err := f.end.file.Close()
	if f.wal != nil {
		err = errors.Join(err, f.wal.Close())
	}
	if err = errors.Join(err, f.bolt.Close()); err != nil {
		return fmt.Errorf("close the log in %s: %w", f.dir, err)
	}
	return nil
}
