package storage

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"muster/raftnode/internal/diskhook"
)

// raft-wal recovers from neither of these by itself:
//
//   - It seals a full tail, and lists the next one later, on another goroutine. After a crash or an
//     error in between, it refuses all writes. So each opening completes that rotation.
//   - A truncation that has failed counts as done in its memory. A second call writes nothing, and
//     leaves a segment unreadable. So after any failure the WAL is opened again.

// walDB is an open WAL. Only reads may be concurrent.
type walDB struct {
	*wal.WAL
	files *walFiles
	last  uint64 // after the last write that has succeeded
}

// openWAL opens or creates a WAL. It drops a torn last write, so store the doubt first.
func openWAL(dir string) (*walDB, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("log directory: %w", err)
	}
	return openWALAt(dir, func(list segmentList) (frames, bool, error) {
		tail, torn, err := list.readTail()
		return tail, torn != nil, err
	})
}

// reopen returns a WAL without the remains of a failed append. After a failed sync those may be in
// the page cache alone. The receiver still serves reads until it is closed.
func (db *walDB) reopen() (*walDB, error) {
	if err := db.files.Close(); err != nil {
		return nil, err
	}
	return openWALAt(db.files.list.dir, func(list segmentList) (frames, bool, error) {
		if list.tail().ID != db.files.tailID { // The write has failed after it listed an empty tail.
			return frames{}, true, nil
		}
		tail, err := list.checkSegment(list.tail(), db.last, unpaced)
		return tail, true, err
	})
}

// openWALAt opens a WAL whose tail ends where findEnd says.
func openWALAt(dir string, findEnd func(segmentList) (tail frames, hasRemains bool, err error)) (*walDB, error) {
	list, _, err := readSegmentList(dir)
	if err != nil {
		return nil, err
	}
	if len(list.Segments) > 0 {
		tail, hasRemains, err := findEnd(list)
		if err != nil {
			return nil, err
		}
		if err := list.trimTail(tail, hasRemains); err != nil {
			return nil, fmt.Errorf("open the log in %s: %w", dir, err)
		}
		if tail.indexStart > 0 {
			list.rotate(tail)
		}
	}
	files := &walFiles{Filer: segment.NewFiler(dir, diskhook.Segments), list: list}
	db := &walDB{files: files}
	err = withoutPanic(func() (err error) {
		db.WAL, err = wal.Open(dir, wal.WithLogger(hclog.NewNullLogger()), wal.WithMetaStore(files), wal.WithSegmentFiler(files))
		return err
	})
	if err == nil {
		db.last, err = db.LastIndex()
		return db, err
	}
	_ = files.Close()
	if errors.Is(err, wal.ErrCorrupt) || errors.Is(err, os.ErrNotExist) || errors.Is(err, errMalformed) {
		return nil, asDamage(dir, err)
	}
	return nil, fmt.Errorf("open the log in %s: %w", dir, err)
}

// trimTail clears what follows the intact frames, which would look torn at each later start. It
// also syncs the frames, since their process may have been killed before it did.
func (l segmentList) trimTail(tail frames, hasRemains bool) error {
	path := l.path(l.tail())
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	if hasRemains {
		end := int64(tail.end)
		err = errors.Join(file.Truncate(end), file.Truncate(max(end, int64(l.tail().SizeLimit))))
	}
	return errors.Join(err, file.Sync(), syncDirOf(path))
}

// rotate lists a new tail after one that has its index.
func (l *segmentList) rotate(tail frames) {
	sealed := &l.Segments[len(l.Segments)-1]
	next := sealed.BaseIndex + tail.intact
	sealed.SealTime, sealed.MaxIndex, sealed.IndexStart = time.Now(), next-1, tail.indexStart
	l.Segments = append(l.Segments, types.SegmentInfo{
		ID: l.NextSegmentID, BaseIndex: next, MinIndex: next, Codec: sealed.Codec,
		CreateTime: time.Now(), SizeLimit: uint32(wal.DefaultSegmentSize),
	})
	l.NextSegmentID++
}

// StoreLogs also waits for a rotation, so that the files change only during a write.
func (db *walDB) StoreLogs(logs []*raft.Log) error {
	err := db.WAL.StoreLogs(logs)
	if err == nil && len(logs) > 0 {
		err = db.DeleteRange(0, 0) // deletes nothing, but waits
	}
	return err
}

func (db *walDB) DeleteRange(first, last uint64) error {
	err := db.WAL.DeleteRange(first, last)
	if err == nil {
		db.last, err = db.LastIndex()
	}
	return cmp.Or(err, db.files.failure)
}

// walFiles is how a WAL reaches its list and its segments. It notes what the library keeps to
// itself.
type walFiles struct {
	metadb.BoltMetaDB
	*segment.Filer
	list     segmentList
	metaInfo os.FileInfo
	isStuck  atomic.Bool // as in boltDB
	failure  error       // of a rotation, which the library only logs

	tailID   uint64
	tailPath string
	tailInfo os.FileInfo
}

func (f *walFiles) metaPath() string { return filepath.Join(f.list.dir, metadb.FileName) }

// Load stores the list with which the WAL opens. That also replaces a torn meta page.
func (f *walFiles) Load(dir string) (state types.PersistentState, err error) {
	if _, err = f.BoltMetaDB.Load(dir); err != nil {
		return state, err
	}
	if f.metaInfo, err = os.Stat(f.metaPath()); err != nil {
		return state, err
	}
	return f.list.PersistentState, f.commit(f.list.PersistentState)
}

func (f *walFiles) CommitState(state types.PersistentState) error {
	c, err := readBoltDirect(f.metaPath(), 0, 0, unpaced, nil) // See boltDB.commit.
	if err == nil {
		err = f.checkList(c)
	}
	if err == nil {
		err = f.commit(state)
	}
	f.failure = cmp.Or(f.failure, err)
	return err
}

func (f *walFiles) commit(state types.PersistentState) error {
	err := commitBolt(f.metaPath(), &f.isStuck, func() error { return f.BoltMetaDB.CommitState(state) })
	if err == nil {
		f.list.PersistentState = state
	}
	return err
}

// checkList compares the content of wal-meta.db with the list in memory.
func (f *walFiles) checkList(c content) error {
	text, err := json.Marshal(f.list.PersistentState)
	if err == nil && !bytes.Equal(text, c.values[metadb.MetaKey]) {
		return newDamage(f.metaPath(), errors.New("its list of segments has changed"))
	}
	return err
}

func (f *walFiles) Create(s types.SegmentInfo) (types.SegmentWriter, error) {
	writer, err := f.openTail(s, f.Filer.Create)
	f.failure = cmp.Or(f.failure, err)
	return writer, err
}

func (f *walFiles) RecoverTail(s types.SegmentInfo) (types.SegmentWriter, error) {
	return f.openTail(s, f.Filer.RecoverTail)
}

func (f *walFiles) openTail(s types.SegmentInfo, open func(types.SegmentInfo) (types.SegmentWriter, error)) (types.SegmentWriter, error) {
	writer, err := open(s)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(f.list.path(s))
	if err != nil {
		return nil, errors.Join(err, writer.Close())
	}
	f.tailID, f.tailPath, f.tailInfo = s.ID, f.list.path(s), info
	return writer, nil
}

func (f *walFiles) Close() error {
	if f.isStuck.Load() {
		return newDamage(f.metaPath(), errMalformed)
	}
	return f.BoltMetaDB.Close()
}
