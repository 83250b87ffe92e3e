package agent

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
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
	}, environment(agents, []string{"a:1", "b:2"}, order, "MUSTER_RUN=here", "/p"))

	// A rank without devices of its own sees those of its agent.
	order.Devices = nil
	require.Contains(t, environment(agents, nil, order, "", ""), "CUDA_VISIBLE_DEVICES=a,b,c,d,e,f,g,h")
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
	require.Equal(t, markOf(1, "key"), markOf(1, "key"))
	require.NotEqual(t, markOf(1, "key"), markOf(2, "key"))
	require.NotEqual(t, markOf(1, "key"), markOf(1, "other"))
	require.Regexp(t, "^MUSTER_RUN=[0-9a-f]{16}$", markOf(1, "key"))
}

func TestDevices(t *testing.T) {
	for _, c := range []struct {
		listed string
		want   []string
	}{
		{"", nil},
		{"0", []string{"0"}},
		{" 4, 5,6 ", []string{"4", "5", "6"}},
		{"GPU-1,GPU-2", []string{"GPU-1", "GPU-2"}},
		{"0,1,-1,2", []string{"0", "1"}},
		{"-1", nil},
		{",,", nil},
	} {
		require.Equal(t, c.want, ParseDevices(c.listed), c.listed)
		t.Setenv("CUDA_VISIBLE_DEVICES", c.listed)
		require.Equal(t, c.want, Devices(), "an agent offers more than it may use itself")
	}

	require.NoError(t, os.Unsetenv("CUDA_VISIBLE_DEVICES")) // t.Setenv restores it
	dir := t.TempDir()
	defer func(files string) { deviceFiles = files }(deviceFiles)
	deviceFiles = filepath.Join(dir, "nvidia[0-9]*")
	for _, name := range []string{"nvidia2", "nvidia10", "nvidiactl"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	require.Equal(t, []string{"0", "1"}, Devices())

	_, err := CheckDevices([]string{"0", "2"})
	require.EqualError(t, err, "this machine has no device 2, only 0 to 1")
	for listed, want := range map[string]bool{"": true, "1,0": true, "0,GPU-1": false} {
		checked, err := CheckDevices(ParseDevices(listed))
		require.NoError(t, err)
		require.Equal(t, want, checked, listed)
	}
	deviceFiles = filepath.Join(dir, "none")
	checked, err := CheckDevices([]string{"97"})
	require.NoError(t, err, "it may be of another maker")
	require.False(t, checked)
}
