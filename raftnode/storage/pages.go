package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
)

// While bbolt opens a file with a damaged page, it panics in a goroutine of its own. So the pages
// are checked first. These are the parts of its format, version 2.
const (
	pageHeader  = 16 // id (8), flags (2), number of elements (2), further pages (4)
	pageElement = 16 // branch: position (4), key size (4), page (8); leaf: flags, position, key size, value size (4 each)
	bucketValue = 16 // root page (8), sequence (8); without a root page, a leaf follows
	metaSize    = 64 // page size at 8, root page at 16, free list at 32, pages at 40, transaction at 48, checksum at 56

	branchPage, leafPage, freelistPage = 1, 2, 16
	noFreelist                         = math.MaxUint64
	bucketElement                      = 1
)

var native = binary.NativeEndian

// source is an open file.
type source interface {
	io.ReaderAt
	io.Seeker
	Name() string
}

// boltKey is a key with its value, at an offset of the file.
type boltKey struct {
	bucket     string
	key, value []byte
	offset     uint64
}

// pageWalk visits the keys of a bbolt file, from the last to the first.
type pageWalk struct {
	file            source
	pageSize, pages uint64
	root, freelist  uint64
	// isTorn reports an invalid meta page. bbolt then uses the other one, which may be the older.
	isTorn bool

	from, to []byte // pages of the log without a key in this range are skipped
	visit    func(boltKey) error
	seen     map[uint64]bool
	buckets  []string // that were entered
	inBucket string
}

// newPageWalk reads the two meta pages.
func newPageWalk(file source) (*pageWalk, error) {
	w := &pageWalk{file: file, pageSize: uint64(os.Getpagesize()), seen: map[uint64]bool{}}
	var newest uint64
	for page := range uint64(2) {
		meta, sum := make([]byte, metaSize), fnv.New64a()
		if _, err := file.ReadAt(meta, int64(page*w.pageSize+pageHeader)); err != nil {
			return nil, w.damage(page*w.pageSize, "its header is unreadable: %w", err)
		}
		sum.Write(meta[:56])
		transaction := native.Uint64(meta[48:])
		if sum.Sum64() != native.Uint64(meta[56:]) {
			w.isTorn = true
		} else if transaction >= newest {
			newest, w.pageSize = transaction, uint64(native.Uint32(meta[8:]))
			w.root, w.freelist, w.pages = native.Uint64(meta[16:]), native.Uint64(meta[32:]), native.Uint64(meta[40:])
		}
	}
	if w.root == 0 || w.pageSize < pageHeader+metaSize {
		return nil, w.damage(0, "it has no valid header")
	}
	size, err := file.Seek(0, io.SeekEnd) // Stat would slow the next sync: see hasInode
	if err != nil {
		return nil, err
	}
	w.pages = min(w.pages, uint64(size)/w.pageSize)
	return w, nil
}

// walk visits all values, and at least the log entries from one index to another.
func (w *pageWalk) walk(from, to uint64, visit func(boltKey) error) error {
	w.from, w.to = binary.BigEndian.AppendUint64(nil, from), binary.BigEndian.AppendUint64(nil, to)
	w.visit = visit
	if err := w.page(w.root, 0, nil, nil); err != nil {
		return err
	}
	return w.checkFreelist()
}

func (w *pageWalk) damage(offset uint64, format string, args ...any) error {
	return &Damage{Path: w.file.Name(), Offset: int64(offset), Cause: fmt.Errorf(format, args...)}
}

// read returns the page that the offset from refers to, with the further pages that belong to it.
func (w *pageWalk) read(number, from uint64) ([]byte, error) {
	if number >= w.pages {
		return nil, w.damage(from, "it refers to page %d, but the file has %d", number, w.pages)
	}
	at, b := number*w.pageSize, make([]byte, w.pageSize)
	if _, err := w.file.ReadAt(b, int64(at)); err != nil {
		return nil, w.damage(at, "%w", err)
	}
	further := uint64(native.Uint32(b[12:]))
	if native.Uint64(b) != number || number+further >= w.pages {
		return nil, w.damage(at, "page %d has a wrong header", number)
	}
	for n := number; n <= number+further; n++ {
		if w.seen[n] {
			return nil, w.damage(at, "page %d is used twice", n)
		}
		w.seen[n] = true
	}
	b = append(b, make([]byte, further*w.pageSize)...)
	if _, err := w.file.ReadAt(b[w.pageSize:], int64(at+w.pageSize)); err != nil {
		return nil, w.damage(at, "%w", err)
	}
	return b, nil
}

