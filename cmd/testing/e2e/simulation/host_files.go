package simulation

import (
	"bytes"
	"cmp"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	hostmachine "muster/cmd/internal/host/machine"
)

// As in ext4, changes of names reach the disk in their order within commitInterval, and the content
// of a file within writebackDelay. A sync commits all names.
const commitInterval, writebackDelay = 5 * time.Second, 30 * time.Second

// files is the file system of a host. The zero value is empty.
type files struct {
	mu      sync.Mutex
	entries map[string]*file
	journal []change // since the last sync
	inodes  uint64
}

// file never changes.
type file struct {
	isDir, synced bool
	data          []byte
	inode         uint64
	written       time.Time
}

type change struct {
	at     time.Time
	path   string
	before *file // nil if there was none
}

// set replaces or, with nil, removes an entry. f.mu must be held.
func (f *files) set(name string, entry *file) {
	if f.entries == nil {
		f.entries = map[string]*file{}
	}
	for len(f.journal) > 0 && time.Since(f.journal[0].at) > commitInterval {
		f.journal = f.journal[1:]
	}
	f.journal = append(f.journal, change{time.Now(), name, f.entries[name]})
	f.put(name, entry)
}

func (f *files) put(name string, entry *file) {
	if f.entries[name] = entry; entry == nil {
		delete(f.entries, name)
	}
}

func (f *files) get(name string) (*file, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if entry := f.entries[name]; entry != nil {
		return entry, nil
	}
	return nil, fs.ErrNotExist
}

func (f *files) mkdirAll(dir string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range len(dir) + 1 {
		if isParent := i == len(dir) || i > 0 && dir[i] == '/'; isParent && f.entries[dir[:i]] == nil {
			f.set(dir[:i], &file{isDir: true, synced: true})
		}
	}
}

func (f *files) write(name string, data []byte, sync bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entries[path.Dir(name)] == nil {
		return fs.ErrNotExist
	}
	f.inodes++
	f.set(name, &file{data: data, synced: sync, inode: f.inodes, written: time.Now()})
	if sync {
		f.journal = nil
	}
	return nil
}

// overwrite syncs the new content of a file, but commits no names. It reports whether the file
// exists.
func (f *files) overwrite(name string, data []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.entries[name]
	if old != nil {
		f.put(name, &file{data: data, synced: true, inode: old.inode, written: time.Now()})
	}
	return old != nil
}

// removeAll removes children before their parents.
func (f *files) removeAll(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, other := range slices.Backward(slices.Sorted(maps.Keys(f.entries))) {
		if other == name || strings.HasPrefix(other, name+"/") {
			f.set(other, nil)
		}
	}
}

func (f *files) list(dir string) (names []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.entries {
		if path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names
}

// crash undoes the latest changes, and empties some files. It reports whether anything was lost.
func (f *files) crash(chance *chance) (lost bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	committed := time.Now().Add(-chance.upTo(commitInterval))
	for _, c := range slices.Backward(f.journal) {
		if c.at.After(committed) {
			f.put(c.path, c.before)
			lost = true
		}
	}
	f.journal = nil
	for _, name := range slices.Sorted(maps.Keys(f.entries)) {
		entry := *f.entries[name]
		if !entry.synced && time.Since(entry.written) < chance.upTo(writebackDelay) {
			entry.data, lost = nil, true
		}
		entry.synced = true
		f.entries[name] = &entry
	}
	return lost
}

func (m *agentMachine) MkdirAll(dir string) error {
	if _, err := m.files.get(dir); err == nil {
		return nil
	}
	if err := m.write(); err != nil {
		return err
	}
	return m.process.whileAlive(func() { m.files.mkdirAll(dir) })
}

func (m *agentMachine) ReadDir(dir string) ([]string, error) {
	_, err := m.files.get(dir)
	return m.files.list(dir), err
}

func (m *agentMachine) ReadFile(name string) ([]byte, error) {
	entry, err := m.files.get(name)
	if err != nil {
		return nil, err
	}
	return entry.data, nil
}

func (m *agentMachine) WriteFile(name string, data []byte, mode hostmachine.WriteMode) error {
	if path.Base(name) == "order" {
		m.cluster.moments.pass(orderAccepted, m.name)
	}
	if err := m.write(); err != nil {
		return err
	}
	var err error
	killed := m.process.whileAlive(func() {
		if isDone := mode == hostmachine.InPlace && m.files.overwrite(name, data); !isDone {
			err = m.files.write(name, data, mode == hostmachine.Durable || mode == hostmachine.InPlace)
		}
	})
	return cmp.Or(killed, err)
}

func (m *agentMachine) RemoveAll(name string) error {
	return m.process.whileAlive(func() {
		if name != "" {
			m.files.removeAll(name)
		}
	})
}

func (m *agentMachine) Stat(name string) (hostmachine.FileStamp, error) {
	entry, err := m.files.get(name)
	if err != nil {
		return hostmachine.FileStamp{}, err
	}
	at := entry.written.UnixNano()
	return hostmachine.FileStamp{Inode: entry.inode, Size: int64(len(entry.data)), Changed: at, Modified: at}, nil
}

func (m *agentMachine) Open(name string) (hostmachine.File, error) {
	data, err := m.ReadFile(name)
	return openFile{bytes.NewReader(data)}, err
}

type openFile struct{ *bytes.Reader }

func (openFile) Close() error { return nil }

func (m *agentMachine) Probe(string) error { return m.write() }
