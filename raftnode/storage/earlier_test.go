package storage

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// earlierDir returns a copy of a data directory that the binary of 5adcc2c wrote, less the zeros at
// the ends of its files:
//
//	three-*     the leader and the followers of one cluster
//	opened-*    a single server, which 72d4c91 has then opened while its agent and a member called
//	used-*      the same, after 72d4c91 has created a world
//	returned-*  opened-*, after 5adcc2c has run it again
func earlierDir(t *testing.T, name string) string {
	archive, err := zip.OpenReader("testdata/5adcc2c.zip")
	require.NoError(t, err)
	defer archive.Close()
	files, err := fs.Sub(archive, name)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, files))
	return dir
}

// fingerprints describes everything in a directory, by path.
func fingerprints(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		content, _ := os.ReadFile(path) // none for a directory
		all[path] = fmt.Sprint(info.ModTime(), sha256.Sum256(content))
		return err
	}))
	return all
}

func requireRefusedUnchanged(t *testing.T, dir string) {
	id, _, err := Describe(dir)
	require.NoError(t, err)
	before := fingerprints(t, dir)
	for _, kind := range []LogKind{Bolt, WAL} {
		_, err := Open(dir, id.Name, kind)
		require.ErrorIs(t, err, ErrEarlierRelease)
		require.ErrorContains(t, err, "(runbook: migrate.md)")
		_, _, err = Peek(dir, id.Name, kind)
		require.ErrorIs(t, err, ErrEarlierRelease)
		_, err = MigrateLog(t.Context(), dir, kind)
		require.ErrorIs(t, err, ErrEarlierRelease)
	}
	_, err = Recover(dir, nil, true)
	require.ErrorIs(t, err, ErrEarlierRelease)
	require.ErrorIs(t, Replace(dir, t.TempDir(), filepath.Join(dir, "backup")), ErrEarlierRelease)
	require.Equal(t, before, fingerprints(t, dir))
}

func TestEarlierRelease_IsRefusedUnchanged(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"three-boltdb", "three-wal", "three-snapshots", "opened-boltdb", "opened-wal", "returned-boltdb"} {
		t.Run(name, func(t *testing.T) {
			dir := earlierDir(t, name)
			for _, leftover := range []string{walPartial, snapshotsDir + "/2-9-1" + partialSuffix} { // Open and MigrateLog remove these
				require.NoError(t, os.MkdirAll(filepath.Join(dir, leftover), 0o700))
			}
			requireRefusedUnchanged(t, dir)
		})
	}
	t.Run("a snapshot and no log", func(t *testing.T) {
		dir := earlierDir(t, "three-snapshots")
		require.NoError(t, os.Truncate(filepath.Join(dir, boltFile), 0))
		requireRefusedUnchanged(t, dir)
	})
	t.Run("a log and a damaged snapshot", func(t *testing.T) {
		dir := earlierDir(t, "three-snapshots")
		overwrite(t, filepath.Join(dir, snapshotsDir, readSnapshots(dir)[0].ID, stateFile), 20, []byte("damage"))
		requireRefusedUnchanged(t, dir)
	})
}

// TestEarlierRelease_UsedSince: a cluster of 72d4c91 keeps running, wherever it began.
func TestEarlierRelease_UsedSince(t *testing.T) {
	t.Parallel()
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := earlierDir(t, "used-"+string(kind))
		warning, err := CheckRelease(dir)
		require.NoError(t, err)
		require.Contains(t, warning, "began empty on top of the data of the earlier release")
		s := openNode(t, dir, kind)

		// The earlier release takes the directory back, and ignores the later entries.
		last, term, err := s.LastEntry()
		require.NoError(t, err)
		var entry raft.Log
		require.NoError(t, s.cache.GetLog(3, &entry))
		require.NoError(t, s.cache.StoreLog(&raft.Log{Index: last + 1, Term: term, Data: entry.Data}))
		require.NoError(t, s.Close())
		requireRefusedUnchanged(t, dir)
	}
}

// TestEarlierRelease_IsNotMistakenForDamage: one bit turns the commands of a present entry into
// those of an earlier one.
func TestEarlierRelease_IsNotMistakenForDamage(t *testing.T) {
	t.Parallel()
	tick := &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}}
	data, err := proto.Marshal(&musterv1.Entry{Format: 1, Epoch: 1 << 50, Committed: 2, Commands: []*musterv1.Command{tick}})
	require.NoError(t, err)
	for _, kind := range []LogKind{Bolt, WAL} {
		dir := t.TempDir()
		s := newLog(t, dir, kind, 1)
		require.NoError(t, s.cache.StoreLog(&raft.Log{Index: 2, Term: 1, Data: data}))
		require.NoError(t, s.Close())
		path := filepath.Join(dir, boltFile)
		if kind == WAL {
			path = filepath.Join(dir, walDir, segmentNames(filepath.Join(dir, walDir))[0])
		}
		require.NoError(t, os.Truncate(path, 128<<10)) // only zeros follow
		file, err := os.ReadFile(path)
		require.NoError(t, err)
		at := bytes.Index(file, data)
		require.Positive(t, at)
		for i := at - 32; i < at+len(data)+32; i++ {
			for bit := range 8 {
				overwrite(t, path, int64(i), []byte{file[i] ^ 1<<bit})
				warning, err := CheckRelease(dir)
				require.NoError(t, err, "%s, byte %d, bit %d", kind, i-at, bit)
				require.Empty(t, warning)
			}
			overwrite(t, path, int64(i), file[i:i+1])
		}
	}
}
