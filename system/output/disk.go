package output

import (
	"bufio"
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	musterv1 "muster/proto/muster/v1"
)

// Each world has a file of tails (record.go). New ones are appended, and the file is replaced
// when half of it is outdated. Files are not synced: that would delay the Raft log, and the other
// nodes have copies. A node that has dropped damaged tails reads those copies when it begins to
// lead: see CatchUp.

func (s *store) path(key worldKey) string {
	return filepath.Join(s.dir, fmt.Sprintf("%d.%d", key.generation, key.created))
}

// load reads each file up to its first damage, and returns the paths of the damaged files. It
// removes files without a tail, and the next save replaces the others.
func (s *store) load() (damaged []string) {
	entries, _ := os.ReadDir(s.dir) // there may be none
	for _, entry := range entries {
		path := filepath.Join(s.dir, entry.Name())
		records, err := os.ReadFile(path)
		tails, isWhole := s.addRecords(path, records)
		if err != nil || !isWhole {
			damaged = append(damaged, path)
		}
		if err == nil && tails == 0 {
			_ = os.Remove(path)
		}
	}
	return damaged
}

// addRecords adds the tails of a file. It stops at a damaged record, whose length may be wrong too.
func (s *store) addRecords(path string, records []byte) (tails int, isWhole bool) {
	for len(records) > 0 {
		e, rest := decodeRecord(records)
		if e == nil || s.path(keyOf(e.Run)) != path {
			return tails, false
		}
		s.add(e)
		tails++
		records = rest
	}
	return tails, true
}

// save writes the changes since the last call, and returns the first error.
func (s *store) save(hasSpace func() bool) (first error) {
	worlds := s.all()
	if s.dir == "" || len(worlds) == 0 || !hasSpace() {
		return nil
	}
	for key, w := range worlds {
		s.mu.Lock()
		tails, rewrite := w.unsaved, w.rewrite
		if w.unsaved, w.rewrite = nil, false; rewrite {
			tails, _ = w.list(0, allRanks, allRanks)
			w.journal = w.cost
		}
		s.mu.Unlock()
		var err error
		if rewrite {
			err = replaceFile(s.path(key), tails)
		} else if len(tails) > 0 {
			err = writeTails(s.path(key), os.O_APPEND, tails)
		}
		if err != nil {
			s.mu.Lock()
			w.rewrite, first = true, cmp.Or(first, err)
			s.mu.Unlock()
		}
	}
	return first
}

func replaceFile(path string, tails []*musterv1.Excerpt) error {
	_ = os.Mkdir(filepath.Dir(path), 0o700) // if it is missing, the write fails
	if err := writeTails(path+".new", os.O_CREATE|os.O_TRUNC, tails); err != nil {
		_ = os.Remove(path + ".new")
		return err
	}
	return os.Rename(path+".new", path)
}

func writeTails(path string, flags int, tails []*musterv1.Excerpt) error {
	f, err := os.OpenFile(path, os.O_WRONLY|flags, 0o600)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	for _, e := range tails {
		var record []byte
		record, err = encodeRecord(e)
		if err != nil {
			break
		}
		_, _ = w.Write(record) // Flush returns the error
	}
	return cmp.Or(err, w.Flush(), f.Close())
}

// expire drops the tails and the files of forgotten worlds.
func (s *store) expire(forgotten func(key worldKey, name string) bool) {
	for key, w := range s.all() {
		if !forgotten(key, w.name) {
			continue
		}
		s.mu.Lock()
		delete(s.worlds, key)
		s.cost -= w.cost
		s.mu.Unlock()
		if s.dir != "" {
			_ = os.Remove(s.path(key)) // else it is loaded and expired again
		}
	}
}
