package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/need"
)

// openGroupFiles returns the descriptors that a keeper has for the groups of runs, by their paths.
func (h *host) openGroupFiles(keeperPid int) map[string]string {
	links, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", keeperPid))
	require.NoError(h, err)
	open := map[string]string{}
	for _, link := range links {
		target, _ := os.Readlink(link) // the keeper may still close those of its run
		if strings.Contains(target, filepath.Base(h.tree.parent.Pids)+"/") {
			open[target] = filepath.Base(link)
		}
	}
	return open
}

func TestSlot_KeepsTheFilesOfItsGroupOpen(t *testing.T) {
	need.RealTime(t)
	h := newHost(t)
	first, inode, before := h.small(Limits{}, "true")
	tasks := h.openGroupFiles(before.Keeper)[filepath.Join(first.Pids, "tasks")]
	require.NotEmpty(t, tasks)

	// The second run sees that descriptor under the name of its own group, and inherits none.
	script := fmt.Sprintf(`[ /proc/$PPID/fd/%s -ef "$GROUP/tasks" ] || exit 3
		for file in /proc/$$/fd/*; do [ "${file##*/}" -le 2 ] || [ ! -e "$file" ] || exit 4; done`, tasks)
	_, sameInode, after := h.run(Limits{}, script, nil)
	require.Equal(t, inode, sameInode)
	require.Equal(t, before.Keeper, after.Keeper)
	require.Zero(t, after.Code, after.Failure)

	// A run with another group closes them.
	_, _, other := h.run(Limits{MemoryBytes: 1 << 30}, "true", nil)
	require.Equal(t, before.Keeper, other.Keeper)
	require.Empty(t, h.openGroupFiles(other.Keeper))
}

func TestSlot_JudgesEachRunAlone(t *testing.T) {
	need.RealTime(t)
	h, limits := newHost(t), Limits{Processes: 2}
	_, inode, busy := h.small(limits, `i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done`)
	_, sameInode, forking := h.run(limits, "sleep 1 | sleep 1", nil)
	require.Equal(t, inode, sameInode)
	require.Greater(t, busy.Usage.CPU, 10*time.Millisecond)
	require.Less(t, forking.Usage.CPU, busy.Usage.CPU/2, "the time of the earlier run")
	require.Contains(t, forking.Failure, "too many processes: the limit is 2")

	_, _, next := h.run(limits, "true", nil)
	require.Empty(t, next.Failure)
}

func TestSlot_GetsItsKeeperBack(t *testing.T) {
	need.RealTime(t)
	h := newHost(t)
	require.Eventually(t, func() bool { return h.starter.Prepare(2) == nil && h.starter.Ready() == 2 }, time.Minute, time.Millisecond)
	_, _, first := h.small(Limits{Processes: 8}, "true")
	// Another keeper becomes ready later, so it would be the next one.
	holder, err := h.starter.Start(keeper.Spec{Program: "/bin/true", Log: filepath.Join(t.TempDir(), "log")}, "MUSTER_RUN=holder", nil)
	require.NoError(t, err)
	defer holder.Close()
	other, err := holder.Wait(nil)
	require.NoError(t, err)
	require.NotEqual(t, first.Keeper, other.Keeper)

	_, _, again := h.run(Limits{Processes: 8}, "true", nil)
	require.Equal(t, first.Keeper, again.Keeper)
}

func TestSlot_StartsNothingInAGroupThatWasEditedBetweenRuns(t *testing.T) {
	need.RealTime(t)
	h, ran := newHost(t), filepath.Join(t.TempDir(), "ran")
	spare, _, _ := h.small(Limits{}, "true")
	require.NoError(t, os.WriteFile(filepath.Join(spare.Pids, "pids.max"), []byte("7"), 0))

	edited, _, status := h.run(Limits{}, "echo >"+ran, nil)
	require.True(t, status.Late, status.Failure)
	require.NoFileExists(t, ran)
	requireGone(t, edited)

	h.run(Limits{}, "echo >"+ran, nil)
	require.FileExists(t, ran)
}
