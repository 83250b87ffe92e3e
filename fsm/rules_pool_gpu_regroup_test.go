package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// create creates a world with some places, whose ranks have one GPU each.
func (p groupedPool) create(world string, places, ranksOfPlace int) {
	p.Create("", "", &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{uint32(places * ranksOfPlace)}}, ProcsPerHost: uint32(ranksOfPlace),
		Exec: &musterv1.Exec{Program: "p"}, Resources: &musterv1.Resources{Gpus: new(uint32(1))},
	})
}

// gpusOf returns the GPUs of each place of a world on the first host.
func (p groupedPool) gpusOf(world string) (places [][]int) {
	h := p.hosts()[0]
	for _, place := range h.Places {
		if place.World != world {
			continue
		}
		var numbers []int
		for _, device := range place.Devices {
			numbers = append(numbers, slices.Index(h.Spec.Devices, device))
		}
		places = append(places, numbers)
	}
	return places
}

func TestGPUGroups_SeveralPlacesSpanSocketsOnlyIfNeitherHasRoom(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		p := newGroupedPool(t, 1, usualLocality)
		for gpu := range 8 {
			require.Equal(t, []int{gpu}, p.start(fmt.Sprint("w", gpu), 1))
		}
		places, ranks := 2+rng.IntN(2), 1+rng.IntN(2)
		freed := rng.Perm(8)[:places*ranks+rng.IntN(9-places*ranks)]
		var free [2]int
		for _, gpu := range freed {
			p.end(fmt.Sprint("w", gpu))
			free[gpu/4]++
		}
		p.create("job", places, ranks)
		p.Settle()
		all := slices.Concat(p.gpusOf("job")...)
		require.Subset(t, freed, all)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(all))), places*ranks)
		require.Equal(t, places*ranks > max(free[0], free[1]), spansSockets(all), "%v of %v", all, freed)
	}
}

func TestGPUGroups_EachPlaceKeepsToASocketIfTheJobCannot(t *testing.T) {
	p := newGroupedPool(t, 1, usualLocality)
	p.start("small", 1)
	p.create("job", 2, 3)
	p.Settle()
	require.Equal(t, [][]int{{1, 2, 3}, {4, 5, 6}}, p.gpusOf("job"))
}

func TestGPUGroups_PlacesThatPrecedeTheReportChooseAgain(t *testing.T) {
	p := groupedPool{fsmtest.NewPool(nil), t}
	p.create("one", 1, 1)
	p.create("four", 2, 2)
	p.create("two", 1, 2)
	offer := fsmtest.GPUHost(8, 8)
	offer.Features = slices.Sorted(slices.Values(append(offer.Features, "gpu-memory")))
	p.AddHost("h", offer)
	p.Settle()
	require.Equal(t, [][]int{{1, 2}, {3, 4}}, p.gpusOf("four"))
	require.False(t, p.Runs("four"))

	report := &musterv1.GPUReport{Host: p.hosts()[0].Proc}
	for gpu, device := range offer.Devices {
		report.Gpus = append(report.Gpus, &musterv1.GPU{Device: device, Locality: usualLocality(gpu)})
	}
	p.Do(p.Answers(&musterv1.Answer{Body: &musterv1.Answer_Gpus{Gpus: report}}))
	p.Settle()
	require.True(t, p.Runs("four"))
	got := slices.Concat(p.gpusOf("four"), p.gpusOf("two"), p.gpusOf("one"))
	require.Equal(t, [][]int{{0, 1}, {2, 3}, {4, 5}, {6}}, got)
}

func TestClosestGPUs(t *testing.T) {
	var positions []*musterv1.GPULocality
	for gpu := range 8 {
		positions = append(positions, usualLocality(gpu))
	}
	free := []int{1, 2, 3, 4, 5, 6, 7}
	require.Equal(t, []int{4, 5, 6, 7}, fsm.ClosestGPUs(positions, free, 4))
	positions[0] = nil
	require.Equal(t, []int{1, 2, 3, 4}, fsm.ClosestGPUs(positions, free, 4))
}
