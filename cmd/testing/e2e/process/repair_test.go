package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
)

// TestRunbook_OnlyTheSpareHasTheWrite follows runbooks/damaged-files.md.
func TestRunbook_OnlyTheSpareHasTheWrite(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	voter := c.Servers[0]
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	spare := NewServer(t, "n2", free[0], append([]string{"--join", voter.Address}, settings...)...)
	c.Servers = append(c.Servers, spare)
	spare.Start()
	c.WaitReady()
	require.Zero(t, voter.Stop())
	log := filepath.Join(voter.Dir, "raft.db")
	earlier, err := os.ReadFile(log)
	require.NoError(t, err)
	voter.Start()
	c.succeeds("world", "create", "precious", "--procs", "1", "--timeout", "1m")
	c.RequireConverged()
	voter.Kill()
	require.NoError(t, os.WriteFile(log, earlier, 0o600))
	require.NoError(t, os.Truncate(filepath.Join(voter.Dir, "log-end"), 0))
	tearMetaPage(t, voter)

	code, out, errs := c.Muster("server", "--check", "--node", voter.Name, "--listen", voter.Address, "--data-dir", voter.Dir)
	require.Zero(t, code, errs)
	require.Contains(t, errs, "the log is in doubt")
	require.NotContains(t, out, "No problems found")

	voter.Start()
	c.awaitAlarm("run `muster server recover` on n2")
	c.awaitAlarm("do not go back to v1.4.0")
	c.refuses("its log is in doubt", "cluster", "upgrade-check", "--timeout", "10s")
	require.False(t, c.Status().Nodes[0].Ready)
	require.Zero(t, voter.Stop())
	require.Zero(t, spare.Stop())
	c.succeeds("server", "recover", "--data-dir", spare.Dir)
	spare.Start()
	c.succeeds("world", "get", "precious", "--timeout", "1m")
}

func TestAutoRepair_APassingErrorNeedsNoRestart(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--auto-repair")
	c.succeeds("world", "create", "precious", "--procs", "1")
	c.RequireConverged()
	for _, s := range c.Servers {
		s.Kill()
	}
	unready := c.Servers[1:]
	for _, s := range unready { // A read of a directory fails, too.
		record := filepath.Join(s.Dir, "log-end")
		require.NoError(t, os.Rename(record, s.Dir+".log-end"))
		require.NoError(t, os.Mkdir(record, 0o700))
		s.Start()
		c.awaitAlarm("node " + s.Name + ": its files are damaged")
	}
	for _, s := range unready {
		record := filepath.Join(s.Dir, "log-end")
		require.NoError(t, os.Remove(record))
		require.NoError(t, os.Rename(s.Dir+".log-end", record))
	}
	c.succeeds("world", "get", "precious", "--timeout", "1m")
	for _, s := range unready {
		aside, _ := filepath.Glob(filepath.Join(s.Dir, "damaged-*"))
		require.Empty(t, aside)
	}
}

func TestAutoRepair_ARemovedServerStaysOut(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--auto-repair")
	n2, n3 := c.Servers[1], c.Servers[2]
	c.succeeds("world", "create", "precious", "--procs", "1")
	c.RequireConverged()
	n2.Kill()
	n3.Kill()
	spoil(t, filepath.Join(n3.Dir, "raft.db"), "precious")
	// Without its program, n3 ends when it has set its files aside. The copy is another process's,
	// so that no fork of this one keeps it open for writing.
	n3.binary = filepath.Join(t.TempDir(), "muster")
	require.NoError(t, exec.Command("cp", Binary(t), n3.binary).Run())
	n3.Start()
	c.awaitAlarm("its repair waits")
	require.NoError(t, os.Remove(n3.binary))
	n2.Start()
	require.Equal(t, 1, n3.Ended())
	c.succeeds("cluster", "remove", "n3", "--timeout", "1m")

	n3.binary = Binary(t)
	n3.Start()
	c.Eventually("the alarm", func() bool {
		_, out, _ := n3.Muster("status")
		return strings.Contains(out, "muster cluster rejoin n3")
	})
	require.NotContains(t, c.succeeds("cluster", "members"), "n3")
	c.succeeds("cluster", "rejoin", "n3", "--timeout", "1m")
	c.succeeds("cluster", "upgrade-check", "--timeout", "1m")
}

func TestCoveredDamage_StopsNoServer(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for store, pattern := range map[string]string{"boltdb": "raft.db", "wal": "wal/*.wal"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			c := New(t, oneSnapshot, "--log-store", store)
			c.snapshotWith("precious")
			c.succeeds("world", "create", "later", "--procs", "1")
			c.RequireConverged()
			for _, s := range c.Servers {
				require.Zero(t, s.Stop())
				files, _ := filepath.Glob(filepath.Join(s.Dir, pattern))
				spoil(t, files[0], "xxxxxxxx")
			}
			first := c.Servers[0]
			code, _, errs := c.Muster("server", "recover", "--data-dir", first.Dir, "--save", filepath.Join(t.TempDir(), "state"))
			require.Zero(t, code, errs)
			require.NotContains(t, errs, "may have lost")
			code, _, errs = c.Muster("server", "--check", "--node", first.Name, "--listen", first.Address, "--data-dir", first.Dir, "--log-store", store)
			require.Zero(t, code, errs)
			require.Contains(t, errs, "a snapshot covers those entries")

			c.startAll()
			for _, s := range c.Servers {
				c.awaitAlarm(fmt.Sprintf("node %s has replaced damaged files at its start, and lost nothing", s.Name))
			}
			require.Regexp(t, "(?s)later.*precious", c.succeeds("world", "list"))
		})
	}
}

// TestStart_NeedsItsSmallFiles: a directory stands in for a file that cannot be read.
func TestStart_NeedsItsSmallFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--auto-repair=false")
	c.RequireConverged()
	s := c.follower()
	require.Zero(t, s.Stop())
	for _, name := range []string{"addresses.json", "log-end"} {
		file, aside := filepath.Join(s.Dir, name), s.Dir+"."+name
		require.NoError(t, os.Rename(file, aside))
		require.NoError(t, os.Mkdir(file, 0o700))
		s.Start()
		require.Equal(t, 1, s.Ended())
		require.Contains(t, s.Log()[s.from:], name)
		require.NoError(t, os.Remove(file))
		require.NoError(t, os.Rename(aside, file))
	}
	s.Start()
	c.RequireConverged()
}
