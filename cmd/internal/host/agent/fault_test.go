package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestWithoutEnvironment_AsksForANewOrderAfterARestart(t *testing.T) {
	order := &musterv1.SpawnOrder{Environment: &musterv1.Environment{Variables: []byte("A=1\x00")}}
	state := openStateDir(t)
	require.NoError(t, state.Keep(&client.Rank{Number: 7, Order: order}))
	stored := statedir.ReadOrder(state.Machine(), state.RankDir(7))
	a := &Agent{orders: []*musterv1.Order{stored}}
	require.Nil(t, a.withoutEnvironment(&client.Rank{Number: 8, Order: order}))
	require.True(t, a.withoutEnvironment(&client.Rank{Number: 7, Order: stored.GetSpawn()}).GetUnwell())
	exit := a.withoutEnvironment(&client.Rank{Number: 8, Order: stored.GetSpawn()})
	require.Contains(t, exit.GetFailure(), "cannot decrypt")
	require.False(t, exit.GetUnwell())
}
