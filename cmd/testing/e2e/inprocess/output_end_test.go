package inprocess

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
)

// exitWith ends a run whose output the servers do not know yet.
func (w *writer) exitWith(r *client.Rank, text string) {
	w.logs.Store(r.Number, text)
	r.AnnounceOutput(w.outputRun(r), int64(len(text)))
	r.Exited(&musterv1.Exit{})
}

// The exit is lost with a session, and the next one reports it.
func TestLogs_OfARunThatEndsBetweenSessions(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinWriter(t, c, "a", 1)
		c.LiveGang(t, cl, "w", 1, 1, nil)
		mend := c.Network.Impair(raftnodetest.Fault{From: "a", Blocked: true})
		a.exitWith(a.Run(0), "last words\n")
		time.Sleep(100 * time.Millisecond)
		c.Network.Reset("a")
		c.Network.ImpairBoth(raftnodetest.Fault{From: "a", Delay: 20 * time.Millisecond}) // the reader is faster
		mend()
		c.AwaitStatus("w", musterv1.Status_STATUS_COMPLETED)
		require.True(t, requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "last words\n").Ended)
	})
}

// The leader commits the exit, and dies before another node knows of the output.
func TestLogs_OfARunThatEndsWithItsLeader(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinWriter(t, c, "a", 1)
		c.LiveGang(t, cl, "w", 1, 1, nil)
		run, leader := a.Run(0), c.Leader()
		a.exitWith(run, "last words\n")
		require.NoError(t, a.Member.FlushExits(Soon(t)))
		c.Kill(leader)
		sent := make(chan struct{})
		defer func() { <-sent }()
		time.AfterFunc(time.Second, func() { // as an agent does
			defer close(sent)
			a.write(t, run, "")
		})
		require.True(t, requireRound(t, cl, &musterv1.LogsRequest{World: "w"}, "last words\n").Ended)
	})
}

func TestLogs_NewLeaderDelaysNoLivingOrLaterWorld(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinWriter(t, c, "a", 2)
		c.LiveGang(t, cl, "living", 1, 1, nil)
		a.write(t, a.Run(0), "lives\n")
		c.Kill(c.Leader())
		killed := time.Now()
		c.LiveGang(t, cl, "later", 1, 1, nil)
		a.exitWith(a.Run(0), "ends\n")
		c.AwaitStatus("later", musterv1.Status_STATUS_COMPLETED)
		requireRound(t, cl, &musterv1.LogsRequest{World: "living"}, "lives\n")
		requireRound(t, cl, &musterv1.LogsRequest{World: "later"}, "ends\n")
		require.Less(t, time.Since(killed), 2*time.Second)
	})
}
