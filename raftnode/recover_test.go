package raftnode_test

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/raftnode"
	"muster/raftnode/storage"
)

// contents returns a checksum of every file below dir, by name.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	sums := map[string]string{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			sums[name] = "directory"
			return err
		}
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		defer f.Close()
		sum := sha256.New()
		_, err = io.Copy(sum, f)
		sums[name] = fmt.Sprintf("%x", sum.Sum(nil))
		return err
	}))
	return sums
}

// recovered recovers a data directory into a journal and returns its lines.
func recovered(t *testing.T, dir string, uncommitted bool) ([]string, storage.Recovery) {
	t.Helper()
	j := &journal{}
	r, err := raftnode.Recover(dir, j, uncommitted)
	require.NoError(t, err)
	return j.lines, r
}

// TestRecover: a leader loses both followers and stores one more entry, which no other node has.
// Its data directory yields what was committed, and that entry only on request. Nothing in the
// directory changes.
func TestRecover(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, kind := range []storage.LogKind{storage.Bolt, storage.WAL} {
		t.Run(string(kind), func(t *testing.T) {
			dirs := newDirs(t)
			dirs.configure = slowTimeout
			dirs.snapshotBytes = 32 << 10
			dirs.logs = map[string]storage.LogKind{"n1": kind, "n2": kind, "n3": kind}
			c := dirs.cluster(t, 3)
			defer c.Close()
			fill(t, c, 0)
			write(t, c, "committed")
			write(t, c, "last")
			leader := c.Leader()
			dir := dirs.of(leader.Name)
			_, err := raftnode.Recover(dir, &journal{}, false)
			require.ErrorContains(t, err, "is held by another process")

			c.RequireConverged()
			want, term := slices.Clone(lines(leader)), leader.Node.Status().Term
			killUncommitted(t, c, leader)

			before := contents(t, dir)
			got, r := recovered(t, dir, false)
			require.Equal(t, want, got)
			require.Equal(t, r.Committed, r.Applied)
			require.Equal(t, r.Last, r.Committed+1)
			got, r = recovered(t, dir, true)
			require.Equal(t, append(want, "uncommitted"), got)
			require.Equal(t, r.Last, r.Applied)
			require.Equal(t, term, r.LastTerm)
			require.Equal(t, before, contents(t, dir))

			for _, m := range c.Members {
				if m != leader { // only a snapshot can prove that the last entry is committed
					got, _ := recovered(t, dirs.of(m.Name), false)
					require.GreaterOrEqual(t, len(got), len(want)-1)
					require.Equal(t, want[:len(got)], got)
				}
			}
		})
	}
}

// An older snapshot suffices if the log contains all entries since, and only then.
func TestRecover_DamagedSnapshot(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for trailing, complete := range map[uint64]bool{1 << 20: true, 1: false} {
		dirs := newDirs(t)
		dirs.snapshotBytes = 32 << 10
		dirs.configure = func(rc *raftnode.Config) {
			slowTimeout(rc)
			rc.TrailingLogs = trailing
		}
		c := dirs.cluster(t, 1)
		fill(t, c, 0)
		fill(t, c, c.Leader().Node.Status().SnapshotIndex)
		write(t, c, "committed")
		write(t, c, "last")
		want := slices.Clone(lines(c.Leader()))
		c.Close()

		states, err := filepath.Glob(filepath.Join(dirs.of("n1"), "snapshots", "*", "state.bin"))
		require.NoError(t, err)
		require.Len(t, states, 2)
		newest := slices.MaxFunc(states, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
		require.NoError(t, os.Truncate(newest, 10))
		j := &journal{}
		_, err = raftnode.Recover(dirs.of("n1"), j, true)
		if complete {
			require.NoError(t, err)
			require.Equal(t, want, j.lines)
		} else {
			require.ErrorContains(t, err, "decode the snapshot at index")
		}
	}
}

func TestRecover_WithoutAState(t *testing.T) {
	dir := t.TempDir()
	_, err := raftnode.Recover(dir, &journal{}, false)
	require.ErrorContains(t, err, "is not the data directory of a node: there is no raft.db")
	require.Empty(t, contents(t, dir)["raft.db"])

	s, err := storage.Open(dir, "n1", storage.Bolt)
	require.NoError(t, err)
	require.NoError(t, s.Close())
	_, err = raftnode.Recover(dir, &journal{}, false)
	require.ErrorContains(t, err, "contains no state: this node never took part in a cluster")
}
