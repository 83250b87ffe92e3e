package agent

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/cgroup"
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
		s := &rankStart{agent: &Agent{machine: machine.Local()}, spec: spec, order: order, progress: filepath.Join(t.TempDir(), "progress")}
		require.NoError(t, s.applyKind())
		spec = s.spec
		require.Equal(t, want, strings.Join(spec.Args, " "))
		require.Contains(t, spec.Env, "OMPI_MCA_hwloc_base_binding_policy=core")
		require.NotContains(t, spec.Env, "OMPI_MCA_hwloc_base_binding_policy=none")
		require.NotContains(t, spec.Env, "SLURM_PROCID=0")
	}
}
