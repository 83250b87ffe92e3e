package archives

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
)

// Hash names the content of an archive.
type Hash = [sha256.Size]byte

// Store has the copies of one server. Safe for concurrent use.
type Store interface {
	// Create begins a new copy.
	Create() (Draft, error)
	// Open returns a copy. The error wraps fs.ErrNotExist if there is none.
	Open(Hash) (Content, error)
	// Remove deletes a copy. It is no error if there is none.
	Remove(Hash) error
	// List returns the hashes of all copies.
	List() ([]Hash, error)
}

// Draft is a copy that is being written. It leaves nothing behind unless it is committed.
type Draft interface {
	io.Writer
	// Commit stores the copy durably, in place of any other with that hash.
	Commit(Hash) error
	// Discard ends a draft. It does nothing after Commit has succeeded.
	Discard()
}

// Content is an open copy.
type Content interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// NewMemory returns a Store in memory. It may outlive a node, as a disk does.
func NewMemory() Store {
	return &volatile{copies: map[Hash]*volatileCopy{}, create: func() (buffer, error) { return &memory{}, nil }}
}

// NewTemporary returns a Store of temporary files without names, which vanish with the process.
func NewTemporary() Store {
	return &volatile{copies: map[Hash]*volatileCopy{}, create: func() (buffer, error) {
		f, err := os.CreateTemp("", "muster-archive-")
		if err != nil {
			return nil, err
		}
		if err := os.Remove(f.Name()); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}}
}

// buffer is written once, and then read.
type buffer interface {
	io.WriteCloser
	io.ReaderAt
}

type memory struct{ bytes.Buffer }

func (m *memory) ReadAt(p []byte, offset int64) (int, error) {
	return bytes.NewReader(m.Bytes()).ReadAt(p, offset)
}

func (*memory) Close() error { return nil }

// volatile is a Store whose names are in memory.
type volatile struct {
	create func() (buffer, error)

	mu     sync.Mutex
	copies map[Hash]*volatileCopy
}

// volatileCopy is first a Draft, and then the Content of all its readers.
type volatileCopy struct {
	buffer
	store *volatile
	size  int64
	users int // the writer, the store and the readers; guarded by store.mu
}

func (v *volatile) Create() (Draft, error) {
	b, err := v.create()
	if err != nil {
		return nil, err
	}
	return &volatileCopy{buffer: b, store: v, users: 1}, nil
}

func (v *volatile) Open(h Hash) (Content, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	c := v.copies[h]
	if c == nil {
		return nil, fs.ErrNotExist
	}
	c.users++
	return c, nil
}

func (v *volatile) Remove(h Hash) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	defer delete(v.copies, h)
	return v.copies[h].release()
}

func (v *volatile) List() ([]Hash, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Collect(maps.Keys(v.copies)), nil
}

func (c *volatileCopy) Write(p []byte) (int, error) {
	n, err := c.buffer.Write(p)
	c.size += int64(n)
	return n, err
}

func (c *volatileCopy) Commit(h Hash) error {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	old := c.store.copies[h]
	c.store.copies[h] = c
	c.users++
	return old.release()
}

func (c *volatileCopy) Discard()    { _ = c.Close() }
func (c *volatileCopy) Size() int64 { return c.size }

func (c *volatileCopy) Close() error {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	return c.release()
}

// release ends one use of a copy, which may be nil. Called with store.mu held.
func (c *volatileCopy) release() error {
	if c == nil {
		return nil
	}
	if c.users--; c.users > 0 {
		return nil
	}
	return c.buffer.Close()
}
