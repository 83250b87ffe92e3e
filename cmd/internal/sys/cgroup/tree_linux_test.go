package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/cgroups"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/testing/need"
)

// The test binary is the keeper, too.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "keep" {
		if err := keeper.Main(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// fakeTree returns a directory with some files. The library creates those that it writes.
func fakeTree(t *testing.T, files map[string]string) string {
	cgroups.TestMode = true
	t.Cleanup(func() { cgroups.TestMode = false })
	root := t.TempDir()
	for name, text := range files {
		write(t, filepath.Join(root, name), text)
	}
	return root
}

func write(t *testing.T, path, text string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
}

func requireFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	for name, text := range want {
		got, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		require.Equal(t, text, string(got), name)
	}
}

// service is a group of cgroup 2 that has this process.
func service() map[string]string {
	return map[string]string{
		"cgroup.procs": fmt.Sprintln(os.Getpid()), "cgroup.controllers": "cpuset cpu io memory pids\n", "cgroup.subtree_control": "",
		"cgroup.type": "domain\n", "pids.max": "4000\n",
	}
}

func TestFindBase2_TakesOnlyWhatIsDelegated(t *testing.T) {
	dir := fakeTree(t, service())
	_, err := findBase2(dir, false)
	require.ErrorContains(t, err, "is not delegated to it")
	require.NoDirExists(t, filepath.Join(dir, ownLeaf))

	// The agent finds the same base after SIGHUP, and if systemd has started it in a leaf.
	for _, leaf := range []string{ownLeaf, systemdLeaf} {
		write(t, filepath.Join(dir, leaf, "cgroup.procs"), fmt.Sprintln(os.Getpid()))
	}
	for own, home := range map[string]string{"": ownLeaf, ownLeaf: ownLeaf, systemdLeaf: systemdLeaf} {
		base, err := findBase2(filepath.Join(dir, own), true)
		require.NoError(t, err)
		require.Equal(t, []string{dir}, base.Dirs())
		require.Equal(t, filepath.Join(dir, home), base.Home)
	}
	if unix.Setxattr(dir, "user.delegate", []byte("1"), 0) == nil { // not every file system has such attributes
		_, err = findBase2(dir, false)
		require.NoError(t, err)
	}

	write(t, filepath.Join(dir, "cgroup.controllers"), "cpuset memory pids\n")
	_, err = findBase2(dir, true)
	require.ErrorContains(t, err, "the controller cpu is not delegated")
	write(t, filepath.Join(dir, "cgroup.procs"), "1\n")
	_, err = findBase2(dir, true)
	require.ErrorContains(t, err, "is not mounted")
}

func TestTree_OfVersion2(t *testing.T) {
	dir := fakeTree(t, service())
	base, err := findBase2(dir, true)
	require.NoError(t, err)
	tree, err := openBelow(base, Config{ID: "a"})
	require.NoError(t, err)
	defer tree.Close()
	const enabled = "+cpu +memory +pids"
	requireFiles(t, dir, map[string]string{
		"muster-agent/cgroup.procs": fmt.Sprint(os.Getpid()), "cgroup.subtree_control": enabled,
		"muster-host-a/cgroup.subtree_control": enabled, "muster-host-a/pids.max": "3000",
	})

	// The kernel would fill a new directory with files. Resume sets the limits as Create does.
	for _, order := range []string{"7", "8", "9"} {
		write(t, filepath.Join(dir, "muster-host-a", order, "cgroup.controllers"), "cpu memory pids\n")
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, "muster-host-a/10"), 0o755))
	require.NoError(t, tree.Resume(map[uint64]Limits{
		7: {MilliCPUs: 2500, MemoryBytes: 1 << 30, Processes: 50}, 8: {}, 9: {MilliCPUs: 1, MemoryBytes: 1, Processes: 1},
	}))
	requireFiles(t, filepath.Join(dir, "muster-host-a"), map[string]string{
		"7/cpu.max": "250000 100000", "7/cpu.weight": "250", "7/memory.max": "1073741824", "7/memory.swap.max": "0", "7/pids.max": "50",
		"8/pids.max": "1000",
		"9/cpu.max":  "1000 1000000", "9/memory.max": "8388608", "9/pids.max": "2",
	})
	require.NoFileExists(t, filepath.Join(dir, "muster-host-a/8/memory.max"))
	require.NoFileExists(t, filepath.Join(dir, "muster-host-a/8/cpu.max"))
	require.NoDirExists(t, filepath.Join(dir, "muster-host-a/10"), "no order has it")
}

