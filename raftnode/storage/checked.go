package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"runtime/debug"

	"github.com/hashicorp/raft"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	// errMalformed replaces a panic, which is how both log stores react to some damage.
	errMalformed = errors.New("malformed data")
)

// checkedLog stores a checksum with each entry, in its Extensions. Neither log store verifies what
// it reads, so a node would apply a damaged entry, and send it to others.
type checkedLog struct {
	Backend
	dir string
}

func checksum(l *raft.Log) []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 17), l.Index)
	b = append(binary.LittleEndian.AppendUint64(b, l.Term), byte(l.Type))
	return binary.LittleEndian.AppendUint32(b[:0], crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, l.Data))
}

// matchesChecksum also accepts an entry without a checksum.
func matchesChecksum(l *raft.Log) bool {
	return len(l.Extensions) == 0 || bytes.Equal(l.Extensions, checksum(l))
}

func (c *checkedLog) StoreLog(l *raft.Log) error { return c.StoreLogs([]*raft.Log{l}) }

func (c *checkedLog) StoreLogs(logs []*raft.Log) error {
	summed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		entry := *l // Raft shares the original between goroutines
		entry.Extensions = checksum(l)
		summed[i] = &entry
	}
	return c.guard(func() error { return c.Backend.StoreLogs(summed) })
}

func (c *checkedLog) DeleteRange(first, last uint64) error {
	return c.guard(func() error { return c.Backend.DeleteRange(first, last) })
}

func (c *checkedLog) FirstIndex() (uint64, error) { return c.index(c.Backend.FirstIndex) }

func (c *checkedLog) LastIndex() (uint64, error) { return c.index(c.Backend.LastIndex) }

func (c *checkedLog) index(get func() (uint64, error)) (index uint64, err error) {
	err = c.guard(func() (err error) {
		index, err = get()
		return err
	})
	return index, err
}

// GetLog reads an entry that the log must have, so any failure is a Damage.
func (c *checkedLog) GetLog(index uint64, l *raft.Log) error {
	*l = raft.Log{}
	err := withoutPanic(func() error { return c.Backend.GetLog(index, l) })
	if errors.Is(err, raft.ErrLogNotFound) {
		err = errors.New("it is missing")
	}
	if err = cmp.Or(err, checkEntry(index, l)); err != nil {
		return c.damage(index, err)
	}
	l.Extensions = nil
	return nil
}

// checkEntry verifies the checksum of a stored entry, if it has one.
func checkEntry(index uint64, l *raft.Log) error {
	if l.Index != index || !matchesChecksum(l) {
		return errChecksum
	}
	return nil
}

// guard turns a panic of the log store into a Damage.
func (c *checkedLog) guard(f func() error) error {
	err := withoutPanic(f)
	if errors.Is(err, errMalformed) && !isDamage(err) {
		return c.damage(0, err)
	}
	return err
}

// damage locates an error. index is that of the entry; 0 if it is unknown.
func (c *checkedLog) damage(index uint64, cause error) error {
	d := &Damage{Cause: cause}
	if index > 0 {
		d.Cause = fmt.Errorf("log entry %d: %w", index, cause)
	}
	if _, inWAL := c.Backend.(*walDB); inWAL {
		d.Path, d.Offset = locateInWAL(filepath.Join(c.dir, walDir), index)
	} else {
		d.Path = filepath.Join(c.dir, boltFile)
		d.Offset = locateInBolt(d.Path, index)
	}
	return d
}

func withoutPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // bbolt maps its file into memory
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errMalformed, p)
		}
	}()
	return f()
}
