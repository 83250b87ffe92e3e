package storage

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"muster/raftnode/internal/diskhook"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// usedDir returns a closed directory with the entries 51 to 200, a vote, and a snapshot at 60.
func usedDir(t *testing.T, kind LogKind) (dir string) {
	dir = t.TempDir()
	s := newLog(t, dir, kind, 160)
	require.NoError(t, s.votes.SetUint64(currentTermKey, 3))
	require.NoError(t, s.spendVote())
	_, transport := raft.NewInmemTransport("")
	members := raft.Configuration{Servers: []raft.Server{{ID: "n1-00000001", Address: "n1-00000001"}}}
	sink, err := s.snapshots.Create(1, 60, 1, members, 1, transport)
	require.NoError(t, err)
	require.NoError(t, sink.Close())
	require.NoError(t, s.cache.DeleteRange(1, 50))
	var last []*raft.Log
	for i := uint64(161); i <= 200; i++ {
		last = append(last, &raft.Log{Index: i, Term: 3, Data: payload(i)})
	}
	require.NoError(t, s.cache.StoreLogs(last))
	require.NoError(t, s.Close())
	return dir
}

func onlyFile(t *testing.T, dir, pattern string) string {
	paths, _ := filepath.Glob(filepath.Join(dir, pattern))
	require.Len(t, paths, 1)
	return paths[0]
}

func replaceIn(t *testing.T, path, text, by string) {
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(b), text)
	require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(string(b), text, by)), 0o600))
}

// runOldRelease leaves a directory as v1.4.0 would, after it has deleted the entries after 190.
func runOldRelease(t *testing.T, dir string, kind LogKind) {
	bolt, err := openBoltDB(filepath.Join(dir, boltFile), false)
	require.NoError(t, err)
	defer bolt.Close()
	term, err := bolt.GetUint64(currentTermKey)
	require.NoError(t, err)
	require.EqualValues(t, 3, term)
	require.NoError(t, bolt.SetUint64(currentTermKey, term))
	var log raft.LogStore = bolt
	if kind == WAL {
		segments, err := openWAL(filepath.Join(dir, walDir))
		require.NoError(t, err)
		defer segments.Close()
		log = segments
	}
	require.NoError(t, log.DeleteRange(191, 200))
	id, _, err := Describe(dir)
	require.NoError(t, err)
	text, _ := json.Marshal(id)
	require.NoError(t, os.WriteFile(filepath.Join(dir, identityFile), text, 0o600))
	require.NoError(t, os.Remove(onlyFile(t, dir, "snapshots/*/meta.sum")))
}

func requireEnd(t *testing.T, dir string, kind LogKind, want uint64, isInDoubt bool) {
	t.Helper()
	s := openNode(t, dir, kind)
	defer s.Close()
	last, _, err := s.LastEntry()
	require.NoError(t, err)
	require.Equal(t, want, last)
	require.Equal(t, isInDoubt, s.Identity().Doubt != nil)
}

func TestOpen_RefusesDamageWithARemedy(t *testing.T) {
	t.Parallel()
	const description, term3 = "snapshots/*/meta.json", "CurrentTerm\x00\x00\x00\x00\x00\x00\x00\x03"
	for _, c := range []struct {
		kind           LogKind
		isOld          bool
		file, text, by string // without a text, the file is deleted
	}{
		{Bolt, false, description, `"ConfigurationIndex":1`, `"ConfigurationIndex":3`},
		{Bolt, false, description, `"Size":0`, `"Size":1`},
		{Bolt, false, description, "", ""},
		{Bolt, true, description, `"Index":60`, `"Index":70`},
		{Bolt, true, description, `"Term":1`, `"Term":0`},
		{Bolt, true, description, `"Address":"n1-0`, `"Address":"n1-1`},
		{Bolt, true, description, `"Suffrage":0`, `"Suffrage":1`},
		{Bolt, false, identityFile, `"name": "n1"`, `"name": "n3"`},
		{Bolt, false, identityFile, `"format": 1`, `"format": 3`},
		{Bolt, false, boltFile, term3, term3[:len(term3)-1] + "\x07"},
		{Bolt, false, boltFile, nobody, "mobody"},
		{Bolt, false, boltFile, "MusterVote", "MusterVotd"},
		{Bolt, true, boltFile, "logs", "mogs"},
		{WAL, true, boltFile, "", ""},
		{WAL, false, "wal/*.wal", "", ""},
		{WAL, true, "wal/wal-meta.db", "", ""},
		{WAL, true, "wal/wal-meta.db", `"MaxIndex":190`, `"MaxIndex":180`},
		{WAL, false, "wal/wal-meta.db", `"ID":0`, `"ID":1`},
	} {
		t.Run(fmt.Sprintf("%v %s %q", c.isOld, filepath.Base(c.file), c.by), func(t *testing.T) {
			dir := usedDir(t, c.kind)
			if c.isOld {
				runOldRelease(t, dir, c.kind)
			}
			if path := onlyFile(t, dir, c.file); c.text == "" {
				require.NoError(t, os.Remove(path))
			} else {
				replaceIn(t, path, c.text, c.by)
			}
			for range 2 { // The first start must not hide the damage.
				_, err := Open(dir, "n1", c.kind)
				require.ErrorAs(t, err, new(*Damage))
				require.ErrorContains(t, err, "muster cluster rejoin n1")
			}
			_, _, err := Peek(dir, "n1", c.kind)
			require.ErrorAs(t, err, new(*Damage))
		})
	}
}

