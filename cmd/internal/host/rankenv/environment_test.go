package rankenv

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/hardware"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

func TestEnvironment(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Proc:       &musterv1.ProcRef{World: "train", Rank: 11, Incarnation: 42},
		Generation: 7, WorldSize: 12, Place: 1, LocalRank: 3, LocalWorldSize: 4, Places: 3, MasterAddress: "10.0.0.7", MasterPort: 29500, Pass: "secret",
		Exec: &musterv1.Exec{
			Program: "train", Variables: []*musterv1.Label{{Key: "LR", Value: "1=2"}, {Key: "RANK", Value: "99"}, {Key: "EMPTY"}},
			DevicesPerProc: 2,
		},
		Devices: []string{"g", "h"}, Attempt: 3, MaxRestarts: 5,
	}
	agents := []string{"PATH=/bin", "LR=old", "RANK=5", "MUSTER_RUN=outer", "PYTHONUNBUFFERED=", "MUSTER_TOKEN=outer", "TORCH_NCCL_ASYNC_ERROR_HANDLING=3", "CUDA_VISIBLE_DEVICES=a,b,c,d,e,f,g,h", "=strange", "nothing"}
	require.Equal(t, []string{
		"CUDA_VISIBLE_DEVICES=g,h",
		"EMPTY=",
		"GROUP_RANK=1",
		"GROUP_WORLD_SIZE=3",
		"HIP_VISIBLE_DEVICES=g,h",
		"LOCAL_RANK=3",
		"LOCAL_WORLD_SIZE=4",
		"LR=1=2",
		"MASTER_ADDR=10.0.0.7",
		"MASTER_PORT=29500",
		"MUSTER_ATTEMPT=3",
		"MUSTER_CHOSEN=" + environ.Checksum("OMP_NUM_THREADS", "1") + "," + environ.Checksum("ROLE_NAME", "default"),
		"MUSTER_GENERATION=7",
		"MUSTER_INCARNATION=42",
		"MUSTER_PREEMPTED=/preempted",
		"MUSTER_PROC_ID=train[11]",
		"MUSTER_PROGRESS=/p",
		"MUSTER_RUN=here",
		"MUSTER_SERVERS=a:1,b:2",
		"MUSTER_TOKEN=secret",
		"MUSTER_WORLD=train",
		"NODE_RANK=1",
		"OMP_NUM_THREADS=1",
		"PATH=/bin",
		"PYTHONUNBUFFERED=",
		"RANK=11",
		"ROLE_NAME=default",
		"ROLE_RANK=11",
		"ROLE_WORLD_SIZE=12",
		"TORCHELASTIC_MAX_RESTARTS=5",
		"TORCHELASTIC_RESTART_COUNT=2",
		"TORCHELASTIC_RUN_ID=train",
		"TORCHELASTIC_USE_AGENT_STORE=False",
		"TORCH_NCCL_ASYNC_ERROR_HANDLING=3",
		"WORLD_SIZE=12",
	}, Build(agents, []string{"a:1", "b:2"}, order, "MUSTER_RUN=here", "/p"))

	// A rank without devices of its own sees those of its agent.
	order.Devices = nil
	require.Contains(t, Build(agents, nil, order, "", ""), "CUDA_VISIBLE_DEVICES=a,b,c,d,e,f,g,h")
}

func TestEnvironment_ThreadsFollowCPUs(t *testing.T) {
	order := orderOf(1, 2, 2)
	for milliCPUs, want := range map[uint32]string{0: "1", 500: "1", 2500: "2", 8000: "8"} {
		order.Resources = &musterv1.Resources{MilliCpus: milliCPUs}
		require.Equal(t, want, environmentBelow("", order)["OMP_NUM_THREADS"], milliCPUs)
		require.Equal(t, "3", environmentBelow("OMP_NUM_THREADS=3", order)["OMP_NUM_THREADS"])
	}
}

