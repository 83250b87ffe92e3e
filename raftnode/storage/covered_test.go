package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode/internal/diskhook"
)

// coveredDir returns a closed directory with the entries 1 to 200, a vote, and some snapshots.
func coveredDir(t *testing.T, kind LogKind, snapshots ...raft.SnapshotMeta) string {
	dir := t.TempDir()
	s := longLog(t, dir, kind)
	require.NoError(t, s.spendVote())
	for _, m := range snapshots {
		sink, err := s.snapshots.Create(1, m.Index, m.Term, raft.Configuration{}, 1, nil)
		require.NoError(t, err)
		require.NoError(t, sink.Close())
	}
	require.NoError(t, s.Close())
	return dir
}

var snapshotAt100 = raft.SnapshotMeta{Index: 100, Term: 1}

func spoilAt(t *testing.T, dir string, kind LogKind, index uint64) {
	path, offset := find(t, dir, kind, index)
	overwrite(t, path, offset, []byte("rot"))
}

// replayed notes the entries of a recovery.
type replayed struct{ data [][]byte }

func (*replayed) Restore(io.ReadCloser) error { return nil }

func (r *replayed) Replay(l *raft.Log) error {
	r.data = append(r.data, l.Data)
	return nil
}

// requireRest opens a directory, which must have its vote and the entries 101 to 200.
func requireRest(t *testing.T, dir string, kind LogKind) (dropped *Damage) {
	t.Helper()
	s := openNode(t, dir, kind)
	defer s.Close()
	require.Nil(t, s.Identity().Doubt)
	require.Equal(t, nobody, string(s.votes.candidate))
	for i := uint64(101); i <= 200; i++ {
		var l raft.Log
		require.NoError(t, s.cache.GetLog(i, &l))
		require.Equal(t, payload(i), l.Data)
	}
	require.NoError(t, s.Scrubber(func() uint64 { return 0 }).Scrub(unpaced))
	return s.Dropped()
}

func TestCovered_DamageIsDropped(t *testing.T) {
	t.Parallel()
	for _, kind := range []LogKind{Bolt, WAL} {
		for _, index := range []uint64{10, 99, 100, 0} {
			t.Run(fmt.Sprint(kind, index), func(t *testing.T) {
				dir := coveredDir(t, kind, snapshotAt100)
				if index > 0 {
					spoilAt(t, dir, kind, index)
				} else {
					path, offset := find(t, dir, kind, 55)
					overwrite(t, path, offset&^4095, make([]byte, 4096))
				}
				preview, err := PreviewStart(dir, "n1", kind)
				require.NoError(t, err)
				require.NotNil(t, preview.Covered)
				_, err = MigrateLog(t.Context(), dir, kind)
				require.ErrorContains(t, err, "start the server once")

				state := &replayed{}
				r, err := Recover(dir, state, true)
				require.NoError(t, err)
				require.Equal(t, Recovery{Applied: 200, Committed: 100, Last: 200, LastTerm: 1}, r)
				require.Len(t, state.data, 100)
				require.Equal(t, payload(101), state.data[0])

				require.NotNil(t, requireRest(t, dir, kind))
				require.Nil(t, requireRest(t, dir, kind))
			})
		}
	}
}

// The last write has the entries 161 to 200.
func TestCovered_DamageInTheLastWriteIsNoTornWrite(t *testing.T) {
	t.Parallel()
	dir := coveredDir(t, WAL, raft.SnapshotMeta{Index: 180, Term: 1})
	spoilAt(t, dir, WAL, 170)
	requireEnd(t, dir, WAL, 200, false)
}

// badDisk is a file that fails at some blocks, after it has returned what lies before them.
type badDisk struct {
	content   []byte
	badBlocks []int
}

func (d badDisk) ReadAt(b []byte, offset int64) (int, error) {
	n, err := bytes.NewReader(d.content).ReadAt(b, offset)
	for i := range n {
		if slices.Contains(d.badBlocks, (int(offset)+i)/directBlock) {
			return i, syscall.EIO
		}
	}
	return n, err
}

func TestCovered_ReadsAroundBadBlocks(t *testing.T) {
	t.Parallel()
	disk := badDisk{content: bytes.Repeat([]byte("x"), 40*directBlock), badBlocks: []int{0, 1, 20}}
	want := bytes.Clone(disk.content)
	for _, block := range disk.badBlocks {
		clear(want[block*directBlock:][:directBlock])
	}
	b, read, skippedTo, err := readAround(disk, len(disk.badBlocks))
	require.NoError(t, err)
	require.Equal(t, want, b)
	require.Equal(t, len(want), read)
	require.Equal(t, 21*directBlock, skippedTo)

	for allowed := range len(disk.badBlocks) {
		_, _, _, err := readAround(disk, allowed)
		require.ErrorIs(t, err, syscall.EIO)
	}
}

