package process

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func (c *Cluster) awaitAlarm(text string) {
	c.t.Helper()
	c.Eventually("the alarm "+text, func() bool { return strings.Contains(fmt.Sprint(c.Status().GetAlarms()), text) })
}

// tearMetaPage damages the older meta page of a stopped server. Damage to the other one would bring
// back a tree whose pages the next commit may have overwritten before the kill.
func tearMetaPage(t *testing.T, s *Server) {
	const transactionAt = 64
	path := filepath.Join(s.Dir, "raft.db")
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	older, newer := file, file[os.Getpagesize():]
	if binary.NativeEndian.Uint64(older[transactionAt:]) > binary.NativeEndian.Uint64(newer[transactionAt:]) {
		older = newer
	}
	copy(older[40:], "torn")
	require.NoError(t, os.WriteFile(path, file, 0o600))
}

func TestAutoRepair_OnceADay(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	n2, n3 := c.Servers[1], c.Servers[2]
	c.succeeds("world", "create", "precious", "--procs", "2")
	c.RequireConverged()
	n2.Kill()
	n3.Kill()
	spoil(t, filepath.Join(n2.Dir, "raft.db"), "precious")
	n2.Start()
	c.awaitAlarm("its repair waits: the other servers have no leader")
	require.EqualValues(t, 1, n2.metric("muster_node_files_damaged"))

	n3.Start()
	c.succeeds("cluster", "upgrade-check", "--timeout", "1m")
	c.RequireConverged()
	aside, _ := filepath.Glob(filepath.Join(n2.Dir, "damaged-*"))
	require.Len(t, aside, 1)
	require.FileExists(t, filepath.Join(aside[0], "raft.db"))
	c.awaitAlarm("has set damaged files aside in " + aside[0])
	require.NoError(t, os.RemoveAll(aside[0]))
	c.Eventually("the end of the alarm", func() bool { return n2.metric("muster_node_damaged_directories") == 0 })

	n2.Kill()
	spoil(t, filepath.Join(n2.Dir, "raft.db"), "precious")
	n2.Start()
	require.Equal(t, 1, n2.Ended())
	require.Contains(t, n2.Log()[n2.from:], "replace the disk")
}

// TestRunbook_InDoubt follows runbooks/damaged-files.md for a voter that does not return.
func TestRunbook_InDoubt(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	n2 := c.Servers[1]
	c.succeeds("world", "create", "precious", "--procs", "2")
	c.RequireConverged()
	for _, s := range c.Servers {
		s.Kill()
	}
	tearMetaPage(t, n2)
	c.Servers[0].Start()
	n2.Start()
	c.awaitAlarm("it waits for n3")
	c.awaitAlarm("muster server accept-loss --data-dir " + n2.Dir)
	require.EqualValues(t, 1, n2.metric("muster_node_log_in_doubt"))
	require.Zero(t, n2.metric("muster_node_serving"))
	require.EqualValues(t, 1, c.Servers[0].metric("muster_node_serving"))
	code, _, errs := c.Muster("server", "accept-loss", "--data-dir", n2.Dir)
	require.Equal(t, 1, code)
	require.Contains(t, errs, "held by another process")

	require.Zero(t, n2.Stop())
	require.Contains(t, c.succeeds("server", "accept-loss", "--data-dir", n2.Dir), "will vote based on its current log")
	n2.Start()
	c.succeeds("world", "get", "precious", "--timeout", "1m")
}

// TestUpgrade_DoubtEndsAmongOldServers also goes back to the release, and forth again.
func TestUpgrade_DoubtEndsAmongOldServers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := releasedCluster(t)
	s := c.Servers[(slices.Index(c.Servers, c.Leader())+1)%len(c.Servers)]
	for i, program := range []string{Binary(t), oldRelease(t), Binary(t)} {
		s.Kill()
		if i == 0 {
			tearMetaPage(t, s)
		}
		s.binary = program
		s.Start()
		c.succeeds("world", "create", fmt.Sprint("large", i), "--procs", "1", "--label", "large="+strings.Repeat("x", 3000))
		c.succeeds("cluster", "upgrade-check", "--timeout", "1m")
		require.Equal(t, i == 0, strings.Contains(s.Log()[s.from:], "damaged"), s.Log())
	}
	c.RequireConverged()
}
