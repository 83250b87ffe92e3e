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

func TestQuota_LeavesRoomForColleaguesAndOtherTeams(t *testing.T) {
	var q Quota
	fill := func(r fsm.Rights, account string) (n int) {
		for q.Take(r, account, 1, 64) {
			n++
		}
		return n
	}
	require.Equal(t, 32, fill(fsm.AllRights(), "root"))
	q.Release(fsm.AllRights(), "root", 32)
	require.Empty(t, q.accounts)

	vision, audio := fsm.Rights{Team: "vision", Shares: true}, fsm.Rights{Team: "audio", Shares: true}
	require.Equal(t, []int{16, 8, 10}, []int{fill(vision, "ann"), fill(vision, "cat"), fill(audio, "bob")})
}
