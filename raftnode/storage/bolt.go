package storage

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/metadb"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"muster/raftnode/internal/diskhook"
)

// The buckets of raft-boltdb.
const logBucket, valueBucket = "logs", "conf"

// boltBuckets lists what a file may have, as a walk finds it: a new file, raft.db or wal-meta.db.
var boltBuckets = [][]string{nil, {logBucket, valueBucket}, {metadb.MetaBucket, metadb.StableBucket}}

var (
	errMetaPage = errors.New("a meta page does not match its checksum")
	msgpack     = &codec.MsgpackHandle{}
)

// content is what a log store has on disk, as read without its library.
type content struct {
	first, last uint64 // of the log; zeros if it is empty
	values      map[string][]byte
	// torn describes a last write that is incomplete or damaged; nil without one.
	torn *Damage
}

// readBolt checks a bbolt file with its log entries from one index to another, and perhaps some
// more. It passes each entry to visit, which may be nil.
func readBolt(file source, from, to uint64, visit func(index uint64, k boltKey) error) (content, error) {
	c := content{values: map[string][]byte{}}
	w, err := newPageWalk(file)
	if err != nil {
		return c, err
	}
	if w.isTorn {
		c.torn = newDamage(file.Name(), errMetaPage)
	}
	err = w.walk(from, to, func(k boltKey) error {
		if k.bucket != logBucket {
			c.values[string(k.key)] = k.value
			return nil
		}
		if len(k.key) != 8 {
			return w.damage(k.offset, "a key of the log is not an index")
		}
		index := binary.BigEndian.Uint64(k.key)
		c.first, c.last = index, max(c.last, index)
		if visit == nil {
			return nil
		}
		if err := visit(index, k); err != nil {
			return w.damage(k.offset, "log entry %d: %w", index, err)
		}
		return nil
	})
	hasKnownBuckets := slices.ContainsFunc(boltBuckets, func(names []string) bool { return slices.Equal(names, w.buckets) })
	if err == nil && !hasKnownBuckets {
		err = w.damage(w.root*w.pageSize, "its buckets have wrong names")
	}
	return c, err
}

