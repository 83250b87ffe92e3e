package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAlarms_HaveDateAndCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock AlarmClock
		first := clock.Date(NewAlarms("node", "n1", "empty: run `muster cluster rejoin n1`"))[0]
		require.Equal(t, "muster cluster rejoin n1", first.Command)
		require.Empty(t, NewAlarms("refusals", "n1", "cannot stop 'muster stop --all'")[0].Command)
		time.Sleep(time.Second)
		require.Equal(t, first.SinceUnixMs, clock.Date(NewAlarms("node", "n1", "in other words"))[0].SinceUnixMs)
		clock.Date(nil)
		require.Equal(t, first.SinceUnixMs+1000, clock.Date(NewAlarms("node", "n1", "again"))[0].SinceUnixMs)
	})
}
