package keeper

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
	"muster/cmd/testing/need"
)

// fakeGroup returns a group of cgroup 2 with 64 MiB, beside two others. Names are relative to it.
func fakeGroup(t *testing.T, files map[string]string) *Group {
	dir := filepath.Join(t.TempDir(), "7")
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "../8"), 0o700))
	require.NoError(t, os.Mkdir(filepath.Join(dir, "../9"), 0o700))
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text+"\n"), 0o600))
	}
	return &Group{Unified: true, Memory: dir, Pids: dir, CPUAcct: dir, MemoryBytes: 64 << 20}
}

func TestGuard_BlamesOnlyTheOwnLimits(t *testing.T) {
	t.Parallel()
	type files = map[string]string
	const own = "too many processes: the limit is 100, with threads; raise --max-processes"
	full := func(count string) files {
		return files{
			"../pids.events": "max 1", "../pids.current": "150", "../pids.max": "150", "pids.max": "100", "pids.current": count,
			"../8/pids.current": "75", "../9/pids.current": "0",
		}
	}
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"nothing": {files{"memory.events": "max 9\noom 0", "pids.events": "max 0", "pids.current": "100", "pids.max": "100"}, ""},
		"its memory": {files{"memory.events": "oom 1\noom_kill 1", "memory.peak": "67108864"},
			"out of memory: the limit is 64 MiB, and the peak was 64 MiB; raise --memory"},
		"that of the machine":     {files{"memory.events": "oom 0\noom_kill 1"}, ""},
		"that of its container":   {files{"memory.events": "oom 1\noom_kill 1", "memory.events.local": "oom 0"}, ""},
		"its processes":           {files{"pids.events": "max 1", "pids.current": "3", "pids.peak": "100", "pids.max": "100"}, own},
		"the same without a peak": {files{"pids.events": "max 1", "pids.current": "98", "pids.max": "100"}, own},
		"those of a group above":  {files{"pids.events": "max 1", "pids.current": "3", "pids.max": "100"}, ""},
		"those of its neighbour":  {full("70"), ""},
		"most of those of a host": {full("80"), "too many processes: all ranks of its host may have 150, with threads, and it had more than its share"},
	} {
		require.Equal(t, c.want, (&guard{group: fakeGroup(t, c.files)}).check(), name)
	}
}

// Ordinary files wake no poll, like pids.events on some kernels.
func TestGuard_FindsABreachThatTheKernelDoesNotAnnounce(t *testing.T) {
	t.Parallel()
	for name, unified := range map[string]bool{"cgroup 1": false, "cgroup 2": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The refusal is that of a group above. It only shows when the first check is over.
			group := fakeGroup(t, map[string]string{
				"pids.events": "max 1", "pids.max": "100", "../pids.events": "max 0", "memory.events": "oom 0",
			})
			group.Unified = unified
			g := &guard{group: group}
			await := func(flag *bool) {
				require.Eventually(t, func() bool {
					g.mu.Lock()
					defer g.mu.Unlock()
					return *flag
				}, time.Minute, 10*time.Millisecond)
			}
			g.watch()
			defer g.leave()
			await(&g.refused)

			require.NoError(t, os.WriteFile(filepath.Join(group.Pids, "pids.peak"), []byte("100\n"), 0o600))
			await(&g.settled)
			require.Contains(t, g.enforce(), "too many processes: the limit is 100,")
		})
	}
}

func TestUsage_ExcludesThePageCache(t *testing.T) {
	t.Parallel()
	g := fakeGroup(t, map[string]string{
		"memory.stat": "anon 1000\nfile 5000200\nshmem 200\nactive_file 2000000\ninactive_file 3000000",
		"memory.peak": "5004000", "cpu.stat": "usage_usec 1500000",
	})
	require.Equal(t, Usage{Memory: 1200, CPU: 1500 * time.Millisecond}, (&Program{group: g}).Usage())
	for largest, want := range map[uint64]uint64{8000: 4000, 3000: 3000} {
		k := &process{spec: Spec{Group: g}, used: Usage{Memory: largest}}
		used, _ := k.finalUsage(false)
		require.Equal(t, Usage{Memory: want, CPU: 1500 * time.Millisecond}, used)
	}
}

