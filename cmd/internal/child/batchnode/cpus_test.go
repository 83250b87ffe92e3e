package batchnode

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/proc"
)

func TestTaskCPUs_AreSharedOnlyIfNoneAreFree(t *testing.T) {
	var all taskCPUs
	node := proc.CPUs{0, 8, 1, 9}
	first, second := all.take(node, 2), all.take(node, 1)
	require.Equal(t, []proc.CPUs{{0, 8}, {1}, {9, 0}}, []proc.CPUs{first, second, all.take(node, 2)})
	all.release(first)
	require.Equal(t, proc.CPUs{8}, all.take(node, 1))
	require.Empty(t, all.take(nil, 2), "the node is not pinned")
}

func TestPlan_InheritsTheCPUsPerGPU(t *testing.T) {
	const step = " -N1 -n1 --exact --gres=gpu:1"
	for line, want := range map[string]int{
		step:                                   1,
		"SLURM_CPUS_PER_GPU=2" + step:          2,
		"SLURM_CPUS_PER_GPU=9" + step:          2,
		"SLURM_CPUS_PER_GPU=2" + step + " -c1": 1,
		"SLURM_CPUS_PER_GPU=2" + step + " --cpus-per-gpu=3": 3,
	} {
		p, err := planOf(line)
		require.NoError(t, err, line)
		require.Equal(t, want, p.want.Shares[0].CPUs, line)
	}
}
