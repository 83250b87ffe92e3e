package agent

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An order is kept in a spare directory, if that was removed, and if there is none.
func TestStateDir_Spares(t *testing.T) {
	d := openStateDir(t)
	require.NoError(t, d.prepareSpares(2))
	require.NoError(t, d.prepareSpares(2))
	require.Len(t, d.spares, 2)
	require.NoError(t, os.RemoveAll(d.spares[1]))
	for n := range uint64(3) {
		require.NoError(t, d.keep(&client.Rank{Number: n + 1, Order: &musterv1.SpawnOrder{Generation: 7}}))
		orders, err := d.orders()
		require.NoError(t, err)
		require.Len(t, orders, int(n+1))
		require.EqualValues(t, 7, orders[n].GetSpawn().GetGeneration())
	}
	_, err := keeper.Adopt(d.rankDir(1), "MUSTER_RUN=spare")
	require.ErrorContains(t, err, "never started")
}
