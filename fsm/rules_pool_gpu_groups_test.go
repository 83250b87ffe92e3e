package fsm_test

import (
	"cmp"
	"encoding/csv"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

var gpuTrace = flag.String("gpu-trace", "", "CSV file with job_id, submission_time, duration and num_gpu, for TestGPUGroups_OnATrace")

// usualLocality is that of a host with two sockets, and a PCIe switch for each two of its 8 GPUs.
func usualLocality(gpu int) *musterv1.GPULocality {
	socket := uint32(gpu / 4)
	return &musterv1.GPULocality{Socket: &socket, NumaNode: &socket, PciePath: fmt.Sprintf("0000/%d0/%[1]d1/%[1]d2", gpu/2)}
}

// groupedPool has hosts of 8 GPUs.
type groupedPool struct {
	*fsmtest.Pool
	t *testing.T
}

func newGroupedPool(t *testing.T, hosts int, localityOf func(gpu int) *musterv1.GPULocality) groupedPool {
	p := groupedPool{fsmtest.NewPool(nil), t}
	for i := range hosts {
		p.AddHost(fmt.Sprint("h", i), fsmtest.GPUHost(8, 8))
	}
	for _, h := range p.hosts() {
		report := &musterv1.GPUReport{Host: h.Proc}
		for gpu, device := range h.Spec.Devices {
			report.Gpus = append(report.Gpus, &musterv1.GPU{Device: device, Locality: localityOf(gpu)})
		}
		p.Do(p.Answers(&musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: report}}))
	}
	return p
}

func (p groupedPool) hosts() []*musterv1.HostView {
	hosts, _ := p.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	return hosts.Hosts
}

// start runs a world, and returns the GPUs of its first place; none if it has to wait.
func (p groupedPool) start(world string, gpus int) (numbers []int) {
	p.Create("", "", &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{uint32(gpus)}}, ProcsPerHost: uint32(min(gpus, 8)),
		Exec: &musterv1.Exec{Program: "p"}, Resources: &musterv1.Resources{Gpus: new(uint32(1))},
	})
	p.Settle()
	for _, h := range p.hosts() {
		for _, place := range h.Places {
			if place.World == world && place.FirstRank == 0 {
				for _, device := range place.Devices {
					numbers = append(numbers, slices.Index(h.Spec.Devices, device))
				}
			}
		}
	}
	return numbers
}

func (p groupedPool) end(world string) {
	p.Stop(world)
	p.Settle()
}

func spansSockets(gpus []int) bool { return slices.Min(gpus)/4 != slices.Max(gpus)/4 }

func TestGPUGroups_Examples(t *testing.T) {
	lacksOne := func(gpu int) *musterv1.GPULocality {
		if gpu == 7 {
			return nil
		}
		return usualLocality(gpu)
	}
	withoutNUMA := func(gpu int) *musterv1.GPULocality {
		return &musterv1.GPULocality{PciePath: usualLocality(gpu).PciePath}
	}
	interleaved := func(gpu int) *musterv1.GPULocality { return usualLocality(gpu%2*4 + gpu/2) }
	forged := func(gpu int) *musterv1.GPULocality {
		return &musterv1.GPULocality{PciePath: "a" + strings.Repeat("/GPU 0", gpu)}
	}
	for name, c := range map[string]struct {
		localityOf func(int) *musterv1.GPULocality
		sizes      []int
		want       string
	}{
		"four get a socket":             {usualLocality, []int{1, 4}, "[[0] [4 5 6 7]]"},
		"two get a switch":              {usualLocality, []int{1, 2, 1}, "[[0] [2 3] [1]]"},
		"one fills a broken switch":     {usualLocality, []int{3, 3, 1, 1}, "[[0 1 2] [4 5 6] [3] [7]]"},
		"six get a socket and a switch": {usualLocality, []int{1, 6}, "[[0] [2 3 4 5 6 7]]"},
		"no job waits for a group":      {usualLocality, []int{3, 3, 2}, "[[0 1 2] [4 5 6] [3 7]]"},
		"numbers need not be in order":  {interleaved, []int{4, 2}, "[[0 2 4 6] [1 3]]"},
		"switches without NUMA":         {withoutNUMA, []int{1, 2}, "[[0] [2 3]]"},
		"an unknown position":           {lacksOne, []int{1, 4}, "[[0] [1 2 3 4]]"},
		"forged paths":                  {forged, []int{7, 1}, "[[0 2 3 4 5 6 7] [1]]"},
	} {
		p := newGroupedPool(t, 1, c.localityOf)
		var got [][]int
		for i, size := range c.sizes {
			got = append(got, p.start(fmt.Sprint("w", i), size))
		}
		require.Equal(t, c.want, fmt.Sprint(got), name)
	}
}

func TestGPUGroups_AJobSpansSocketsOnlyIfNeitherHasRoom(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	p := newGroupedPool(t, 1, usualLocality)
	var holders [8]string
	spanning := 0
	for i := range 1000 {
		var free [2]int
		for gpu, holder := range holders {
			if holder == "" {
				free[gpu/4]++
			}
		}
		size, world := 1+rng.IntN(5), fmt.Sprint("w", i)
		if size > free[0]+free[1] {
			world = cmp.Or(holders[rng.IntN(8)], slices.Max(holders[:]))
			p.end(world)
			for gpu := range holders {
				if holders[gpu] == world {
					holders[gpu] = ""
				}
			}
			continue
		}
		gpus := p.start(world, size)
		require.Len(t, gpus, size)
		require.Equal(t, size > max(free[0], free[1]), spansSockets(gpus), "%v beside %v", gpus, holders)
		for _, gpu := range gpus {
			require.Empty(t, holders[gpu])
			holders[gpu] = world
		}
		if spansSockets(gpus) {
			spanning++
		}
	}
	require.NotZero(t, spanning)
}

// TestGPUGroups_OnATrace replays a trace on 16 hosts, and drops the jobs that would have to wait.
// It reports how many jobs of 2 to 4 GPUs span both sockets, without and with the positions.
func TestGPUGroups_OnATrace(t *testing.T) {
	if *gpuTrace == "" {
		t.Skip("give -gpu-trace FILE")
	}
	file, err := os.Open(*gpuTrace)
	require.NoError(t, err)
	defer file.Close()
	rows, err := csv.NewReader(file).ReadAll()
	require.NoError(t, err)
	replay := func(localityOf func(int) *musterv1.GPULocality) (spanning, all int) {
		p := newGroupedPool(t, 16, localityOf)
		ends := map[string]time.Duration{}
		for i, row := range rows[1:] {
			seconds := func(column int) time.Duration { return time.Duration(atou(row[column])) * time.Second }
			for world, end := range ends {
				if end <= seconds(1) {
					p.end(world)
					delete(ends, world)
				}
			}
			world := fmt.Sprint("w", i)
			size, _ := strconv.Atoi(row[3])
			gpus := p.start(world, size)
			if gpus == nil {
				p.end(world)
				continue
			}
			ends[world] = seconds(1) + seconds(2)
			if size >= 2 && size <= 4 {
				all++
				if spansSockets(gpus) {
					spanning++
				}
			}
		}
		return spanning, all
	}
	before, ofBefore := replay(func(int) *musterv1.GPULocality { return nil })
	after, ofAfter := replay(usualLocality)
	t.Logf("first free GPUs: %d of %d; groups: %d of %d", before, ofBefore, after, ofAfter)
	require.LessOrEqual(t, after, before)
}