func TestTree_OfVersion1WithoutSwapAccounting(t *testing.T) {
	dir := fakeTree(t, map[string]string{"memory/tasks": "", "pids/tasks": "", "cpu,cpuacct/tasks": ""})
	shared := filepath.Join(dir, "cpu,cpuacct")
	base := cgroupfs.Group{Memory: filepath.Join(dir, "memory"), Pids: filepath.Join(dir, "pids"), CPU: shared, CPUAcct: shared}
	tree, err := openBelow(base, Config{ID: "a", Processes: 77})
	require.NoError(t, err)
	defer tree.Close()
	_, err = tree.Create(7, Limits{MilliCPUs: 500, MemoryBytes: 1 << 30})
	require.NoError(t, err)
	requireFiles(t, dir, map[string]string{
		"memory/muster-host-a/7/memory.limit_in_bytes": "1073741824", "memory/muster-host-a/7/memory.swappiness": "0",
		"cpu,cpuacct/muster-host-a/7/cpu.cfs_quota_us": "50000", "pids/muster-host-a/7/pids.max": "77",
	})
}

func openReal(t testing.TB, name string) *Tree {
	tree, err := Open(Config{ID: fmt.Sprint("test-", name, os.Getpid())})
	if err != nil {
		t.Skip("run it as root, with the right to create control groups:", err)
	}
	t.Cleanup(tree.Close)
	return tree
}

func TestSweep_RemovesOnlyStaleTrees(t *testing.T) {
	need.RealTime(t)
	living, dead := openReal(t, "living"), openReal(t, "dead")
	kept, err := living.Create(1, Limits{})
	require.NoError(t, err)
	_, err = dead.Create(1, Limits{MilliCPUs: 1000})
	require.NoError(t, err)
	closeAll(dead.locks)
	Sweep()
	for _, dir := range kept.Dirs() {
		require.DirExists(t, dir)
	}
	for _, dir := range dead.parent.Dirs() { // the agent of another test may be removing it
		require.Eventually(t, func() bool { return !cgroups.PathExists(dir) }, 30*time.Second, time.Millisecond, dir)
	}

	_, err = dead.Create(2, Limits{})
	require.NoError(t, err, "a tree that somebody has removed is created again")
	_, err = living.Create(1, Limits{})
	require.NoError(t, err, "a group that was left is replaced")
}

// BenchmarkStart starts eight programs at once below keepers that are ready, and waits for their
// ends. It does so in turns without groups, with groups, and with groups that have all limits.
func BenchmarkStart(b *testing.B) {
	const ranks = 8
	tree, dir := openReal(b, "bench"), b.TempDir()
	var starter keeper.Starter
	require.NoError(b, starter.Prepare(ranks))
	defer starter.Release()
	var orders atomic.Uint64
	run := func(rank uint64, limits *Limits) (err error) {
		spec := keeper.Spec{Program: "/bin/true", Log: filepath.Join(dir, fmt.Sprint(rank)), StopSignal: unix.SIGTERM}
		if limits != nil {
			if spec.Group, err = tree.Create(orders.Add(1), *limits); err != nil {
				return err
			}
		}
		p, err := starter.Start(spec, "MUSTER_RUN="+spec.Log, nil)
		if err != nil {
			return err
		}
		defer p.Close()
		status, err := p.Wait(nil)
		if err != nil || status.Failure != "" {
			return fmt.Errorf("%s: %w", status.Failure, err)
		}
		if status.Group != nil {
			tree.Recycle(status.Group, *limits)
		}
		return nil
	}
	kinds := map[string]*Limits{"without": nil, "group": {}, "limits": {MilliCPUs: 1000, MemoryBytes: 1 << 30}}
	took := map[string]time.Duration{}
	for b.Loop() {
		for kind, limits := range kinds {
			var all sync.WaitGroup
			began := time.Now()
			for rank := range uint64(ranks) {
				all.Go(func() {
					if err := run(rank, limits); err != nil {
						b.Error(err)
					}
				})
			}
			all.Wait()
			took[kind] += time.Since(began)
		}
	}
	for kind, sum := range took {
		b.ReportMetric(sum.Seconds()*1000/float64(b.N), "ms-"+kind)
	}
}
