package hardware

import (
	"path"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestProcessorQuota(t *testing.T) {
	t.Parallel()
	const own = "../../../proc/self/cgroup"
	for name, c := range map[string]struct {
		files map[string]string
		want  uint64
	}{
		"no groups": {nil, MaxMilliCPUs},
		"no quota":  {map[string]string{own: "0::/a\n", "a/cpu.max": "max 100000\n"}, MaxMilliCPUs},
		"a parent":  {map[string]string{own: "0::/a/b\n", "a/b/cpu.max": "400000 100000\n", "a/cpu.max": "75000 50000\n"}, 1500},
		"container": {map[string]string{own: "0::/../x\n", "cpu.max": "50000 100000\n"}, 500},
		"no period": {map[string]string{own: "0::/\nnonsense\n", "cpu.max": "50000 0\n"}, MaxMilliCPUs},
		"cgroup 1": {map[string]string{
			own:                            "5:cpuset:/\n4:cpu,cpuacct:/docker/1\n",
			"cpu/cpu.cfs_quota_us":         "200000\n",
			"cpu/cpu.cfs_period_us":        "100000\n",
			"cpu/docker/cpu.cfs_quota_us":  "-1\n",
			"cpu/docker/cpu.cfs_period_us": "100000\n",
		}, 2000},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root[path.Join("sys/fs/cgroup", file)] = &fstest.MapFile{Data: []byte(text)}
		}
		require.Equal(t, c.want, processorQuota(root), name)
	}
}

func TestLessReserve(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ milliCPUs, mib, wantCPUs, wantMiB uint64 }{
		{500, 256, 500, 192},
		{2000, 4096, 2000, 3840},
		{96000, 1_000_000, 95000, 950_000},
	} {
		milliCPUs, bytes := lessReserve(uint32(c.milliCPUs), c.mib<<20)
		require.Equal(t, []uint64{c.wantCPUs, c.wantMiB << 20}, []uint64{uint64(milliCPUs), bytes})
	}
}

func TestWithCapacity(t *testing.T) {
	t.Parallel()
	milliCPUs, bytes := Capacity()
	reserved := WithCapacity(&musterv1.HostSpec{Worlds: []*musterv1.ReservedWorld{{World: "w"}}})
	require.Equal(t, milliCPUs, reserved.GetMilliCpus())
	require.Equal(t, bytes, reserved.GetMemoryBytes())
	pooled := WithCapacity(&musterv1.HostSpec{MilliCpus: 64000})
	require.EqualValues(t, 64000, pooled.GetMilliCpus(), "the caller's value counts")
	require.Less(t, pooled.GetMemoryBytes(), bytes)
	require.Greater(t, pooled.GetMemoryBytes(), bytes/2)
}

func TestRAMOf(t *testing.T) {
	t.Parallel()
	const gpu = "proc/driver/nvidia/gpus/0009:01:00.0/numa_status"
	for name, c := range map[string]struct {
		files   map[string]string
		wantKiB uint64
	}{
		"CXL memory":           {nil, 576},
		"GPU memory":           {map[string]string{gpu: "Node:      8\nStatus:    online\n"}, 480},
		"a GPU without a node": {map[string]string{gpu: "Node:      -1\n"}, 576},
		"a share under lxcfs":  {map[string]string{gpu: "Node: 8\n", "proc/meminfo": "MemTotal: 64 kB\n"}, 64},
		"unreadable nodes":     {map[string]string{gpu: "Node: 8\n", nodesDir + "/node0/meminfo": ""}, 576},
	} {
		root := fstest.MapFS{
			"proc/meminfo":              {Data: []byte("MemTotal:   576 kB\n")},
			nodesDir + "/online":        {Data: []byte("0,8\n")},
			nodesDir + "/node0/cpulist": {Data: []byte("0-71\n")},
			nodesDir + "/node0/meminfo": {Data: []byte("Node 0 MemTotal:   480 kB\n")},
			nodesDir + "/node8/meminfo": {Data: []byte("Node 8 MemTotal:    96 kB\n")},
		}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		require.Equal(t, c.wantKiB<<10, ramOf(root), name)
	}
}
