package scheduler_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

const keptForGPUs = "the free capacity is kept for ranks that use the GPUs of its hosts"

func defaultSlots(gpus, processors int) *musterv1.HostSpec {
	offer := fsmtest.GPUHost(gpus, gpus)
	offer.Features, offer.MilliCpus = slices.Insert(offer.Features, 0, fsm.FeatureDefaultSlots), uint32(1000*processors)
	offer.MemoryBytes = 16 << 30
	return offer
}

// Each world could run on the hosts without GPUs, so none has an excuse.
func TestPlan_FreeGPUsKeepTheirShare(t *testing.T) {
	beside := 0
	t.Cleanup(func() { require.Positive(t, beside) })
	eachPool(t, func(t *testing.T, p *random) {
		plain := fsmtest.GPUHost(3, 0)
		plain.MilliCpus, plain.MemoryBytes = 3000, 9<<30
		p.host("plain", plain)
		p.host("default", defaultSlots(2, 4))
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			taken := map[uint32]fsm.Room{}
			for _, c := range r.Commands {
				for i, number := range c.GetPlace().GetHosts() {
					w, _ := p.State.PoolWorld(c.GetPlace().Generation)
					h, _ := p.State.PoolHost(number)
					bounds := append(slices.Clone(c.GetPlace().FirstRanks), fsm.Size(w.Record.Spec))
					each, size := fsm.DemandOf(w.Record).Each, fsm.RoomOf(h.Record.Spec)
					if taken[number] = taken[number].Plus(each.Times(int(bounds[i+1] - bounds[i]))); each.GPUs > 0 || size.GPUs == 0 {
						continue
					}
					beside++
					left := h.Free.Minus(taken[number])
					require.GreaterOrEqual(t, left.Slots, left.GPUs, h.Name)
					require.True(t, each.Memory == 0 || left.Memory >= size.Memory/size.GPUs*left.GPUs, "%s has %v", h.Name, left)
					require.True(t, each.MilliCPUs == 0 || left.MilliCPUs >= size.MilliCPUs/size.GPUs*left.GPUs, "%s has %v", h.Name, left)
				}
			}
		}
		for i := range 40 {
			p.create(fmt.Sprint("w", i), 1+p.IntN(2), gpus(p.IntN(3)/2), limit(p.minutes(40)), p.sometimes(3, gibibytes(1+p.IntN(3))),
				p.sometimes(4, func(r *request) { r.Resources.MilliCpus = 1000 }))
			p.Run(p.minutes(2))
		}
		p.Run(12 * time.Hour)
		require.Empty(t, p.queue())
	})
}

func TestWithoutGPUs_FillsOtherHostsFirst(t *testing.T) {
	t.Parallel()
	for each, want := range map[int]string{0: "cpu:4 gpu:2", 2: "cpu:2 cpu:2 gpu:2", 3: "cpu:3 gpu:3"} {
		p := newPool(t).hosts(4, 0, "cpu")
		p.host("gpu", defaultSlots(4, 16))
		p.create("prepare", 6, gpus(0), perHost(each))
		p.has("prepare", want)
		p.create("train", 4)
		p.has("train", "gpu:4")
	}
}

func TestWithoutGPUs_DoesNotWaitForEver(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 0, "cpu").hosts(4, 4, "gpu")
	p.Interval = time.Hour
	p.create("service", 1, gpus(0))
	p.create("small", 1, gpus(0))
	p.waits("small", keptForGPUs)
	p.create("large", 2, gpus(0))
	p.has("large", "gpu:2")
	p.Run(day + time.Hour)
	p.has("small", "gpu:1")
}

func TestWithoutGPUs_DriverRunsBesideAllGPUs(t *testing.T) {
	t.Parallel()
	p := newPool(t)
	p.host("a", defaultSlots(2, 2))
	p.gang(newRequest("driver", 1, gpus(0), gibibytes(1)), newRequest("workers", 2, gpus(1)))
	p.has("driver", "a:1")
	p.has("workers", "a:2")
}

func TestWithoutGPUs_ElasticWorldLeavesTheirSlots(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a").hosts(4, 4, "gpu")
	p.elastic("w", 4, 12, gpus(0))
	p.has("w", "a:4")
	p.hosts(4, 0, "b").Run(2 * growAfter)
	p.has("w", "a:4 b:4")
}