// A name of a run is of one rank, and does not give away the key of its agent.
func TestMarkOf(t *testing.T) {
	require.Equal(t, Mark(1, "key"), Mark(1, "key"))
	require.NotEqual(t, Mark(1, "key"), Mark(2, "key"))
	require.NotEqual(t, Mark(1, "key"), Mark(1, "other"))
	require.Regexp(t, "^MUSTER_RUN=[0-9a-f]{16}$", Mark(1, "key"))
}

func TestEnvironment_OnlyDevices(t *testing.T) {
	const withROCR, unset = "ROCR_VISIBLE_DEVICES=4,5,6,7 CUDA_VISIBLE_DEVICES=0,1,2,3", "unset"
	for name, c := range map[string]struct {
		agents, devices string
		only            bool
		want            []string // CUDA's, HIP's, ROCR's, the order
	}{
		"some":                 {"", "2,3", true, []string{"2,3", "2,3", unset, unset}},
		"some within a filter": {withROCR, "2,3", true, []string{"2,3", "2,3", "4,5,6,7", unset}},
		"none":                 {withROCR, "", true, []string{"", "", "", unset}},
		"its own":              {withROCR, "1", false, []string{"1", "1", "mine", "mine"}},
		"unchanged":            {withROCR, "", false, []string{"secret", "mine", "mine", "mine"}},
	} {
		order := orderOf(1, 2, 2)
		order.Devices, order.OnlyDevices = hardware.ParseDevices(c.devices), c.only
		order.Exec.Secrets = []*musterv1.SecretVariable{{Name: "CUDA_VISIBLE_DEVICES", Value: []byte("secret")}}
		names := []string{"CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER"}
		for _, name := range names {
			order.Exec.Variables = append(order.Exec.Variables, &musterv1.Label{Key: name, Value: "mine"})
		}
		env := environmentBelow(c.agents, order)
		for i, variable := range names {
			value, set := env[variable]
			if !set {
				value = unset
			}
			assert.Equal(t, c.want[i], value, "%s: %s", name, variable)
		}
	}
}

func TestEnvironment_OfTheSubmitterOverridesOnlyTheAgent(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w", Rank: 3}, Exec: &musterv1.Exec{Variables: []*musterv1.Label{{Key: "LR", Value: "world"}}},
		Environment: &musterv1.Environment{Variables: []byte("PATH=/venv\x00LR=shell\x00RANK=9\x00")},
	}
	env := Build([]string{"PATH=/bin", "NCCL_IB_HCA=mlx5"}, nil, order, "", "")
	require.Subset(t, env, []string{"PATH=/venv", "LR=world", "RANK=3", "NCCL_IB_HCA=mlx5"})
}

func TestJAX_EachProcessHasItsOwnGPUs(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{Rank: 3}, Exec: &musterv1.Exec{Jax: true}, WorldSize: 4, LocalRank: 1, LocalWorldSize: 2,
		MasterAddress: "fd00::1", MasterPort: 29500, Devices: []string{"4", "5", "6", "7"},
	}
	require.Subset(t, Build(nil, nil, order, "", ""), []string{
		"JAX_COORDINATOR_ADDRESS=[fd00::1]:29500", "JAX_LOCAL_DEVICE_IDS=2,3", "CUDA_VISIBLE_DEVICES=4,5,6,7",
		"OMPI_COMM_WORLD_RANK=3", "OMPI_COMM_WORLD_SIZE=4", "OMPI_COMM_WORLD_LOCAL_RANK=1", "OMPI_MCA_orte_hnp_uri=",
	})
	order.Exec.DevicesPerProc, order.Devices = 1, []string{"5"}
	require.Contains(t, Build(nil, nil, order, "", ""), "JAX_LOCAL_DEVICE_IDS=0")
	order.Exec = &musterv1.Exec{Jax: true, Mpirun: true}
	require.NotContains(t, Build(nil, nil, order, "", ""), "OMPI_COMM_WORLD_RANK=3")
}
