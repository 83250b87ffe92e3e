package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// sendsOrders returns a session that records what it hears, and sends orders after the first hello.
func sendsOrders(heard *timeline, orders ...*musterv1.Order) func(*fakeSession) error {
	return func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) (err error) {
			record(heard, message)
			if hello := message.GetHello(); hello != nil {
				heard.add("unwell: %s", hello.GetMembers()[0].GetUnwell())
				for _, o := range orders {
					err = errors.Join(err, s.order(o))
				}
				orders = nil
			}
			return err
		})
	}
}

// While one rank waits for its check, others start and stop. Its port is reported only afterwards,
// since the other hosts start their ranks then.
func TestHosting_SlowCheck(t *testing.T) {
	heard := &timeline{}
	r := newRecorder(heard)
	r.check = func(_ context.Context, rank *Rank) error {
		if rank.Number == 701 {
			time.Sleep(1500 * time.Millisecond)
		}
		return nil
	}
	var during []string
	hosted(t, r, []func(*fakeSession) error{sendsOrders(heard, spawn(701, 0, 0), spawn(702, 1, 7), spawn(703, 2, 7), stopRank(704, 703))},
		func() { during = heard.all() }, func() {})
	require.Subset(t, during, []string{"spawn 702 port 7", "started 702"})
	require.True(t, slices.Contains(during, "exited 703: 0 15") || slices.Contains(during, "stop 703 in 3s: enough"), "%q", during)
	require.NotRegexp(t, "29500|confirm 70[1-4]", fmt.Sprint(during))
	require.Subset(t, heard.all(), []string{"spawn 701 port 29500", "confirm 704 w=29500", "started 701"})
}

func TestHosting_FailedCheckNamesNoPort(t *testing.T) {
	heard := &timeline{}
	r := newRecorder(heard)
	r.check = func(context.Context, *Rank) error { return ErrUnfit }
	hosted(t, r, []func(*fakeSession) error{sendsOrders(heard, spawn(700, 0, 0))}, func() {})
	require.Contains(t, heard.all(), "exited 700: 127 0")
	require.NotRegexp(t, "29500", fmt.Sprint(heard.all()))
}

// The cluster learns that the host is set aside before the rank moves, and later that it is back.
func TestHosting_Unwell(t *testing.T) {
	heard := &timeline{}
	r := newRecorder(heard)
	r.slow = 700
	rank := func() *Rank {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.ranks[700]
	}
	hosted(t, r, []func(*fakeSession) error{sendsOrders(heard, spawn(700, 1, 7))},
		func() { rank().CannotStart(fmt.Errorf("disk full: %w", ErrUnwell)) },
		func() {
			require.Contains(t, heard.all(), "unwell: disk full: the host cannot start programs")
			m := rank().host.member
			require.ErrorIs(t, m.Unwell(), ErrUnwell)
			m.SetUnwell(nil)
		}, func() {})
	hellos := slices.DeleteFunc(heard.all(), func(line string) bool { return line[:min(len(line), 7)] != "unwell:" })
	require.Equal(t, []string{"unwell: ", "unwell: disk full: the host cannot start programs", "unwell: "}, hellos)
}
