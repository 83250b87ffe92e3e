package simulation

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
)

// diskContent is the log and the values of a server, as far as they are synced.
type diskContent struct {
	*raft.InmemStore
	values  map[string][]byte
	numbers map[string]uint64
}

func newDiskContent() *diskContent {
	return &diskContent{raft.NewInmemStore(), map[string][]byte{}, map[string]uint64{}}
}

func (c *diskContent) clone() *diskContent {
	copied := &diskContent{raft.NewInmemStore(), maps.Clone(c.values), maps.Clone(c.numbers)}
	first, _ := c.FirstIndex() // a store in memory has no errors
	last, _ := c.LastIndex()
	for i := first; i <= last; i++ {
		if entry := new(raft.Log); c.GetLog(i, entry) == nil {
			_ = copied.StoreLog(entry)
		}
	}
	return copied
}

// DeleteRange ignores entries that do not exist, as bbolt does. Raft may delete a range twice, and
// its store in memory would then report indexes that it does not have.
func (c *diskContent) DeleteRange(first, last uint64) error {
	begin, _ := c.FirstIndex()
	end, _ := c.LastIndex()
	if first, last = max(first, begin), min(last, end); end == 0 || first > last {
		return nil
	}
	return c.InmemStore.DeleteRange(first, last)
}

// serverDisk is the storage.Backend of one process. As with bbolt, a write is atomic, and returns
// when it is synced.
type serverDisk struct {
	*diskContent
	server  *server
	process *process

	mu       sync.Mutex
	unsynced []*diskWrite
	left     *diskContent // what the next process finds; nil while this one lives
}

type diskWrite struct{ apply func(*diskContent) error }

func mount(s *server, p *process) *serverDisk {
	if s.content == nil {
		s.content = newDiskContent()
	}
	d := &serverDisk{diskContent: s.content, server: s, process: p}
	p.atEnd(func() { d.detach() })
	return d
}

// detach returns what is left on the disk when the process ends: some of its unsynced writes are
// lost. Its goroutines go on with a copy, since Raft cannot shut down on a disk that fails.
func (d *serverDisk) detach() *diskContent {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.left != nil {
		return d.left
	}
	d.left = d.clone()
	kept := d.server.cluster.chance.intN(len(d.unsynced) + 1)
	for _, w := range d.unsynced[:kept] {
		_ = w.apply(d.left)
	}
	if kept < len(d.unsynced) {
		d.server.cluster.record.Reach(writeLost, d.server.name)
	}
	return d.left
}

func (d *serverDisk) write(apply func(*diskContent) error) error {
	w := &diskWrite{apply}
	d.mu.Lock()
	if d.left == nil && d.server.diskFull.isHeld() {
		d.mu.Unlock()
		return syscall.ENOSPC
	}
	d.unsynced = append(d.unsynced, w)
	d.mu.Unlock()
	d.server.awaitDisk(d.process.alive)
	d.server.paused.pass(d.process.alive, nil)
	d.mu.Lock()
	defer d.mu.Unlock()
	var err error
	for slices.Contains(d.unsynced, w) { // a sync includes all earlier writes
		err, d.unsynced = d.unsynced[0].apply(d.diskContent), d.unsynced[1:]
	}
	return err
}

func (d *serverDisk) StoreLog(entry *raft.Log) error { return d.StoreLogs([]*raft.Log{entry}) }

func (d *serverDisk) StoreLogs(entries []*raft.Log) error {
	return d.write(func(c *diskContent) error { return c.StoreLogs(entries) })
}

func (d *serverDisk) DeleteRange(first, last uint64) error {
	return d.write(func(c *diskContent) error { return c.DeleteRange(first, last) })
}

func (d *serverDisk) Set(key, value []byte) error {
	if string(key) == "MusterClusterID" { // the store writes it under a mutex, so it takes no time
		d.mu.Lock()
		defer d.mu.Unlock()
		d.values[string(key)] = value
		return nil
	}
	return d.write(func(c *diskContent) error { c.values[string(key)] = value; return nil })
}

func (d *serverDisk) SetUint64(key []byte, value uint64) error {
	return d.write(func(c *diskContent) error { c.numbers[string(key)] = value; return nil })
}

func (d *serverDisk) Get(key []byte) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	value, found := d.values[string(key)]
	if !found {
		return nil, errors.New("not found") // Raft knows this text
	}
	return value, nil
}

func (d *serverDisk) GetUint64(key []byte) (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.numbers[string(key)], nil
}
