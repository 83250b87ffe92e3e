package simulation

import (
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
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

// rename moves a tree. Its changes have one time, so a crash undoes all or none.
func (f *files) rename(from, to string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entries[from] == nil || f.entries[path.Dir(to)] == nil {
		return fs.ErrNotExist
	}
	if f.entries[to] != nil {
		return fs.ErrExist
	}
	for _, name := range slices.Sorted(maps.Keys(f.entries)) {
		if name == from || strings.HasPrefix(name, from+"/") {
			f.set(to+name[len(from):], f.entries[name])
			f.set(name, nil)
		}
	}
	return nil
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
