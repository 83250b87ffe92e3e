package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func payload(index uint64) []byte { return fmt.Appendf(nil, "entry %03d %200s", index, "") }

// longLog returns an open store with 200 entries, which took five writes.
func longLog(t *testing.T, dir string, kind LogKind) *Store {
	s := newLog(t, dir, kind, 2)
	var batch []*raft.Log
	for i := uint64(3); i <= 200; i++ {
		if batch = append(batch, &raft.Log{Index: i, Term: 1, Data: payload(i)}); i%40 == 0 {
			require.NoError(t, s.cache.StoreLogs(batch))
			batch = nil
		}
	}
	return s
}

// find returns the place of an entry in the middle of a write, of which a file has one copy.
func find(t *testing.T, dir string, kind LogKind, index uint64) (path string, offset int64) {
	if path = filepath.Join(dir, boltFile); kind == WAL {
		path = filepath.Join(dir, walDir, segmentNames(filepath.Join(dir, walDir))[0])
	}
	file, err := os.Open(path)
	require.NoError(t, err)
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, 1<<20))
	require.NoError(t, err)
	require.Equal(t, 1, bytes.Count(b, payload(index)))
	return path, int64(bytes.Index(b, payload(index)))
}

func overwrite(t *testing.T, path string, offset int64, b []byte) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt(b, offset)
	require.NoError(t, errors.Join(err, file.Close()))
}

func TestDamage_InTheLog(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind  LogKind
		bytes int
	}{{Bolt, 1}, {Bolt, os.Getpagesize()}, {WAL, 1}, {WAL, 4096}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			dir := t.TempDir()
			s := longLog(t, dir, c.kind)
			path, offset := find(t, dir, c.kind, 55)
			offset -= offset % int64(c.bytes)
			overwrite(t, path, offset, make([]byte, c.bytes))
			var running error
			s.OnDamage(func(err error) { running = err })
			require.ErrorIs(t, s.cache.GetLog(201, &raft.Log{}), raft.ErrLogNotFound)
			require.NoError(t, running)
			require.Error(t, s.cache.GetLog(55, &raft.Log{}))
			require.NoError(t, s.Close())
			_, starting := Open(dir, "n1", c.kind)
			for _, err := range []error{running, starting} {
				var damage *Damage
				require.ErrorAs(t, err, &damage)
				require.Equal(t, path, damage.Path)
				require.InDelta(t, offset, damage.Offset, map[LogKind]float64{Bolt: 100, WAL: 4096}[c.kind])
			}
		})
	}
}

// If the newer meta page is damaged, bbolt uses the other one, and forgets its last transaction.
func TestDamage_BoltBuildsOnNoOlderTree(t *testing.T) {
	t.Parallel()
	const pageHeader = 16
	for page := range 2 { // either can be the newer one
		dir := t.TempDir()
		s := longLog(t, dir, Bolt)
		path := filepath.Join(dir, boltFile)
		overwrite(t, path, int64(page*os.Getpagesize()+pageHeader), []byte("rot"))
		require.Error(t, s.cache.StoreLog(&raft.Log{Index: 201, Term: 1}), "page %d", page)
		damage, _ := s.Damaged()
		require.NotNil(t, damage)
		require.Equal(t, path, damage.Path)
		require.NoError(t, s.Close())
	}
}

func TestDamage_TornWriteIsNone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, longLog(t, dir, WAL).Close())
	path, offset := find(t, dir, WAL, 175)
	overwrite(t, path, offset, make([]byte, 512))
	s := openNode(t, dir, WAL)
	defer s.Close()
	last, _, err := s.LastEntry()
	require.NoError(t, err)
	require.EqualValues(t, 160, last)
}

// TestDamage_NeverPanics: a file with random damage is refused, or its entries are right.
func TestDamage_NeverPanics(t *testing.T) {
	t.Parallel()
	dir, rounds := t.TempDir(), 40
	if os.Getenv("MUSTER_LONG") != "" {
		rounds = 2000
	}
	require.NoError(t, longLog(t, dir, Bolt).Close())
	path, random := filepath.Join(dir, boltFile), rand.New(rand.NewPCG(1, 2))
	intact, err := os.ReadFile(path)
	require.NoError(t, err)
	pages := len(bytes.TrimRight(intact, "\x00"))/4096 + 1
	for round := range rounds {
		b, at := bytes.Clone(intact[:pages*4096]), random.IntN(pages)*4096+random.IntN(16<<random.IntN(9))
		if b[at] ^= 1 << random.IntN(8); round%10 == 0 {
			b = b[:at]
		}
		require.NoError(t, os.WriteFile(path, b, 0o600))
		s, err := Open(dir, "n1", Bolt)
		if err != nil {
			continue
		}
		for i := uint64(3); i <= 200; i++ {
			if l := (raft.Log{}); s.cache.GetLog(i, &l) == nil {
				require.Equal(t, payload(i), l.Data)
			}
		}
		require.NoError(t, s.Close())
	}
}

func TestDamage_InASnapshot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		file    string
		deleted uint64
		want    string
	}{
		{stateFile, 30, "the other files have the same state"},
		{stateFile, 31, "muster cluster rejoin"},
		{"meta.json", 30, "at offset 1:"},
	} {
		dir, path := t.TempDir(), ""
		s := newLog(t, dir, Bolt, 100)
		for _, index := range []uint64{30, 60} {
			sink, err := s.snapshots.Create(1, index, 1, raft.Configuration{}, 1, nil)
			require.NoError(t, err)
			require.NoError(t, sink.Close())
			path = filepath.Join(dir, snapshotsDir, sink.ID(), c.file)
		}
		require.NoError(t, s.cache.DeleteRange(1, c.deleted))
		_, older, err := s.snapshots.Open(readSnapshots(dir)[1].ID)
		if require.Equal(t, c.deleted > 30, err != nil, "a gap follows the older snapshot"); err == nil {
			require.NoError(t, older.Close())
		}
		overwrite(t, path, 1, []byte("x"))
		var running error
		s.OnDamage(func(err error) { running = err })
		if _, _, _ = s.snapshots.Open(filepath.Base(filepath.Dir(path))); c.file == stateFile {
			require.ErrorContains(t, running, path)
		}
		require.NoError(t, s.Close())
		_, err = Open(dir, "n1", Bolt)
		require.ErrorContains(t, err, path)
		require.ErrorContains(t, err, c.want)
	}
}
