package process

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/opencontainers/cgroups"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
)

// cage is a control group below that of the test, with a directory for each controller. It keeps a
// fault of the agent in it from harming the machine.
type cage map[string]string

func newCage(t *testing.T) cage {
	const remedy = "run it as root, in a control group whose children can limit memory, processors and processes:"
	own, err := cgroups.ParseCgroupFile("/proc/self/cgroup")
	if err != nil || !cgroups.PathExists("/sys/fs/cgroup") {
		t.Skip(remedy, err)
	}
	c, memoryLimit := cage{}, "memory.max"
	for _, controller := range []string{"memory", "pids", "cpu", "cpuacct"} {
		parent := filepath.Join("/sys/fs/cgroup", own[""])
		if !cgroups.IsCgroup2UnifiedMode() {
			memoryLimit = "memory.limit_in_bytes"
			if parent, err = cgroups.GetOwnCgroupPath(controller); err != nil {
				t.Skip(remedy, err)
			}
		}
		dir := filepath.Join(parent, fmt.Sprint("muster-test-", os.Getpid(), "-", t.Name()))
		if err := os.Mkdir(dir, 0o755); err != nil && !os.IsExist(err) {
			t.Skip(remedy, err)
		}
		c[controller] = dir
		t.Cleanup(func() {
			require.Eventually(t, func() bool {
				pids, _ := cgroups.GetAllPids(dir)
				for _, pid := range slices.DeleteFunc(pids, func(pid int) bool { return pid <= 0 }) {
					_ = syscall.Kill(pid, syscall.SIGKILL)
				}
				return cgroups.RemovePath(dir) == nil
			}, patience, patience/1000)
		})
	}
	if err := cgroups.WriteFile(c["memory"], memoryLimit, fmt.Sprint(512<<20)); err != nil {
		t.Skip(remedy, err)
	}
	if err := cgroups.WriteFile(c["pids"], "pids.max", "800"); err != nil {
		t.Skip(remedy, err)
	}
	return c
}

// start starts `muster ARGS` in the cage. In cgroup 2 a later agent must begin in the leaf.
func (c cage) start(t *testing.T, args ...string) *Program { return c.startBehind(t, nil, args...) }

// startBehind is start with a command, such as unshare, in front of muster.
func (c cage) startBehind(t *testing.T, prefix []string, args ...string) *Program {
	var script string
	for _, dir := range c {
		script += fmt.Sprintf("{ echo $$ >%s/muster-agent/cgroup.procs || echo $$ >%[1]s/cgroup.procs; } 2>/dev/null && ", dir)
	}
	return startBinary(t, "sh", "agent", slices.Concat([]string{"-c", script + `exec "$@"`, "sh"}, prefix, []string{Binary(t)}, args)...)
}

// groups returns the directories that agents have created for runs.
func (c cage) groups() (found []string) {
	for _, root := range c {
		_ = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() && strings.Contains(path, "muster-host-") {
				found = append(found, path)
			}
			return nil
		})
	}
	return found
}

// setting returns the first of some files that the group of a rank has.
func (c cage) setting(controller string, rank *musterv1.ProcView, files ...string) string {
	for _, file := range files {
		paths, _ := filepath.Glob(filepath.Join(c[controller], "muster-host-*", fmt.Sprint(rank.GetAssignment().GetOrder()), file))
		for _, path := range paths {
			text, _ := os.ReadFile(path)
			return strings.Fields(string(text))[0]
		}
	}
	return ""
}

func (c *Cluster) firstRank(world string) *musterv1.ProcView {
	view, _ := c.Client().Cluster().View(c.t.Context(), &musterv1.ViewRequest{Worlds: []string{world}, IncludeEnded: true})
	for _, w := range view.GetWorlds() {
		for _, p := range w.Procs {
			return p
		}
	}
	return nil
}

// The programs stop by themselves far above their limits, and far below those of the cage.
const (
	allocates = `head -c 200000000 /dev/zero | tail`
	forks     = `b() { if [ $1 -lt 7 ]; then b $(($1+1)) & b $(($1+1)) & fi; exec sleep 1000; }; b 0 & exec sleep 1000`
	// holds keeps 20 MiB until the file "more" appears.
	holds = `{ head -c 20971520 /dev/zero; echo $$ >$DIR/pid; until [ -e $DIR/more ]; do sleep 0.1; done; head -c 200000000 /dev/zero; } | tail`
)