func TestUsage_WithoutAGroup(t *testing.T) {
	t.Parallel()
	const held = 8 << 20
	s := run(t, fmt.Sprintf(`{ head -c %d /dev/zero; until [ -e $DIR/end ]; do sleep 0.02; done; } | tail >/dev/null`, held))
	require.Eventually(t, func() bool { return s.Usage().Memory > held-1<<20 }, patience, 10*time.Millisecond)
	require.NoError(t, os.WriteFile(filepath.Join(s.spec.Dir, "../end"), nil, 0o600))
	used := s.end().Usage
	require.Greater(t, used.Memory, uint64(held-1<<20))
	require.Positive(t, used.CPU)
}

// realGroup2 returns a group of cgroup 2 below that of the test. It needs no controller, so it also
// exists on machines that have theirs in cgroup 1.
func realGroup2(t *testing.T) *Group {
	_, own, _ := strings.Cut("\n"+controlGroups(), "\n0::")
	home := filepath.Join("/sys/fs/cgroup/unified", strings.TrimSpace(own))
	if cgroupfs.Read(home, "cgroup.procs") == "" {
		home = filepath.Join("/sys/fs/cgroup", strings.TrimSpace(own))
	}
	parent := filepath.Join(home, fmt.Sprint("muster-", t.Name(), os.Getpid()))
	dir := filepath.Join(parent, "1")
	if cgroupfs.Read(home, "cgroup.stat") == "" || os.MkdirAll(dir, 0o755) != nil {
		t.Skip("run it as root, with the right to create groups of cgroup 2")
	}
	t.Cleanup(func() { require.Empty(t, cgroupfs.RemoveAll([]string{parent}, patience)) })
	return &Group{Unified: true, Memory: dir, Pids: dir, CPUAcct: dir, Home: home}
}

func TestGroup_HasTheProgramAndItsGuest(t *testing.T) {
	need.RealTime(t) // it creates control groups
	t.Parallel()
	g := realGroup2(t)
	const report = `grep ^0:: /proc/$$/cgroup >$DIR/own; grep ^0:: /proc/$PPID/cgroup >$DIR/keeper; `
	rank := run(t, report+`exec sleep 600`, func(s *Spec) { s.Group = g })
	require.True(t, strings.HasSuffix(rank.file("own"), "/1"), rank.file("own"))
	require.NotContains(t, rank.file("keeper"), t.Name())

	guest := run(t, report, func(s *Spec) { s.Group, s.Guest = g, true })
	require.Zero(t, guest.end().Code)
	require.Equal(t, rank.file("own"), guest.file("own"))
	require.Equal(t, fmt.Sprintln(rank.status().Program), cgroupfs.Read(g.Pids, "cgroup.procs"), "a guest leaves the rank alone")

	guest = run(t, `echo up >$DIR/up; exec sleep 600`, func(s *Spec) { s.Group, s.Guest = g, true })
	guest.file("up")
	rank.StopNow(time.Minute)
	require.EqualValues(t, syscall.SIGTERM, rank.end().Signal)
	require.EqualValues(t, syscall.SIGKILL, guest.end().Signal)
	require.NoDirExists(t, filepath.Dir(g.Pids), "no agent holds the parent")

	status := run(t, `true`, func(s *Spec) { s.Group = g }).end()
	require.True(t, status.HostFault)
	require.Contains(t, status.Failure, "cannot enter its control group")
}

// The process has neither the tag, nor the variable, nor the session, nor a parent of the run.
func TestGroup_EndsWhatHidesFromAnAdopter(t *testing.T) {
	need.RealTime(t) // it creates control groups
	t.Parallel()
	g := realGroup2(t)
	s := run(t, `(env -i setsid prlimit --locks=1: sh -c "echo \$\$ >$DIR/hidden; exec sleep 600" &); exec sleep 600`,
		func(s *Spec) { s.Group = g })
	hidden, keeper := s.pid("hidden"), s.status().Keeper
	s.restart(func() { require.NoError(t, unix.Kill(keeper, unix.SIGKILL)) })
	require.Equal(t, "its keeper was killed", s.end().Failure)
	e, exists := proc.ReadEntry(fmt.Sprint(hidden))
	require.True(t, !exists || e.Exiting)
	require.NoDirExists(t, g.Pids)
}
