package inprocess

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Signals returns and forgets the signals that programs of the agent got, as "rank: signal".
func (a *Agent) Signals() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer func() { a.signals = nil }()
	return a.signals
}

// TestSignal: signals reach the programs on all hosts, once and in order. The answer names the
// ranks that have not got them.
func TestSignal(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a, b := NewAgent(), NewAgent()
		b.Start = func(r *client.Rank) bool { return r.Order.Proc.Rank != 3 }
		a.Join(t, c, "a")
		b.Join(t, c, "b")
		CreateGang(t, cl, "w", 4, 2, nil)
		c.Eventually("the start of rank 2", func() bool { return c.Health("w", 2) == Alive })
		send := func(q *musterv1.SignalRequest) *musterv1.SignalResponse {
			r, err := cl.Cluster().Signal(Soon(t), q)
			require.NoError(t, err)
			return r
		}
		for _, signal := range []uint32{10, 12} {
			r := send(&musterv1.SignalRequest{World: "w", Signal: signal})
			require.EqualValues(t, 4, r.Running)
			require.EqualValues(t, 3, r.Delivered)
			require.Equal(t, []uint32{3}, r.Missed, "its program has not started")
		}
		require.ElementsMatch(t, []string{"0: user defined signal 1", "1: user defined signal 1"}, a.Signals()[:2])
		require.Equal(t, []string{"2: user defined signal 1", "2: user defined signal 2"}, b.Signals())

		b.Run(3).Started()
		c.AwaitStatus("w", Live)
		require.EqualValues(t, 1, send(&musterv1.SignalRequest{World: "w", Rank: 3, OneRank: true, Signal: 1}).Delivered)
		require.Empty(t, a.Signals())
		require.Equal(t, []string{"3: hangup"}, b.Signals())

		c.Network.Cut("b", c.Leader().Address)
		r := send(&musterv1.SignalRequest{World: "w", Signal: 1})
		require.EqualValues(t, 2, r.Delivered)
		require.Equal(t, []uint32{2, 3}, r.Missed, "their host does not answer")

		_, err := cl.Cluster().Signal(Soon(t), &musterv1.SignalRequest{World: "w", Rank: 4, OneRank: true, Signal: 1})
		require.ErrorContains(t, err, "no host runs rank 4 of job w now")
		_, err = cl.Cluster().Signal(Soon(t), &musterv1.SignalRequest{World: "v", Signal: 1})
		require.ErrorContains(t, err, "no host runs a rank of job v now")
	})
}
