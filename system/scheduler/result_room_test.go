package scheduler_test

import (
	"fmt"
	"testing"

	"muster/fsm/fsmtest"
)

func cpus(n float64) option { return func(r *request) { r.Resources.MilliCpus = uint32(1000 * n) } }

// used is what a running world occupies on a host.
type used struct {
	gpus      int
	cpus      float64
	gibibytes int
}

// poolWithUse has a host with 4 GPUs, 8 slots, 16 CPUs and 64 GiB for each use. The first two hosts
// are in rack 0, and so on.
func poolWithUse(t *testing.T, uses ...used) *pool {
	p := newPool(t)
	for i, use := range uses {
		offer := fsmtest.GPUHost(8, 4)
		offer.MilliCpus, offer.MemoryBytes = 16_000, 64<<30
		p.host(fmt.Sprintf("h%d,id=%d,rack=%d", i, i, i/2), offer)
		if use != (used{}) {
			p.create(fmt.Sprint("runs", i), 1, on(fmt.Sprint("id=", i)), gpus(use.gpus), cpus(use.cpus), gibibytes(use.gibibytes))
		}
	}
	return p
}

func TestShortage_NamesTheResource(t *testing.T) {
	t.Parallel()
	whole := func(r *request) { r.WholeHosts = true }
	oneGPUEach := []used{{gpus: 1}, {gpus: 1}, {gpus: 1}}
	for _, c := range []struct {
		why   string
		uses  []used
		ranks int
		asks  []option
	}{
		{"1 GPU is needed, and none is free", []used{{4, 1, 1}}, 1, []option{gpus(1), cpus(1), gibibytes(1)}},
		{"4 GPUs are needed, and 3 are free", []used{{gpus: 1}}, 1, []option{gpus(4)}},
		{"1.5 of 4 CPUs are free", []used{{1, 14.5, 1}}, 2, []option{gpus(1), cpus(2), gibibytes(1)}},
		{"4 GiB of 8 GiB of memory is free", []used{{1, 1, 60}}, 1, []option{gpus(1), cpus(1), gibibytes(8)}},
		{"2 GPUs are needed, and 1 is free; 0 of 8 CPUs are free", []used{{3, 16, 1}}, 2, []option{gpus(1), cpus(4)}},
		{"1 GPU is needed, and none is free on the hosts that could run it", []used{{gpus: 4}, {}}, 1, []option{gpus(1), on("id=0")}},
		{"it needs 4 GPUs on one host; the most on any host is 3, of 9 that are free", oneGPUEach, 1, []option{gpus(4)}},
		{"it needs 4 GPUs on one host; the most on any host is 3, of 9 that are free", oneGPUEach, 4, []option{gpus(1), perHost(4)}},
		{
			"it needs 4 GPUs on one host; the most on any host is 1, of 2 that are free",
			[]used{{gpus: 3}, {gpus: 3}}, 1, []option{gpus(4)},
		},
		{
			"it needs 2 GPUs on one host for each of 4 ranks; the hosts have 9 GPUs free, which is enough for only 3",
			oneGPUEach, 4, []option{gpus(2)},
		},
		{
			"it needs 2 GPUs on one host for each of 5 ranks; the hosts have 9 GPUs free, which is enough for only 3",
			oneGPUEach, 5, []option{gpus(2)},
		},
		{"8 GPUs are needed, and 6 are free", []used{{gpus: 1}, {gpus: 1}}, 4, []option{gpus(2)}},
		{
			"it needs 1 GPU on each of 3 hosts; the hosts have 2 GPUs free, which is enough for only 1",
			[]used{{gpus: 4}, {gpus: 4}, {gpus: 2}}, 3, []option{gpus(1), perHost(1), distinct},
		},
		{
			"it needs 1 GPU on each of 2 hosts; the hosts have 4 GPUs free, which is enough for only 1",
			[]used{{gpus: 4}, {}}, 2, []option{gpus(1), perHost(1), distinct},
		},
		{
			"it needs 40 GiB of memory on one host; the most on any host is 32 GiB, of 56 GiB that are free",
			[]used{{1, 1, 32}, {1, 1, 40}}, 1, []option{gpus(1), gibibytes(40)},
		},
		{
			"it needs 1 GPU and 8 CPUs on one host; the hosts with enough free GPUs have at most 2 CPUs free",
			[]used{{4, 1, 1}, {1, 14, 1}}, 1, []option{gpus(1), cpus(8)},
		},
		{
			"it needs hosts with the same value of rack; in the best such group, 6 GPUs are needed, and 5 are free",
			[]used{{gpus: 4}, {}, {gpus: 3}, {}}, 6, []option{gpus(1), same("rack")},
		},
		{"it needs 2 whole hosts, and 1 is idle", []used{{gpus: 1}, {}}, 8, []option{gpus(1), whole}},
		{"even if all hosts were idle, 32 of 40 CPUs would be free; it would fit with --procs 4", []used{{}, {}}, 5, []option{gpus(1), cpus(8)}},
		{
			"even if all hosts were idle, it needs 3 GPUs on one host for each of 4 ranks; the hosts have 12 GPUs, " +
				"which is enough for only 3; it would fit with --procs 3",
			[]used{{}, {}, {}}, 4, []option{gpus(3)},
		},
	} {
		t.Run(c.why, func(t *testing.T) {
			t.Parallel()
			p := poolWithUse(t, c.uses...)
			p.create("w", c.ranks, c.asks...)
			p.waits("w", c.why)
		})
	}
}

func TestShortage_OfGangs(t *testing.T) {
	t.Parallel()
	p := poolWithUse(t, used{1, 12, 1}, used{1, 12, 1})
	p.pair("cpus", 1, gpus(1), cpus(6))
	p.waits("cpus-1", "2 replicas start together: 8 of 12 CPUs are free")

	p = poolWithUse(t, used{gpus: 1}, used{gpus: 1})
	p.gang(newRequest("trainer", 1, gpus(4)), newRequest("judge", 1, gpus(1)))
	p.waits("judge", "2 replicas start together: for trainer, it needs 4 GPUs on one host; the most on any host is 3, of 6 that are free")
}
