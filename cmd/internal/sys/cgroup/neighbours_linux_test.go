package cgroup

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/opencontainers/cgroups"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/testing/need"
)

func TestReserve_IsOnlyForSlotsInUse(t *testing.T) {
	dir, runs := fakeTree(t, map[string]string{"pids.max": "400"}), 0
	tree, err := openBelow(cgroupfs.Group{Memory: dir, Pids: dir, CPU: dir, CPUAcct: dir}, Config{ID: "a", Slots: 4, Runs: func() int { return runs }})
	require.NoError(t, err)
	defer tree.Close()
	for order, step := range []struct {
		runs, used int
		starts     bool
		bound      string
	}{
		{runs: 3, used: 330, bound: "330"},
		{runs: 3, used: 330, starts: true, bound: "340"},
		{runs: 3, used: 300, bound: "330"},
		{runs: 1, used: 315, bound: "325"}, // it has taken the reserve of a run that has ended
		{runs: 1, used: 325, bound: "325"},
		{runs: 1, used: 325, starts: true, bound: "335"},
		{runs: 2, used: 335, starts: true, bound: "340"}, // the rest is the agent's
		{bound: "300"},
	} {
		runs = step.runs
		write(t, filepath.Join(tree.parent.Pids, "pids.current"), fmt.Sprint(step.used))
		if tree.Trim(); step.starts {
			g, err := tree.Create(uint64(order), Limits{})
			require.NoError(t, err)
			requireFiles(t, g.Pids, map[string]string{"pids.max": "100"})
		}
		requireFiles(t, tree.parent.Pids, map[string]string{"pids.max": step.bound})
	}
}

func TestSpares_PassNoEditedLimitOn(t *testing.T) {
	need.RealTime(t)
	h, limits := newHost(t), Limits{MilliCPUs: 500}
	for file, dirOf := range map[string]func(*cgroupfs.Group) string{
		"pids.max":              func(g *cgroupfs.Group) string { return g.Pids },
		"memory.limit_in_bytes": func(g *cgroupfs.Group) string { return g.Memory },
		"cpu.cfs_quota_us":      func(g *cgroupfs.Group) string { return g.CPU },
	} {
		first, _, _ := h.small(limits, "true")
		want, err := cgroups.ReadFile(dirOf(first), file)
		require.NoError(t, err)
		parent := filepath.Dir(dirOf(first))
		used, _, _ := h.small(limits, fmt.Sprintf(`echo 4096000 >"%s/${GROUP##*/}/%s"`, parent, file))
		edited, err := cgroups.ReadFile(dirOf(used), file)
		require.NoError(t, err)
		require.NotEqual(t, want, edited, file)

		next, err := h.tree.Create(1000, limits)
		require.NoError(t, err)
		requireFiles(t, dirOf(next), map[string]string{file: want})
		requireGone(t, used)
		next.Remove()
	}
}

func TestStart_BlamesNoHostForTheProcessesOfRanks(t *testing.T) {
	need.RealTime(t)
	h := &host{T: t, tree: openReal(t, t.Name())}
	require.NoError(t, h.tree.setBound(0))
	_, _, status := h.run(Limits{}, "true", nil)
	require.False(t, status.HostFault)
	require.Contains(t, status.Failure, "all ranks of its host together")
}
