package rankenv

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// orderOf returns the order of a rank of a world with places of perPlace ranks.
func orderOf(rank, size, perPlace uint32) *musterv1.SpawnOrder {
	place := rank / perPlace
	return &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w", Rank: rank}, WorldSize: size, Place: place, Places: (size + perPlace - 1) / perPlace,
		LocalRank: rank % perPlace, LocalWorldSize: min(perPlace, size-place*perPlace), Exec: &musterv1.Exec{},
	}
}

// variables reads words of the form NAME=value.
func variables(text string) map[string]string {
	env := map[string]string{}
	for v := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}
	return env
}

func environmentBelow(agents string, order *musterv1.SpawnOrder) map[string]string {
	return variables(strings.Join(Build(strings.Fields(agents), nil, order, "", ""), " "))
}

// The variables of the third task of `srun -N 3 --cpus-per-task 8`.
const (
	ofSlurmJob = `SLURM_JOB_ID=7 SLURM_JOB_NODELIST=v[1-3] SLURM_JOB_NUM_NODES=3 SLURM_CPUS_PER_TASK=8 SLURM_STEP_ID=0 SLURMD_NODENAME=v3 `
	ofSlurm    = ofSlurmJob + `SLURM_STEP_NODELIST=v[1-3] SLURM_STEP_NUM_NODES=3 SLURM_PROCID=2 SLURM_LOCALID=0 SLURM_NODEID=2 SLURM_GTIDS=2
		SLURM_NTASKS=3 SLURM_NPROCS=3 SLURM_STEP_NUM_TASKS=3 SLURM_TASKS_PER_NODE=1(x3) SLURM_STEP_TASKS_PER_NODE=1(x3)
		SLURM_TASK_PID=99 SLURM_CPU_BIND=quiet,mask_cpu:0xFF SLURM_CPU_BIND_LIST=0xFF`
)

func TestInherit_RankIsASlurmTask(t *testing.T) {
	for name, c := range map[string]struct {
		order *musterv1.SpawnOrder
		want  string
	}{
		"three nodes": {orderOf(9, 12, 4), `SLURM_STEP_NODELIST=v[1-3] SLURM_STEP_NUM_NODES=3 SLURM_PROCID=9 SLURM_LOCALID=1 SLURM_NODEID=2
			SLURM_GTIDS=8,9,10,11 SLURM_NTASKS=12 SLURM_NPROCS=12 SLURM_STEP_NUM_TASKS=12 SLURM_NTASKS_PER_NODE=4
			SLURM_TASKS_PER_NODE=4(x3) SLURM_STEP_TASKS_PER_NODE=4(x3)`},
		"a smaller last place": {orderOf(4, 6, 4), `SLURM_STEP_NODELIST=v[1-3] SLURM_STEP_NUM_NODES=2 SLURM_PROCID=4
			SLURM_LOCALID=0 SLURM_NODEID=1
			SLURM_GTIDS=4,5 SLURM_NTASKS=6 SLURM_NPROCS=6 SLURM_STEP_NUM_TASKS=6 SLURM_NTASKS_PER_NODE=4
			SLURM_TASKS_PER_NODE=4,2 SLURM_STEP_TASKS_PER_NODE=4,2`},
		"a job of this node alone": {orderOf(0, 1, 1), `SLURM_STEP_NODELIST=v3 SLURM_STEP_NUM_NODES=1 SLURM_PROCID=0
			SLURM_LOCALID=0 SLURM_NODEID=0
			SLURM_GTIDS=0 SLURM_NTASKS=1 SLURM_NPROCS=1 SLURM_STEP_NUM_TASKS=1 SLURM_NTASKS_PER_NODE=1
			SLURM_TASKS_PER_NODE=1 SLURM_STEP_TASKS_PER_NODE=1`},
	} {
		require.Equal(t, variables(ofSlurmJob+c.want), inherit(strings.Fields(ofSlurm), c.order), name)
	}
	require.Empty(t, inherit(nil, orderOf(1, 2, 2)), "outside of Slurm, no rank pretends to be in it")
}

func TestInherit_UnequalPlaces(t *testing.T) {
	for _, c := range []struct {
		sizes []uint32
		place uint32
		want  string
	}{
		{[]uint32{8, 8, 8, 2}, 0, "8(x3),2"},
		{[]uint32{8, 8, 8, 2}, 3, "8(x3),2"},
		{[]uint32{4, 3, 3}, 1, "4,3(x2)"},
		{[]uint32{4, 3, 3}, 2, "4,3(x2)"},
		{[]uint32{1, 4, 4}, 0, "1,4(x2)"},
		{[]uint32{6, 1, 1}, 0, "6,1(x2)"},
	} {
		order := &musterv1.SpawnOrder{
			Proc: &musterv1.ProcRef{}, Place: c.place, Places: uint32(len(c.sizes)), LocalWorldSize: c.sizes[c.place],
		}
		for place, size := range c.sizes {
			if order.WorldSize += size; uint32(place) < c.place {
				order.Proc.Rank += size
			}
		}
		require.Equal(t, c.want, inherit(strings.Fields(ofSlurm), order)["SLURM_TASKS_PER_NODE"], "%v", c)
	}
}

