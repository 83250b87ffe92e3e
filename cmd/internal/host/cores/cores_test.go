package cores

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/proc"
)

func (s Sysfs) put(t *testing.T, path, text string) {
	path = filepath.Join(string(s), path)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text+"\n"), 0o644))
}

func (s Sysfs) putDevice(t *testing.T, path, node string) {
	s.put(t, "devices/"+path+"/numa_node", node)
	s.put(t, "bus/pci/devices/.keep", "")
	require.NoError(t, os.Symlink("../../../devices/"+path, filepath.Join(string(s), "bus/pci/devices", filepath.Base(path))))
}

// twoSockets has the nodes 0 and 8 with four cores of two threads each, and node 252 without CPUs.
func twoSockets(t *testing.T) Sysfs {
	s := Sysfs(t.TempDir())
	s.put(t, "devices/system/node/online", "0,8,252")
	s.put(t, "devices/system/node/node0/cpulist", "0-3,8-11")
	s.put(t, "devices/system/node/node8/cpulist", "4-7,12-15")
	s.put(t, "devices/system/node/node252/cpulist", "")
	s.put(t, "devices/system/node/node252/distance", "80 40 10")
	for cpu := range 16 {
		dir := fmt.Sprint("devices/system/cpu/cpu", cpu, "/topology/")
		s.put(t, dir+"thread_siblings_list", fmt.Sprint(cpu%8, ",", cpu%8+8))
		s.put(t, dir+"physical_package_id", fmt.Sprint(cpu%8/4))
	}
	return s
}

func TestLocate(t *testing.T) {
	s := twoSockets(t)
	for path, c := range map[string]struct{ node, want string }{
		"pci0000:15/0000:15:01.0/0000:16:00.0/0000:17:08.0/0000:18:00.0": {"0", "socket 0, node 0, 0000/15/16/17"},
		"pci0000:15/0000:15:01.0/0000:16:00.0/0000:17:10.0/0000:19:00.0": {"0", "socket 0, node 0, 0000/15/16/17"},
		"pci0000:80/0000:80:02.0/0000:81:00.0":                           {"8", "socket 1, node 8, 0000/80"},
		"pci0009:00/0009:00:00.0/0009:01:00.0":                           {"252", "socket 1, node 8, 0009/00"},
		"pci0000:00/0000:00:1e.0":                                        {"-1", "0000/00"},
		"LNXSYSTM:00/VMBUS:01/47505500-0001/pci0001:00/0001:00:00.0":     {"5", "0001/00"},
	} {
		s.putDevice(t, path, c.node)
		where := s.Locate(filepath.Base(path))
		got := where.PciePath
		if where.NumaNode != nil {
			got = fmt.Sprintf("socket %d, node %d, %s", *where.Socket, *where.NumaNode, got)
		}
		require.Equal(t, c.want, got, path)
	}
	require.Nil(t, s.Locate("0000:ff:00.0"))
}

func TestDescribe_WithoutSysfsEachCPUIsACore(t *testing.T) {
	require.Equal(t, []CPU{{Number: 3, Core: 3, Socket: unknown}}, Sysfs(t.TempDir()).Describe(proc.CPUs{3}))
}

// locks stands for the abstract sockets of a machine.
type locks map[int]bool

type lock struct {
	all locks
	cpu int
}

func (l lock) Close() error {
	delete(l.all, l.cpu)
	return nil
}

func (all locks) newPool(cpus []CPU) *Pool {
	p := NewPool(cpus)
	p.lock = func(cpu int) (io.Closer, error) {
		if all[cpu] {
			return nil, errors.New("taken")
		}
		all[cpu] = true
		return lock{all, cpu}, nil
	}
	return p
}

func TestTake_Examples(t *testing.T) {
	s := twoSockets(t)
	for name, c := range map[string]struct {
		own      string
		requests []Request
		want     string
	}{
		"whole cores near the GPU": {"0-15", []Request{{Count: 3, Nodes: []int{8}}, {Count: 3, Nodes: []int{8}}}, "[[4 12 5] [6 14 7]]"},
		"broken cores come last":   {"0-3,8-11", []Request{{Count: 1}, {Count: 6}, {Count: 1}}, "[[0] [1 9 2 10 3 11] [8]]"},
		"GPUs on both nodes":       {"0-15", []Request{{Count: 8, Nodes: []int{0, 8, 8, 8}}}, "[[0 8 4 12 5 13 6 14]]"},
		"a full node overflows":    {"0-15", []Request{{Count: 10, Nodes: []int{8}}}, "[[4 12 5 13 6 14 7 15 0 8]]"},
		"without GPUs they spread": {"0-15", []Request{{Count: 2}, {Count: 2}}, "[[0 8] [4 12]]"},
		"a sparse affinity":        {"1,4,9", []Request{{Count: 2}, {Count: 2}, {Count: 1}}, "[[1 9] [] [4]]"},
		"parked processes":         {"0-3", []Request{{Count: 1, Avoided: proc.CPUs{0, 1}}, {Count: 1, Former: proc.CPUs{1}}}, "[[2] [1]]"},
		"former CPUs are taken":    {"0-3", []Request{{Count: 1}, {Count: 2, Former: proc.CPUs{3, 0}}}, "[[0] [1 2]]"},
	} {
		p := locks{}.newPool(s.Describe(proc.ParseCPUs(c.own)))
		var got [][]int
		for _, r := range c.requests {
			got = append(got, p.Take(r))
		}
		require.Equal(t, c.want, fmt.Sprint(got), name)
	}
}

func TestTake_GivesNoCPUTwiceAndRefusesOnlyIfTooFewAreFree(t *testing.T) {
	cpus, machine := twoSockets(t).Describe(proc.ParseCPUs("0-15")), locks{}
	agents := []*Pool{machine.newPool(cpus), machine.newPool(cpus), machine.newPool(cpus)}
	type rank struct {
		agent *Pool
		cpus  proc.CPUs
	}
	var ranks []rank
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		if len(ranks) > 0 && rng.IntN(3) == 0 {
			i := rng.IntN(len(ranks))
			ranks[i].agent.Release(ranks[i].cpus)
			ranks = slices.Delete(ranks, i, i+1)
			continue
		}
		var given []int
		for _, r := range ranks {
			given = append(given, r.cpus...)
		}
		require.Len(t, machine, len(given), "a lock has leaked")
		request := Request{Count: 1 + rng.IntN(6), Avoided: rng.Perm(16)[:rng.IntN(4)], Former: rng.Perm(16)[:rng.IntN(3)]}
		for range rng.IntN(4) {
			request.Nodes = append(request.Nodes, 8*rng.IntN(3))
		}
		agent := agents[rng.IntN(len(agents))]
		taken := agent.Take(request)
		if request.Count > len(cpus)-len(given) {
			require.Nil(t, taken)
			continue
		}
		all := slices.Sorted(slices.Values(append(given, taken...)))
		require.Len(t, slices.Compact(all), len(given)+request.Count)
		ranks = append(ranks, rank{agent, taken})
	}
}