func TestLimits(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	cage := newCage(t)
	c := New(t)
	agent := cage.start(t, "host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--slots", "7",
		"--cpus", "8", "--memory", "1G", "--cgroups", "delegated")
	dir := c.create(t, "neighbour", 1, holds, "--memory", "48M", "--cpus", "0.5", "--report-interval", "200ms")
	neighbour := pids(t, c, dir, 1)[0]
	require.Regexp(t, `LIMITS +IMAGES +FENCE\n.* enforced  `, c.must("hosts"))

	rank := c.firstRank("neighbour")
	require.Equal(t, "50000", cage.setting("cpu", rank, "cpu.max", "cpu.cfs_quota_us"))
	require.Equal(t, "200", cage.setting("pids", rank, "pids.max"), "a quarter of the cage")
	require.Contains(t, []string{"0", fmt.Sprint(48 << 20)},
		cage.setting("memory", rank, "memory.swap.max", "memory.memsw.limit_in_bytes", "memory.swappiness"))

	const outOfMemory = "out of memory: the limit is 32 MiB, and the peak was 32 MiB"
	offenders := []struct{ world, script, flag, cause string }{
		{"allocates", allocates, "--memory=32M", outOfMemory},
		{"outlives-its-child", allocates + "; exec sleep 1000", "--memory=32M", outOfMemory},
		{"ignores-its-child", allocates + "; exit 0", "--memory=32M", outOfMemory},
		{"forks", forks, "--max-processes=40", "too many processes: the limit is 40,"},
		{"forks-later", "sleep 1; " + forks, "--max-processes=40", "too many processes: the limit is 40,"},
		{"forks-by-default", forks, "--memory=200M", "too many processes: the limit is 200,"},
	}
	for _, o := range offenders {
		c.create(t, o.world, 1, o.script, o.flag)
	}
	for _, o := range offenders {
		require.Contains(t, c.wait(t, 1, o.world, "completed"), o.cause, o.world)
	}
	require.Regexp(t, ` - +32M +\S+s `, c.must("ps", "allocates"))

	// Files far larger than the limit are neither a breach nor use.
	c.create(t, "writes", 1, "head -c 64000000 /dev/zero | dd of=$FILE bs=1M iflag=fullblock oflag=dsync && cat $FILE >/dev/null",
		"--memory=32M", "--env", "FILE="+filepath.Join(DiskDir(t), "file"))
	if !isInMemory(diskTemp) {
		c.wait(t, 0, "writes", "completed")
		require.Less(t, c.firstRank("writes").Assignment.Exit.Usage.GetPeakMemoryBytes(), uint64(16<<20))
	}

	hides := c.create(t, "hides", 1, `(env -i setsid prlimit --locks=1: sh -c "echo \$\$ >$DIR/hidden; exec sleep 1000" &)
echo $PPID >$DIR/keeper; exec sleep 1000`)
	found := pids(t, c, hides, 2)
	require.NoError(t, syscall.Kill(found[1], syscall.SIGKILL))
	requireGone(t, c, found[:1])

	// The next agent and the next leader report the usage of the neighbour. It keeps its group and
	// limit.
	require.True(t, alive(neighbour))
	agent.Kill()
	c.Leader().Kill()
	agent.Again()
	c.joined(agent)
	c.Eventually("the usage of the neighbour", func() bool { return c.firstRank("neighbour").GetUsage().GetMemoryBytes() >= 19<<20 })
	require.Regexp(t, `MEMORY +PEAK +CPU .*\n.* (19|2\d)(\.\d)?M +\S+M +\S+s `, c.must("ps", "neighbour"))
	c.awaitExec("neighbour")
	require.Equal(t, "1000", c.must("exec", "neighbour", "--", "cat", "/proc/self/oom_score_adj"))
	require.Regexp(t, fmt.Sprintf(`(?m)/muster-host-\w+/%d$`, rank.Assignment.Order), c.must("exec", "neighbour/0", "--", "cat", "/proc/self/cgroup"))
	touch(t, dir, "more")
	require.Contains(t, c.wait(t, 1, "neighbour", "completed"), "out of memory: the limit is 48 MiB")

	require.Zero(t, agent.Stop())
	require.Empty(t, cage.groups())
}

func isInMemory(dir string) bool {
	const tmpfs = 0x01021994
	var mounted syscall.Statfs_t
	return syscall.Statfs(dir, &mounted) == nil && mounted.Type == tmpfs
}

func TestLimits_OnlyCounted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, _ := startHost(t, c, "a", "--cgroups", "off")
	c.create(t, "w", 1, holds, "--memory", "8M")
	c.Eventually("its usage", func() bool { return c.firstRank("w").GetUsage().GetMemoryBytes() >= 19<<20 })
	require.Contains(t, c.must("hosts"), "only counted: its agent has --cgroups off")
	all, err := rig.Metrics(t.Context(), "http://"+c.Leader().Address)
	require.NoError(t, err)
	for _, series := range []string{`muster_world_memory_bytes{world="w"}`, `muster_host_rank_memory_bytes{host="a"}`} {
		require.GreaterOrEqual(t, all[series], float64(19<<20), series)
	}
	c.must("world", "stop", "w")
	c.wait(t, 0, "w", "ended")
	require.GreaterOrEqual(t, c.firstRank("w").Assignment.Exit.Usage.GetPeakMemoryBytes(), uint64(19<<20))
	require.Zero(t, agent.Stop())
}