func TestOpen_IgnoresAStaleOrTornRecord(t *testing.T) {
	t.Parallel()
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := usedDir(t, kind)
		overwrite(t, filepath.Join(dir, logEndFile), 0, []byte("torn"))
		requireEnd(t, dir, kind, 200, false)
		require.EqualValues(t, 200, recordedEnd(t, dir))
		runOldRelease(t, dir, kind)
		requireEnd(t, dir, kind, 190, false)
		require.EqualValues(t, 190, recordedEnd(t, dir))
	}
}

func TestOpen_RefusesAnOlderCopyOfTheLog(t *testing.T) {
	dir := usedDir(t, Bolt)
	older, err := os.ReadFile(filepath.Join(dir, boltFile))
	require.NoError(t, err)
	s := openNode(t, dir, Bolt)
	require.NoError(t, s.cache.StoreLog(&raft.Log{Index: 201, Term: 3}))
	require.NoError(t, s.Close())
	require.NoError(t, os.WriteFile(filepath.Join(dir, boltFile), older, 0o600))
	const finding = "the log ends at index 200, but it had reached 201"
	_, err = Open(dir, "n1", Bolt)
	require.ErrorContains(t, err, finding)
	_, err = MigrateLog(t.Context(), dir, WAL)
	require.ErrorContains(t, err, finding)
	r, err := Recover(dir, noReplayer{}, true)
	require.NoError(t, err)
	require.Contains(t, r.Warning, finding)
}

func TestOpen_RefusesAnOldTermBeforeTheLog(t *testing.T) {
	dir := t.TempDir()
	s := newLog(t, dir, Bolt, 5)
	require.NoError(t, s.files.bolt.SetUint64(currentTermKey, 0))
	require.NoError(t, s.Close())
	_, err := Open(dir, "n1", Bolt)
	require.ErrorContains(t, err, "its term is 0, but its log ends in term 1")
}

func TestDoubt_OutlastsRestartsAndAMigration(t *testing.T) {
	t.Parallel()
	dir := usedDir(t, WAL)
	path, offset := find(t, dir, WAL, 175)
	overwrite(t, path, offset, []byte("X"))
	_, err := MigrateLog(t.Context(), dir, Bolt)
	require.NoError(t, err)
	requireEnd(t, dir, Bolt, 160, true)
	requireEnd(t, dir, Bolt, 160, true)
}

func TestRecover_TakesIndexAndTermFromTheSnapshotsName(t *testing.T) {
	dir := usedDir(t, Bolt)
	replaceIn(t, onlyFile(t, dir, "snapshots/*/meta.json"), `"Term":1`, `"Term":3`)
	r, err := Recover(dir, noReplayer{}, true)
	require.NoError(t, err)
	require.EqualValues(t, 200, r.Applied)
}

func TestOpenForRepair_LeavesADivergedServerAlone(t *testing.T) {
	dir := usedDir(t, Bolt)
	require.NoError(t, os.Remove(filepath.Join(dir, boltFile)))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "diverged-7-ab.state"), nil, 0o600))
	_, err := OpenForRepair(dir, "n1", Bolt)
	require.ErrorContains(t, err, "no automatic repair: diverged-7-ab.state")
}

func TestOpen_RefusesAMigratedDirectoryWithoutItsWAL(t *testing.T) {
	dir := usedDir(t, Bolt)
	runOldRelease(t, dir, Bolt)
	_, err := MigrateLog(t.Context(), dir, WAL)
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, walDir)))
	_, err = Open(dir, "n1", WAL)
	require.ErrorContains(t, err, "the log is missing")
}

func TestOpen_NeedsNoSpaceForTheFirstRecord(t *testing.T) {
	dir := usedDir(t, Bolt)
	require.NoError(t, os.Remove(filepath.Join(dir, logEndFile)))
	failAt(t, logEndFile, diskhook.BeforeRecord, new(true))
	requireEnd(t, dir, Bolt, 200, false)
}

func TestRecover_RefusesAnInterruptedRewrite(t *testing.T) {
	t.Parallel()
	dir := usedDir(t, WAL)
	require.NoError(t, os.MkdirAll(filepath.Join(dir, rewriteDir, walFormer), 0o700))
	require.NoError(t, os.Rename(filepath.Join(dir, walDir), filepath.Join(dir, rewriteDir, walDir)))
	_, err := Recover(dir, nil, true)
	require.ErrorContains(t, err, "start it once")
	_, err = MigrateLog(t.Context(), dir, Bolt)
	require.ErrorContains(t, err, "start it once")
	_, _, err = Peek(dir, "n1", WAL)
	require.ErrorContains(t, err, "start it once")
	requireEnd(t, dir, WAL, 200, false)
}

func TestCheckSnapshot_ReadsLargeBlocksDespiteADamagedSize(t *testing.T) {
	t.Parallel()
	dir := usedDir(t, Bolt)
	require.NoError(t, os.WriteFile(onlyFile(t, dir, "snapshots/*/state.bin"), make([]byte, 256<<10), 0o600))
	reads := 0
	err := checkSnapshot(dir, readSnapshots(dir)[0], func(int) error {
		reads++
		return nil
	})
	require.ErrorAs(t, err, new(*Damage))
	require.Less(t, reads, 20)
}

func recordedEnd(t *testing.T, dir string) uint64 {
	end, err := readLogEnd(dir)
	require.NoError(t, err)
	return end.Index
}
