package rankenv

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// orderFromRank returns an order whose submitter has sent its own position.
func orderFromRank(exec *musterv1.Exec) *musterv1.SpawnOrder {
	return &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w", Rank: 5}, Exec: exec, WorldSize: 6, LocalRank: 1, LocalWorldSize: 2,
		Place: 2, Places: 3, MasterAddress: "10.0.0.7", MasterPort: 29500,
		Environment: &musterv1.Environment{Variables: []byte("LOCAL_RANK=7\x00MUSTER_RANK=7\x00TORCHELASTIC_RUN_ID=outer")},
	}
}

func TestNoTorchrun_LeavesOutEachSignOfAWorker(t *testing.T) {
	agents := strings.Fields("RANK=8 GROUP_RANK=8 ROLE_NAME=outer MUSTER_WORLD_SIZE=9 SLURM_NTASKS=3 SLURM_PROCID=2")
	env := Build(agents, nil, orderFromRank(&musterv1.Exec{NoTorchrun: true}), "", "")
	require.Subset(t, env, strings.Fields("MUSTER_RANK=5 MUSTER_WORLD_SIZE=6 MUSTER_LOCAL_RANK=1 "+
		"MUSTER_LOCAL_WORLD_SIZE=2 MUSTER_GROUP_WORLD_SIZE=3"))
	require.Equal(t, strings.Fields("MASTER_ADDR=10.0.0.7 MASTER_PORT=29500 NODE_RANK=2 OMP_NUM_THREADS=1 "+
		"PYTHONUNBUFFERED=1 SLURM_PROCID=5 TORCH_NCCL_ASYNC_ERROR_HANDLING=1"),
		slices.DeleteFunc(env, func(v string) bool {
			return strings.HasPrefix(v, "MUSTER_") || strings.HasPrefix(v, "SLURM_NTASKS_PER_NODE=")
		}))
}

func TestNoTorchrun_KeepsTheVariablesOfTheJob(t *testing.T) {
	exec := &musterv1.Exec{NoTorchrun: true, Variables: []*musterv1.Label{{Key: "WORLD_SIZE", Value: "48"}}}
	require.Contains(t, Build(nil, nil, orderFromRank(exec), "", ""), "WORLD_SIZE=48")
	require.False(t, Overrides(exec, "WORLD_SIZE"))
	require.True(t, Overrides(exec, "MUSTER_WORLD_SIZE"))
}

func TestNoTorchrun_PositionReachesNoInnerJob(t *testing.T) {
	env := Build([]string{"MUSTER_WORLD_SIZE=9"}, nil, orderFromRank(&musterv1.Exec{}), "", "")
	require.Contains(t, env, "RANK=5")
	require.NotContains(t, env, "MUSTER_RANK=7")
	require.NotContains(t, env, "MUSTER_WORLD_SIZE=9")
}

// A parked process could not become a rank of another size otherwise.
func TestNoTorchrun_PositionChangesWithAttempt(t *testing.T) {
	require.True(t, ChangesWithAttempt("MUSTER_WORLD_SIZE"))
	require.True(t, ChangesWithAttempt("WORLD_SIZE"))
}

func TestSteps_GetTorchrunsVariablesOnlyFromTheirSubmitter(t *testing.T) {
	order := orderFromRank(&musterv1.Exec{Steps: true})
	order.Environment = &musterv1.Environment{Variables: []byte("RANK=16\x00")}
	env := Build(strings.Fields("MASTER_PORT=1 SLURM_NTASKS=3 SLURMD_NODENAME=outer NIC=ib0"), nil, order, "", "")
	require.Equal(t, strings.Fields("NIC=ib0 PYTHONUNBUFFERED=1 RANK=16"),
		slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "MUSTER_") }))
}
