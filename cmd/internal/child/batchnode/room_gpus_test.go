package batchnode

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
	"muster/fsm"
)

func TestRoom_StepsAvoidGPUsThatAreOut(t *testing.T) {
	two := slurm.Share{GPUs: 2}
	r := newRoom([]Node{{Room: two}, {Room: two}}, fsm.ClosestGPUs)
	r.setGPUsOut(0, 0b11)
	r.setGPUsOut(1, 0b01)
	w := want{Shares: []slurm.Share{{GPUs: 1}}, Candidates: []int{0, 1}}
	g, _ := r.take(w)
	require.Equal(t, grant{Nodes: []int{1}, GPUs: [][]int{{1}}, GPUsOut: map[int]GPUSet{1: 1}}, g)
	_, isGranted := r.take(w)
	require.False(t, isGranted, "it waits for the sound GPU")
	w.Overlaps = true
	g, _ = r.take(w)
	require.Equal(t, [][]int{{1}}, g.GPUs)
	g, _ = r.take(want{Shares: []slurm.Share{two}, Candidates: []int{0, 1}})
	require.Equal(t, []int{0}, g.Nodes, "no wait would help")
}