// The only rank in a batch script may run srun, which reads the counts of the allocation.
func TestInherit_BatchScript(t *testing.T) {
	const batch = "SLURM_JOB_ID=7 SLURM_PROCID=0 SLURM_NTASKS=64 SLURM_CPU_BIND=none"
	agents := strings.Fields(batch + " SLURM_TASK_PID=99")
	require.Equal(t, variables(batch), inherit(agents, orderOf(0, 1, 1)))
	require.Equal(t, variables("SLURM_JOB_ID=7 SLURM_PROCID=1 SLURM_NTASKS=2 SLURM_NTASKS_PER_NODE=2"), inherit(agents, orderOf(1, 2, 2)))
}

func TestInherit_OtherLaunchers(t *testing.T) {
	const settings = `OMPI_MCA_btl=self,tcp OMPI_ALLOW_RUN_AS_ROOT=1 PMIX_MCA_gds=hash FLUX_URI=local:///x FLUX_JOB_ID=f1 STATE_DIRECTORY=/s
		LISTEN_ADDRESS=:80 PMIC=1 PET_NNODES=2`
	const process = `PMI_FD=11 PMI_RANK=1 PMI_SIZE=2 PMIX_RANK=1 PMIX_SERVER_URI4=x OMPI_COMM_WORLD_RANK=1
		OMPI_MCA_orte_hnp_uri=x PRTE_LAUNCHED=1
		MPI_LOCALRANKID=0 MV2_COMM_WORLD_SIZE=2 FLUX_TASK_RANK=1 FLUX_JOB_SIZE=2 PALS_RANKID=1 JSM_NAMESPACE_RANK=1
		LISTEN_FDS=1 LISTEN_PID=9 NOTIFY_SOCKET=/n JOURNAL_STREAM=8:1 INVOCATION_ID=ab OLDPWD=/ _=/bin/muster `
	require.Equal(t, variables(settings), inherit(strings.Fields(process+settings), orderOf(1, 2, 2)))
}

// An outer rank, or one of torchrun, leaves no trace.
func TestEnvironment_BelowAnotherRank(t *testing.T) {
	outer := orderOf(5, 6, 3)
	outer.Proc.World, outer.Pass, outer.Attempt = "outer", "pass", 2
	agents := Build([]string{"ROLE_NAME=trainer"}, []string{"a:1"}, outer, "MUSTER_RUN=outer", "/outer")
	agents = append(agents, "TORCHELASTIC_ERROR_FILE=/outer", "TORCHELASTIC_TIMER_FILE=/outer")
	require.Equal(t, Build(nil, nil, orderOf(1, 2, 2), "", ""), Build(agents, nil, orderOf(1, 2, 2), "", ""))
}

// These are the variables by which each library chooses its launcher and finds its position.
func TestEnvironment_LibrariesBelowSrun(t *testing.T) {
	env := environmentBelow(ofSlurm+" PMI_RANK=2 PMI_SIZE=3", orderOf(9, 12, 4))
	for library, want := range map[string]string{
		"Lightning, which tries torchrun first": "TORCHELASTIC_RUN_ID=w RANK=9 WORLD_SIZE=12 LOCAL_RANK=1 GROUP_RANK=2",
		"Lightning's SLURMEnvironment":          "SLURM_NTASKS=12 SLURM_NTASKS_PER_NODE=4 SLURM_PROCID=9 SLURM_LOCALID=1 SLURM_NODEID=2",
		"JAX":                                   "SLURM_JOB_ID=7 SLURM_STEP_NODELIST=v[1-3] SLURM_NTASKS=12 SLURM_PROCID=9 SLURM_LOCALID=1",
		"submitit":                              "SLURM_JOB_NUM_NODES=3 SLURM_NTASKS=12 SLURM_NODEID=2 SLURM_PROCID=9 SLURM_LOCALID=1",
		"Accelerate, which may prefer PMI_SIZE": "PMI_SIZE= PMI_RANK= WORLD_SIZE=12 RANK=9 LOCAL_WORLD_SIZE=4",
	} {
		for name, value := range variables(want) {
			require.Equal(t, value, env[name], "%s reads %s", library, name)
		}
	}
}

// The world's value of a variable reaches its ranks, unless Overrides says otherwise.
func TestOverrides(t *testing.T) {
	order := orderOf(1, 2, 2)
	order.Devices, order.Exec.DevicesPerProc = []string{"0"}, 1
	names := environmentBelow(ofSlurm+" PWD=/", order)
	names[errorFileVariable], names["PMI_RANK"] = "", ""
	for name := range names {
		order.Exec.Variables = []*musterv1.Label{{Key: name, Value: "mine"}}
		require.Equal(t, environmentBelow(ofSlurm, order)[name] != "mine", Overrides(order.Exec, name), name)
	}
	require.True(t, Overrides(nil, "MASTER_ADDR"))
	require.False(t, Overrides(nil, "ROLE_NAME"))
	require.False(t, Overrides(nil, "CUDA_VISIBLE_DEVICES"))
	require.Equal(t, "exported", environmentBelow("ROLE_NAME=exported", orderOf(0, 1, 1))["ROLE_NAME"])
}

func TestInherited_DirectoryAndAccount(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	t.Chdir(dir)
	t.Setenv("PWD", os.TempDir()) // as a parent leaves it that is no shell
	t.Setenv("XDG_RUNTIME_DIR", "/run/user/0")
	get := func(u *machine.User, cwd string) map[string]string {
		return inherit(Inherited(nil, u, cwd, false), nil)
	}
	require.Equal(t, dir, get(nil, "")["PWD"])
	require.Equal(t, "/srv/train", get(nil, "/srv/train/")["PWD"])
	require.Contains(t, get(nil, ""), "XDG_RUNTIME_DIR")
	require.NotContains(t, get(&machine.User{}, ""), "XDG_RUNTIME_DIR")
}
