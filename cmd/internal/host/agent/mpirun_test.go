package agent

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cgroup"
	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
)

func TestMpirun_FirstRankHasTheRoomOfItsPlace(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Exec: &musterv1.Exec{Mpirun: true}, LocalWorldSize: 4, Resources: &musterv1.Resources{MilliCpus: 500, MemoryBytes: 1 << 30},
	}
	require.Equal(t, cgroup.Limits{MilliCPUs: 2000, MemoryBytes: 4 << 30}, limitsOf(order))
	order.LocalRank = 1
	require.Equal(t, cgroup.Limits{MilliCPUs: 500, MemoryBytes: 1 << 30}, limitsOf(order))
}

func TestMpirun_KeepsTheChoicesOfTheUser(t *testing.T) {
	for given, want := range map[string]string{
		"mpirun ./a : ./b":    "--wdir /proc/self/cwd ./a : --wdir /proc/self/cwd ./b",
		"mpirun -wdir /x ./a": "-wdir /x ./a",
		"sh job.sh":           "job.sh",
	} {
		words := strings.Fields(given)
		spec := keeper.Spec{Program: words[0], Args: words[1:], Env: []string{"OMPI_MCA_hwloc_base_binding_policy=core", "SLURM_PROCID=0"}}
		order := &musterv1.SpawnOrder{Exec: &musterv1.Exec{Mpirun: true}, MpirunSlots: []uint32{1}}
		require.NoError(t, forMpirun(&spec, order, filepath.Join(t.TempDir(), progressFile)))
		require.Equal(t, want, strings.Join(spec.Args, " "))
		require.Contains(t, spec.Env, "OMPI_MCA_hwloc_base_binding_policy=core")
		require.NotContains(t, spec.Env, "OMPI_MCA_hwloc_base_binding_policy=none")
		require.NotContains(t, spec.Env, "SLURM_PROCID=0")
	}
}

func TestJAX_EachProcessHasItsOwnGPUs(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{Rank: 3}, Exec: &musterv1.Exec{Jax: true}, WorldSize: 4, LocalRank: 1, LocalWorldSize: 2,
		MasterAddress: "fd00::1", MasterPort: 29500, Devices: []string{"4", "5", "6", "7"},
	}
	require.Subset(t, environment(nil, nil, order, "", ""), []string{
		"JAX_COORDINATOR_ADDRESS=[fd00::1]:29500", "JAX_LOCAL_DEVICE_IDS=2,3", "CUDA_VISIBLE_DEVICES=4,5,6,7",
		"OMPI_COMM_WORLD_RANK=3", "OMPI_COMM_WORLD_SIZE=4", "OMPI_COMM_WORLD_LOCAL_RANK=1", "OMPI_MCA_orte_hnp_uri=",
	})
	order.Exec.DevicesPerProc, order.Devices = 1, []string{"5"}
	require.Contains(t, environment(nil, nil, order, "", ""), "JAX_LOCAL_DEVICE_IDS=0")
	order.Exec = &musterv1.Exec{Jax: true, Mpirun: true}
	require.NotContains(t, environment(nil, nil, order, "", ""), "OMPI_COMM_WORLD_RANK=3")
}
