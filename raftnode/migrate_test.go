package raftnode_test

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/raftnode"
	"muster/raftnode/storage"
)

// slowTimeout prevents elections on a machine with a busy disk.
func slowTimeout(rc *raftnode.Config) {
	rc.Timeout = time.Second
}

// restart restarts all nodes.
func restart(c *cluster) {
	killAll(c)
	restartAll(c)
}

// The log in segments survives difficult cases: a follower receives a snapshot, so its log begins
// after it; a former leader deletes uncommitted entries; and nodes restart after each of these.
func TestWAL_KeepsTheLog(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dirs := newDirs(t)
	dirs.configure = slowTimeout
	dirs.snapshotBytes = 32 << 10
	dirs.logs = map[string]storage.LogKind{"n1": storage.WAL, "n2": storage.WAL, "n3": storage.WAL}
	c := dirs.cluster(t, 3)
	defer c.Close()
	write(t, c, "before")
	_, others := followers(c)
	away := others[0].Name
	c.Kill(away)
	for range 2 { // the log is compacted after the first snapshot, and before the second
		fill(t, c, c.Leader().Node.Status().LastIndex)
	}
	restart(c) // until then, the open segment still returns deleted entries
	c.RequireConverged()
	sent, err := os.ReadDir(filepath.Join(dirs.of(away), "snapshots"))
	require.NoError(t, err)
	require.NotEmpty(t, sent)
	restart(c)
	c.RequireConverged()

	write(t, c, "between")
	for range 3 {
		old := c.Leader()
		killUncommitted(t, c, old)
		for _, m := range c.Members {
			if m != old {
				c.Restart(m.Name)
			}
		}
		write(t, c, "without "+old.Name)
		c.Restart(old.Name)
		c.RequireConverged()
		restart(c)
		write(t, c, "with "+old.Name)
		c.RequireConverged()
	}
}

// Each node in turn moves its log into the other store and keeps all entries, there and back.
func TestMigrateLog_NodeByNode(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dirs := newDirs(t)
	dirs.configure = slowTimeout
	dirs.snapshotBytes = 32 << 10
	dirs.logs = map[string]storage.LogKind{}
	c := dirs.cluster(t, 3)
	defer c.Close()
	fill(t, c, 0)
	for _, to := range []storage.LogKind{storage.WAL, storage.Bolt} {
		for _, m := range c.Members {
			c.Kill(m.Name)
			entries, err := storage.MigrateLog(t.Context(), dirs.of(m.Name), to)
			require.NoError(t, err)
			require.NotZero(t, entries)
			again, err := storage.MigrateLog(t.Context(), dirs.of(m.Name), to)
			require.NoError(t, err)
			require.Zero(t, again)
			_, err = storage.Open(dirs.of(m.Name), m.Name, cmp.Or(dirs.logs[m.Name], storage.Bolt))
			require.ErrorContains(t, err, "is in the store "+string(to)+": start the server with --log-store "+string(to))
			dirs.logs[m.Name] = to
			c.Restart(m.Name)
			write(t, c, m.Name+" into "+string(to))
			c.RequireConverged()
		}
		restart(c)
		c.RequireConverged()
	}
	require.NoDirExists(t, filepath.Join(dirs.of("n1"), "wal"))
}
