package inprocess

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestRelay_LeaderKilledInTheMiddle: members send to their neighbours in a ring, and leaders die
// while messages are in flight. All messages arrive, in order and once.
func TestRelay_LeaderKilledInTheMiddle(t *testing.T) {
	const ring, rounds, each = 6, 3, 60
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		var peers []*peer
		for rank := range uint32(ring) {
			peers = append(peers, joinPeer(t, c.Client(), "w", rank, nil))
		}
		var posted []*client.Posted
		want := make([][]string, ring)
		for round := range rounds {
			leader := c.Leader()
			for i := range each {
				for from, p := range peers {
					to, text := (from+1)%ring, fmt.Sprintf("%d of round %d", i, round)
					posted = append(posted, p.post(fmt.Sprintf("w[%d].chat", to), text))
					want[to] = append(want[to], fmt.Sprintf("w[%d].chat[0]: %s", from, text))
				}
			}
			for spins := 0; len(peers[0].allHeard()) < round*each+each/2; spins++ {
				if runtime.Gosched(); spins > 1e6 { // no time passes while messages travel
					time.Sleep(time.Millisecond) // a member waits before it connects again
				}
			}
			c.Kill(leader)
			c.Leader()
			c.Start(leader)
			for _, p := range posted {
				require.NoError(t, p.Wait(Soon(t)))
			}
		}
		synctest.Wait() // for the handlers
		for rank, p := range peers {
			require.Equal(t, want[rank], p.allHeard(), "rank %d", rank)
		}
	})
}

// TestRelay_AddresseeBlinks: the receiver is cut off for less than the delivery timeout. The
// message arrives once.
func TestRelay_AddresseeBlinks(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		a := joinPeer(t, c.Client(), "w", 0, nil)
		b := joinPeer(t, c.ClientAt("far"), "w", 1, nil)
		a.say(t, "w[1].chat", "before")
		c.Network.Isolate("far")
		posted := a.post("w[1].chat", "during")
		time.Sleep(5 * time.Second)
		select {
		case <-posted.Done():
			t.Fatalf("settled: %v", posted.Err())
		default:
		}
		c.Network.Heal()
		require.NoError(t, posted.Wait(Soon(t)))
		a.say(t, "w[1].chat", "after")
		c.Eventually("all", func() bool { return len(b.allHeard()) >= 3 })
		require.Equal(t, []string{"w[0].chat[0]: before", "w[0].chat[0]: during", "w[0].chat[0]: after"}, b.allHeard())
	})
}

// TestRelay_ComesBackInTime: an undeliverable message returns to its sender within the delivery
// timeout, whether the receiver is gone or all servers are. Both members live on.
func TestRelay_ComesBackInTime(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := joinPeer(t, cl, "w", 0, nil)
		joinPeer(t, c.ClientAt("far"), "w", 1, nil)
		a.say(t, "w[1].chat", "are you there?")
		delivery := time.Duration(a.Timeouts().DeliveryNs)
		c.Network.Isolate("far")
		began := time.Now()
		back := requireBack(t, a.post("w[1].chat", "hello"))
		require.LessOrEqual(t, time.Since(began), delivery+100*time.Millisecond)
		require.True(t, back.MayHaveArrived, "it was handed to a session of which nothing was heard")

		before := c.Proc("w", 1).Proc.Incarnation
		c.Kill(c.Members...)
		began = time.Now()
		var posted []*client.Posted
		for i := range 100 {
			posted = append(posted, a.post("w[1].chat", fmt.Sprint(i)))
		}
		for _, p := range posted {
			back := requireBack(t, p)
			require.Equal(t, musterv1.Delivery_DELIVERY_UNANSWERED, back.Reason)
		}
		require.LessOrEqual(t, time.Since(began), delivery+100*time.Millisecond)
		require.NoError(t, a.Err(), "the sender goes on")
		c.Start(c.Members...)
		require.Equal(t, before, c.Proc("w", 1).Proc.Incarnation)
		require.NotEqual(t, musterv1.Health_HEALTH_CONNECTION_FAILURE, c.Health("w", 1))
		c.Heal()
		require.NoError(t, a.post("w[1].chat", "again").Wait(Soon(t)))
	})
}