// checkFreelist finds a list of free pages at which bbolt would panic, or overwrite data.
func (w *pageWalk) checkFreelist() error {
	if w.freelist == noFreelist {
		return nil
	}
	b, err := w.read(w.freelist, 0)
	if err != nil {
		return err
	}
	at, count, numbers := w.freelist*w.pageSize, uint64(native.Uint16(b[10:])), b[pageHeader:]
	if count == math.MaxUint16 { // A long list begins with its length.
		count, numbers = native.Uint64(numbers), numbers[8:]
	}
	if native.Uint16(b[8:]) != freelistPage || count > uint64(len(numbers)/8) {
		return w.damage(at, "the list of free pages has a wrong header")
	}
	for i := range count {
		number := native.Uint64(numbers[8*i:])
		if number < 2 || number >= w.pages || w.seen[number] {
			return w.damage(at, "page %d is listed as free, but is not", number)
		}
		w.seen[number] = true
	}
	return nil
}

// page walks the page that the offset from refers to. Its first key is low, and all are less than
// high. Either bound may be nil.
func (w *pageWalk) page(number, from uint64, low, high []byte) error {
	isAfter := bytes.Compare(low, w.to) > 0
	isBefore := high != nil && bytes.Compare(high, w.from) <= 0
	if w.inBucket == logBucket && (isAfter || isBefore) {
		return nil
	}
	b, err := w.read(number, from)
	if err != nil {
		return err
	}
	return w.elements(b, number*w.pageSize, low, high)
}

// elements walks the content of a page at an offset.
func (w *pageWalk) elements(b []byte, at uint64, low, high []byte) error {
	kind := native.Uint16(b[8:])
	count := uint64(native.Uint16(b[10:]))
	isLeaf := kind == leafPage
	isBranch := kind == branchPage && count > 0
	hasValidKind := isLeaf || isBranch
	keysAt := pageHeader + count*pageElement
	if !hasValidKind || keysAt > uint64(len(b)) {
		return w.damage(at, "a page has a wrong header")
	}
	for ; count > 0; count-- {
		element := pageHeader + (count-1)*pageElement
		field := func(n uint64) uint64 { return uint64(native.Uint32(b[element+4*n:])) }
		start, keySize, valueSize := element+field(0), field(1), uint64(0)
		if isLeaf {
			start, keySize, valueSize = element+field(1), field(2), field(3)
		}
		if keySize == 0 || start+keySize+valueSize > uint64(len(b)) {
			return w.damage(at+element, "a key is outside of its page")
		}
		key, value := b[start:][:keySize], b[start+keySize:][:valueSize]
		var err error
		switch {
		case count == 1 && start != keysAt: // A count that is too low would hide the last keys.
			err = w.damage(at, "a page has a wrong number of keys")
		case !isBetween(key, low, high):
			err = w.damage(at, "the keys of a page are out of order")
		case isBranch:
			err = w.page(native.Uint64(b[element+8:]), at+element, key, high)
		case field(0)&bucketElement != 0:
			err = w.bucket(string(key), value, at+start)
		default:
			err = w.visit(boltKey{w.inBucket, key, value, at + start})
		}
		if err != nil {
			return err
		}
		high = key
	}
	if low != nil && !bytes.Equal(high, low) {
		return w.damage(at, "a page does not begin with the key that refers to it")
	}
	return nil
}

// isBetween reports whether a key is at least low, and less than high unless that is nil.
func isBetween(key, low, high []byte) bool {
	if bytes.Compare(key, low) < 0 {
		return false
	}
	return high == nil || bytes.Compare(key, high) < 0
}

// bucket walks a bucket whose key is at the offset keyAt. Its value names a root page, or else
// contains a leaf.
func (w *pageWalk) bucket(name string, value []byte, keyAt uint64) error {
	w.buckets = append(w.buckets, name)
	w.inBucket = name
	defer func() { w.inBucket = "" }()
	switch {
	case len(value) >= bucketValue && native.Uint64(value) != 0:
		return w.page(native.Uint64(value), keyAt, nil, nil)
	case len(value) >= bucketValue+pageHeader:
		return w.elements(value[bucketValue:], keyAt+uint64(len(name))+bucketValue, nil, nil)
	}
	return w.damage(keyAt, "a bucket is cut off")
}
