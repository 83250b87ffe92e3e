package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/mpirun"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestSubmitter_OnlyPoolsReplaceTheAgentsSurroundings(t *testing.T) {
	pool, reserved := &Agent{}, &Agent{cfg: Config{Offer: &musterv1.HostSpec{Worlds: []*musterv1.ReservedWorld{{World: "w"}}}}}
	order, ann := &musterv1.SpawnOrder{Ulimits: &musterv1.Ulimits{}}, &machine.User{Name: "ann"}
	require.NotNil(t, pool.ulimitsOf(order))
	require.Nil(t, reserved.ulimitsOf(order))
	t.Setenv("NCCL_IB_HCA", "mlx5")
	require.Contains(t, pool.inherited(order, ann, "/"), "NCCL_IB_HCA=mlx5")
	for _, name := range []string{"SSH_AUTH_SOCK", "SUDO_USER", "KRB5CCNAME", "XAUTHORITY", "XDG_CACHE_HOME"} {
		t.Setenv(name, "root")
		require.NotContains(t, pool.inherited(order, ann, "/"), name+"=root")
		require.Contains(t, pool.inherited(order, nil, "/"), name+"=root")
		require.Contains(t, reserved.inherited(order, ann, "/"), name+"=root")
	}
}

// A new variable of ranks fails here until it stays behind.
func TestSubmitter_OnlyTheUsersVariablesLeaveARank(t *testing.T) {
	order := &musterv1.SpawnOrder{
		LocalWorldSize: 2, Devices: []string{"0", "1"}, OnlyDevices: true,
		Exec: &musterv1.Exec{Jax: true, Variables: []*musterv1.Label{{Key: "PYTHONUNBUFFERED", Value: "1"}}},
	}
	required, defaults := mpirun.Variables("/bin/muster", "/hosts")
	outer := withVariables(rankenv.Build(nil, nil, order, "", ""), required, defaults)
	nested := rankenv.Build(outer, nil, &musterv1.SpawnOrder{}, "", "")
	for _, env := range [][]string{outer, nested} {
		require.Equal(t, map[string]string{"PYTHONUNBUFFERED": "1"}, client.Exportable(env))
	}
}