// readBoltFile is readBolt for a whole file. One that is missing or empty has no values.
func readBoltFile(path string, visit func(index uint64, k boltKey) error) (content, error) {
	file, err := openToRead(path)
	if errors.Is(err, os.ErrNotExist) {
		return content{}, nil
	}
	if err != nil {
		return content{}, asDamage(path, err)
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || info.Size() == 0 {
		return content{}, err
	}
	return readBolt(file, 0, math.MaxUint64, visit)
}

// entry decodes the value of a key in the log.
func (k boltKey) entry() (*raft.Log, error) {
	l := &raft.Log{}
	return l, codec.NewDecoderBytes(k.value, msgpack).Decode(l)
}

// verifiedEntry is entry for one that must match its checksum, and have that index.
func (k boltKey) verifiedEntry(index uint64) (*raft.Log, error) {
	l, err := k.entry()
	return l, cmp.Or(err, checkEntry(index, l))
}

// verifyBoltFile is readBoltFile with a check of each entry.
func verifyBoltFile(path string) (content, error) {
	var later uint64 // The walk goes backward.
	return readBoltFile(path, func(index uint64, k boltKey) error {
		_, err := k.verifiedEntry(index)
		if err == nil && later > index+1 {
			err = errors.New("the next entry is missing")
		}
		later = index
		return err
	})
}

// locateInBolt returns the offset of a log entry, or that of a damaged page after it.
func locateInBolt(path string, wanted uint64) int64 {
	_, err := readBoltFile(path, func(index uint64, _ boltKey) error {
		if index == wanted {
			return errChecksum
		}
		return nil
	})
	if damage, ok := errors.AsType[*Damage](err); ok {
		return damage.Offset
	}
	return unknownOffset
}

// boltDB is an open raft.db.
type boltDB struct {
	*raftboltdb.BoltStore
	file namedFile
	// isStuck is set after a panic that may have left a lock of bbolt held. Any call could then hang.
	isStuck atomic.Bool
}

// openBoltDB opens a file whose pages were checked.
func openBoltDB(path string, readOnly bool) (*boltDB, error) {
	db := &boltDB{file: namedFile{path: path}}
	options := &bbolt.Options{
		Timeout:         lockTimeout,
		ReadOnly:        readOnly,
		NoFreelistSync:  true,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: 1 << 30, // only address space; a writer that remaps the file blocks readers
		OpenFile: func(path string, flag int, mode os.FileMode) (_ *os.File, err error) {
			db.file, err = openNamed(path, flag, mode)
			return db.file.File, err
		},
	}
	err := withoutPanic(func() (err error) {
		db.BoltStore, err = raftboltdb.New(raftboltdb.Options{Path: path, MsgpackUseNewTimeFormat: true, BoltOptions: options})
		return err
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, heldError(path)
	case errors.Is(err, errMalformed):
		return nil, errors.Join(newDamage(path, err), db.abandon())
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return db, nil
}

// commit runs a transaction that changes values, or the entries from one index to another. It first
// checks those pages, since bbolt would silently build on an older tree, or spread the damage.
func (db *boltDB) commit(from, to uint64, transaction func() error) error {
	path := db.file.path
	if db.isStuck.Load() {
		return newDamage(path, errMalformed)
	}
	c, err := readBolt(db.file, from, to, nil)
	if err != nil {
		return err
	}
	if c.torn != nil {
		return c.torn
	}
	return commitBolt(path, &db.isStuck, transaction)
}

// commitBolt runs a transaction, and turns a panic into a Damage.
func commitBolt(path string, isStuck *atomic.Bool, transaction func() error) error {
	if err := diskhook.At(path, diskhook.BeforeCommit); err != nil {
		return err
	}
	err := withoutPanic(transaction)
	if errors.Is(err, errMalformed) {
		isStuck.Store(true)
		return newDamage(path, err)
	}
	return cmp.Or(err, diskhook.At(path, diskhook.AfterCommit))
}

func (db *boltDB) Set(key, value []byte) error {
	return db.commit(0, 0, func() error { return db.BoltStore.Set(key, value) })
}

func (db *boltDB) StoreLogs(logs []*raft.Log) error {
	return db.commit(math.MaxUint64, math.MaxUint64, func() error { return db.BoltStore.StoreLogs(logs) })
}

// DeleteRange leaves the check of a prefix, which begins at 0, to its caller.
func (db *boltDB) DeleteRange(first, last uint64) error {
	return db.commit(cmp.Or(first, last), last, func() error { return db.BoltStore.DeleteRange(first, last) })
}

func (db *boltDB) GetLog(index uint64, l *raft.Log) error {
	if db.isStuck.Load() {
		return errMalformed
	}
	err := withoutPanic(func() error { return db.BoltStore.GetLog(index, l) })
	if errors.Is(err, errMalformed) {
		// A reader holds a lock only while it reads the meta pages.
		if _, headerErr := newPageWalk(db.file); headerErr != nil {
			db.isStuck.Store(true)
		}
	}
	return err
}

// settle commits an empty transaction, which writes only a meta page. After a failed sync, bbolt
// takes the pages of the last durable tree for free, and any other transaction could reuse them.
func (db *boltDB) settle() error { return db.DeleteRange(0, 0) }

func (db *boltDB) Close() error {
	if db.isStuck.Load() {
		return db.abandon()
	}
	return db.BoltStore.Close()
}

// abandon releases the file without bbolt, whose mapping stays until the process ends.
func (db *boltDB) abandon() error {
	_ = syscall.Flock(int(db.file.Fd()), syscall.LOCK_UN)
	return db.file.Close()
}

// lockTimeout is how long a start waits for the former process to release raft.db.
const lockTimeout = time.Second

var errHeld = errors.New("held by another process")

func heldError(path string) error {
	return fmt.Errorf("%s is %w: is this node running already?", path, errHeld)
}

// lockFile locks a file as bbolt does, in a mode of flock. A missing file needs none.
func lockFile(path string, mode int) (unlock func(), err error) {
	file, err := openToRead(path)
	if errors.Is(err, os.ErrNotExist) {
		return func() {}, nil
	}
	if err != nil {
		return nil, asDamage(path, err)
	}
	began := time.Now()
	for errors.Is(syscall.Flock(int(file.Fd()), mode|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		if time.Since(began) > lockTimeout {
			return nil, errors.Join(heldError(path), file.Close())
		}
		time.Sleep(lockTimeout / 20)
	}
	return func() { _ = file.Close() }, nil
}
