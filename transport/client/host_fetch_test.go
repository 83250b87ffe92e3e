package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func withUpload(o *musterv1.Order) *musterv1.Order {
	o.GetSpawn().Upload = &musterv1.Archive{Bytes: 1}
	return o
}

// A rank without an upload names its port and starts, although an earlier order is unconfirmed.
func TestHosting_SlowFetch(t *testing.T) {
	heard := &timeline{}
	r := newRecorder(heard)
	r.fetch = func(_ context.Context, rank *Rank) error {
		heard.add("fetch %d", rank.Number)
		time.Sleep(1500 * time.Millisecond)
		return nil
	}
	var during []string
	hosted(t, r, []func(*fakeSession) error{sendsOrders(heard, withUpload(spawn(701, 1, 7)), spawn(702, 0, 0))},
		func() { during = heard.all() }, func() {})
	require.Subset(t, during, []string{"fetch 701", "confirm 700 w=29500", "started 702"})
	require.NotRegexp(t, "fetch 702|spawn 701|confirm 70[12]", fmt.Sprint(during))
	require.Subset(t, heard.all(), []string{"spawn 701 port 7", "confirm 702 w=7", "started 701"})
}

func TestHosting_StopEndsTheFetch(t *testing.T) {
	heard := &timeline{}
	r := newRecorder(heard)
	r.fetch = func(ctx context.Context, _ *Rank) error {
		<-ctx.Done()
		heard.add("fetch ended")
		return ctx.Err()
	}
	hosted(t, r, []func(*fakeSession) error{sendsOrders(heard, withUpload(spawn(701, 1, 7)), stopRank(702, 701))}, func() {
		require.Subset(t, heard.all(), []string{"fetch ended", "exited 701: 0 15", "confirm 702"})
	})
	require.NotRegexp(t, "spawn 701", fmt.Sprint(heard.all()))
}
