package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/testing/need"
)

// host runs scripts in real groups of cgroup 1, as an agent does.
type host struct {
	*testing.T
	tree    *Tree
	starter keeper.Starter
	orders  uint64
}

func newHost(t *testing.T) *host {
	h := &host{T: t, tree: openReal(t, t.Name())}
	if h.tree.parent.Unified {
		t.Skip("only groups of cgroup 1 are used again")
	}
	require.NoError(t, h.starter.Prepare(0))
	t.Cleanup(h.starter.Release)
	return h
}

// run returns the group of a script, its inode, and how the script ended. during may be nil.
func (h *host) run(l Limits, script string, during func(*keeper.Program)) (*cgroupfs.Group, uint64, keeper.Status) {
	h.orders++
	g, err := h.tree.Create(h.orders, l)
	require.NoError(h, err)
	var stat unix.Stat_t
	require.NoError(h, unix.Stat(g.Pids, &stat))
	log := filepath.Join(h.TempDir(), "log")
	p, err := h.starter.Start(keeper.Spec{
		Program: "/bin/sh", Args: []string{"-c", script}, Env: []string{"PATH=/usr/bin:/bin", "GROUP=" + g.Pids},
		Log: log, StopSignal: unix.SIGTERM, Group: g,
	}, "MUSTER_RUN="+log, nil)
	require.NoError(h, err)
	defer p.Close()
	if during != nil {
		during(p)
	}
	status, err := p.Wait(nil)
	require.NoError(h, err)
	if status.Group != nil {
		_, err = p.Beside()
		require.ErrorContains(h, err, "it has ended", "a command would enter the group of the next run")
		h.tree.Recycle(status.Group, l)
	}
	return g, stat.Ino, status
}

// small runs a small script until its group is left. The kernel charges memory in batches for each
// processor, so it may count as large.
func (h *host) small(l Limits, script string) (*cgroupfs.Group, uint64, keeper.Status) {
	for range 20 {
		if g, inode, status := h.run(l, script, nil); status.Group != nil {
			return g, inode, status
		}
	}
	require.FailNow(h, "no group was left", script)
	return nil, 0, keeper.Status{}
}

func requireGone(t *testing.T, g *cgroupfs.Group) {
	t.Helper()
	for _, dir := range g.Dirs() {
		require.NoDirExists(t, dir)
	}
}

func TestSpares_ServeTheNextRunWithTheSameLimits(t *testing.T) {
	need.RealTime(t)
	h := newHost(t)
	first, inode, busy := h.small(Limits{}, `i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done`)
	require.Greater(t, busy.Usage.CPU, 10*time.Millisecond)

	other, err := h.tree.Create(100, Limits{Processes: 9})
	require.NoError(t, err)
	requireFiles(t, other.Pids, map[string]string{"pids.max": "9\n"})
	require.DirExists(t, first.Pids)

	next, err := h.tree.Create(101, Limits{})
	require.NoError(t, err)
	requireGone(t, first)
	var stat unix.Stat_t
	require.NoError(t, unix.Stat(next.Pids, &stat))
	require.Equal(t, inode, stat.Ino)
	require.Equal(t, "101", filepath.Base(next.Memory))
	requireFiles(t, next.Pids, map[string]string{"pids.max": fmt.Sprintln(h.tree.each)})
	used, err := os.ReadFile(filepath.Join(next.CPUAcct, "cpuacct.usage"))
	require.NoError(t, err)
	ns, err := strconv.Atoi(strings.TrimSpace(string(used)))
	require.NoError(t, err)
	require.Less(t, time.Duration(ns), busy.Usage.CPU/2, "the time of the earlier run")
}

func TestSpares_AreRemovedInTime(t *testing.T) {
	need.RealTime(t)
	h := newHost(t)
	g, _, _ := h.small(Limits{}, "true")
	require.Eventually(t, func() bool {
		h.tree.Trim()
		return unix.Access(g.Pids, unix.F_OK) != nil
	}, 30*time.Second, 10*time.Millisecond)
	requireGone(t, g)

	g, _, _ = h.small(Limits{}, "true")
	require.Empty(t, g.Remove()) // as by an administrator
	_, _, status := h.run(Limits{}, "exit 3", nil)
	require.Equal(t, uint32(3), status.Code, status.Failure)
}

func TestSpares_AreOnlyGroupsAsGoodAsNew(t *testing.T) {
	need.RealTime(t)
	h := newHost(t)
	sendGuest := func(p *keeper.Program) {
		_, err := p.Beside()
		require.NoError(t, err)
	}
	for name, c := range map[string]struct {
		limits Limits
		script string
		during func(*keeper.Program)
	}{
		"much memory":       {script: "dd if=/dev/zero of=/dev/null bs=8M count=1"},
		"a limit on memory": {limits: Limits{MemoryBytes: 1 << 30}, script: "true"},
		"a refused fork":    {limits: Limits{Processes: 2}, script: "sleep 1 | sleep 1"},
		"a group below it":  {script: `exec mkdir "$GROUP/inner"`},
		"a guest":           {script: "true", during: sendGuest},
	} {
		g, _, status := h.run(c.limits, c.script, c.during)
		require.Nil(t, status.Group, name)
		requireGone(t, g)
	}
}