func TestCovered_NeedsAWholeRest(t *testing.T) {
	t.Parallel()
	for name, further := range map[string]func(t *testing.T, dir string, kind LogKind){
		"the next entry": func(t *testing.T, dir string, kind LogKind) { spoilAt(t, dir, kind, 101) },
		"a later entry":  func(t *testing.T, dir string, kind LogKind) { spoilAt(t, dir, kind, 150) },
		"the last entry": func(t *testing.T, dir string, kind LogKind) { spoilAt(t, dir, kind, 200) },
		"the record": func(t *testing.T, dir string, _ LogKind) {
			require.NoError(t, os.Remove(filepath.Join(dir, logEndFile)))
		},
		"the vote": func(t *testing.T, dir string, _ LogKind) {
			replaceIn(t, filepath.Join(dir, boltFile), "MusterVote", "MusterVotd")
		},
		"the snapshot": func(t *testing.T, dir string, _ LogKind) {
			overwrite(t, onlyFile(t, dir, "snapshots/*/"+stateFile), 0, []byte("rot"))
		},
		"an index": func(t *testing.T, dir string, kind LogKind) {
			path, offset := find(t, dir, kind, 150)
			b, _, err := readSegment(path)
			require.NoError(t, err)
			stored := map[LogKind][]byte{Bolt: binary.BigEndian.AppendUint64(nil, 150), WAL: binary.AppendUvarint(nil, 150)}[kind]
			overwrite(t, path, int64(bytes.LastIndex(b[:offset], stored)+len(stored)-1), []byte{0})
		},
	} {
		for _, kind := range []LogKind{Bolt, WAL} {
			t.Run(name+", "+string(kind), func(t *testing.T) {
				dir := coveredDir(t, kind, snapshotAt100)
				spoilAt(t, dir, kind, 10)
				further(t, dir, kind)
				_, err := Open(dir, "n1", kind)
				require.ErrorContains(t, err, "muster cluster rejoin n1")
			})
		}
	}
}

// Without entry 100, nothing shows that the entries after it are not those of a replaced log.
func TestCovered_KeepsNoReplacedLog(t *testing.T) {
	t.Parallel()
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := coveredDir(t, kind, raft.SnapshotMeta{Index: 100, Term: 2})
		spoilAt(t, dir, kind, 100)
		_, err := Open(dir, "n1", kind)
		require.ErrorAs(t, err, new(*Damage))
	}
}

func TestCovered_ByTheOlderSnapshotIfTheNewestIsDamaged(t *testing.T) {
	t.Parallel()
	dir := coveredDir(t, Bolt, snapshotAt100, raft.SnapshotMeta{Index: 150, Term: 1})
	spoilAt(t, dir, Bolt, 10)
	overwrite(t, onlyFile(t, dir, "snapshots/1-150-*/"+stateFile), 0, []byte("rot"))
	s, err := OpenForRepair(dir, "n1", Bolt)
	require.NoError(t, err)
	require.False(t, s.IsStandIn())
	require.NoError(t, s.Close())
	requireRest(t, dir, Bolt)
}

func TestCovered_SurvivesACrashAtEachStep(t *testing.T) {
	at := diskhook.At
	defer func() { diskhook.At = at }()
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := coveredDir(t, kind, snapshotAt100)
		spoilAt(t, dir, kind, 10)
		var crashes []string
		diskhook.At = func(string, diskhook.Step) error {
			crashes = append(crashes, t.TempDir())
			return copySparsely(crashes[len(crashes)-1], dir)
		}
		s := openNode(t, dir, kind)
		diskhook.At = at
		require.NoError(t, s.Close())
		require.Greater(t, len(crashes), 5)
		for _, crashed := range crashes {
			requireRest(t, crashed, kind)
		}
	}
}

// copySparsely copies a directory, and does not write the zeros that are most of a segment.
func copySparsely(to, from string) error {
	return filepath.WalkDir(from, func(path string, e os.DirEntry, err error) error {
		target := to + path[len(from):]
		if err != nil || e.IsDir() {
			return errors.Join(err, os.MkdirAll(target, 0o700))
		}
		b, size, err := readSegment(path)
		return errors.Join(err, os.WriteFile(target, b, 0o600), os.Truncate(target, int64(size)))
	})
}
