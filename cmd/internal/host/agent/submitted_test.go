package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestEnvironment_OfTheSubmitterOverridesOnlyTheAgent(t *testing.T) {
	order := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w", Rank: 3}, Exec: &musterv1.Exec{Variables: []*musterv1.Label{{Key: "LR", Value: "world"}}},
		Environment: &musterv1.Environment{Variables: []byte("PATH=/venv\x00LR=shell\x00RANK=9\x00")},
	}
	env := environment([]string{"PATH=/bin", "NCCL_IB_HCA=mlx5"}, nil, order, "", "")
	require.Subset(t, env, []string{"PATH=/venv", "LR=world", "RANK=3", "NCCL_IB_HCA=mlx5"})
}

func TestWithoutEnvironment_AsksForANewOrderAfterARestart(t *testing.T) {
	order := &musterv1.SpawnOrder{Environment: &musterv1.Environment{Variables: []byte("A=1\x00")}}
	a := &Agent{orders: []*musterv1.Order{{Id: 7}}}
	require.Nil(t, a.withoutEnvironment(&client.Rank{Number: 8, Order: order}))
	require.True(t, a.withoutEnvironment(&client.Rank{Number: 7, Order: withoutValues(order)}).GetUnwell())
	exit := a.withoutEnvironment(&client.Rank{Number: 8, Order: withoutValues(order)})
	require.Contains(t, exit.GetFailure(), "cannot decrypt")
	require.False(t, exit.GetUnwell())
}