// TestRelay_FinalReasonsComeAtOnce: a message that can never be delivered returns at once, with the
// reason.
func TestRelay_FinalReasonsComeAtOnce(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		agent := NewAgent()
		agent.Join(t, c, "a")
		CreateGang(t, cl, "gang", 1, 1, keep)
		c.Eventually("the program to run", func() bool { return agent.Run(0) != nil })
		a, b := joinPeer(t, cl, "w", 0, nil), joinPeer(t, cl, "w", 1, nil)
		CreateWorld(t, cl, "over", 1)
		StopWorld(t, cl, "over")
		c.AwaitStatus("over", Stopped)
		for _, test := range []struct {
			post   client.Post
			reason musterv1.Delivery
			text   string
		}{
			{client.Post{To: "nowhere[0].chat"}, musterv1.Delivery_DELIVERY_UNKNOWN_WORLD, "no world nowhere"},
			{client.Post{To: "w[5].chat"}, musterv1.Delivery_DELIVERY_UNKNOWN_PROC, "w[5] has not joined"},
			{client.Post{To: "over[0].chat"}, musterv1.Delivery_DELIVERY_ENDED, "has ended (Stopped)"},
			{client.Post{To: "gang[0].chat"}, musterv1.Delivery_DELIVERY_NOT_JOINED, "program has not joined"},
			{client.Post{To: "w[1].chat", Incarnation: b.Incarnation() - 1}, musterv1.Delivery_DELIVERY_SUPERSEDED, "now is incarnation"},
			{client.Post{To: "w[1].deaf[3]"}, musterv1.Delivery_DELIVERY_NO_HANDLER, "w[1].deaf[3]"},
			{client.Post{To: "w[1].chat", Payload: make([]byte, client.MaxPayload+1)}, musterv1.Delivery_DELIVERY_TOO_LARGE, "receiver's address"},
		} {
			began := time.Now()
			back := requireBack(t, a.Post(test.post))
			require.Less(t, time.Since(began), 500*time.Millisecond, "%v", back)
			require.Equal(t, test.reason, back.Reason, "%v", back)
			require.Contains(t, back.Error(), test.text)
			require.False(t, back.MayHaveArrived, "%v", back)
		}
		require.NoError(t, a.Post(client.Post{To: "w[1].chat", Payload: bytes.Repeat([]byte("x"), client.MaxPayload)}).Wait(Soon(t)))
		require.ErrorContains(t, a.Post(client.Post{To: "w[1]"}).Err(), "write an actor")
		require.ErrorContains(t, a.Post(client.Post{From: "no name", To: "w[1].chat"}).Err(), "from:")
		require.Equal(t, Alive, c.Health("w", 1))
	})
}

// TestRelay_SenderJoinsAgain: the sender expires and joins again while its message is in flight.
// The message arrives once.
func TestRelay_SenderJoinsAgain(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		createWorldWith(t, cl, &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 8,
			Timeouts: &musterv1.Timeouts{DeliveryNs: int64(time.Minute)},
		})
		a, b := joinPeer(t, c.ClientAt("far"), "w", 0, nil), joinPeer(t, cl, "w", 1, nil)
		before := a.Incarnation()
		c.Network.Isolate("far")
		posted := a.post("w[1].chat", "late")
		c.Eventually("the expiry", func() bool { return c.Health("w", 0) == Expired })
		c.Network.Heal()
		require.NoError(t, posted.Wait(Soon(t)))
		require.Greater(t, a.Incarnation(), before)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"w[0].chat[0]: late"}, b.allHeard())
	})
}

// TestRelay_RepliesGoBack: a reply reaches the sender of the message.
func TestRelay_RepliesGoBack(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := joinPeer(t, cl, "w", 0, nil)
		joinPeer(t, cl, "w", 1, func(cfg *client.MemberConfig) {
			cfg.Actors["echo"] = func(ctx context.Context, m client.Message) { _ = m.Reply(m.Payload).Wait(ctx) }
		})
		a.say(t, "w[1].echo", "hello")
		c.Eventually("the echo", func() bool { return len(a.allHeard()) == 1 })
		require.Equal(t, []string{"w[1].echo[0]: hello"}, a.allHeard())
	})
}

// TestRelay_StuckHandlerIsBusy: the queue of a handler that does not return is bounded. Further
// messages return to their sender, and the member keeps reporting.
func TestRelay_StuckHandlerIsBusy(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		a := joinPeer(t, cl, "w", 0, nil)
		b := joinPeer(t, cl, "w", 1, func(cfg *client.MemberConfig) {
			cfg.Actors["stuck"] = func(ctx context.Context, _ client.Message) { <-ctx.Done() }
		})
		var posted []*client.Posted
		for range 300 {
			posted = append(posted, a.Post(client.Post{To: "w[1].stuck"}))
		}
		arrived := 0
		for _, p := range posted {
			if <-p.Done(); p.Err() == nil {
				arrived++
				continue
			}
			require.Equal(t, musterv1.Delivery_DELIVERY_BUSY, requireBack(t, p).Reason)
		}
		require.Equal(t, 257, arrived, "one is being handled, 256 wait")
		time.Sleep(30 * time.Second)
		require.NoError(t, b.Err())
		require.Equal(t, Alive, c.Health("w", 1))
	})
}

func createWorldWith(t *testing.T, cl *client.Client, spec *musterv1.WorldSpec) {
	t.Helper()
	_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: spec})
	require.NoError(t, err)
}
