package share

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
)

func TestTable_LeavesRoomForTheNextTeam(t *testing.T) {
	var table Table
	red, blue := fsm.Rights{Team: "red", Shares: true}, fsm.Rights{Team: "blue", Shares: true}
	require.True(t, table.Take(red, 50, 100))
	require.False(t, table.Take(red, 1, 100))
	require.False(t, table.Take(blue, 26, 100))
	require.True(t, table.Take(blue, 25, 100))
	require.True(t, table.Take(fsm.AllRights(), 100, 100))
	table.Release(red, 50)
	require.True(t, table.Take(blue, 25, 100))
}

func TestLanes_CallersWaitOnlyForTheirOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lanes Lanes
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		leaveRed, err := lanes.Enter(ctx, "red", 100, 8)
		require.NoError(t, err)
		leaveBlue, err := lanes.Enter(ctx, "blue", 1, 8)
		require.NoError(t, err)
		_, err = lanes.Enter(ctx, "red", 1, 8)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		leaveRed()
		leaveBlue()
		require.Empty(t, lanes.lanes)
	})
}
