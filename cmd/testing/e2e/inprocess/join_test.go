package inprocess

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// TestJoin_BeforeTheWorldIsCreated: a member may join a world that nobody has created. Every node
// shows it as soon as it has joined, and other members can post to it. The world goes with its last
// member.
func TestJoin_BeforeTheWorldIsCreated(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		arrived := make(chan client.Message, 2)
		m := JoinWith(t, cl, client.MemberConfig{
			World: "w", Address: "tcp:10.0.0.1:4000",
			Actors: map[string]client.MessageHandler{"proc[0][9999]": func(_ context.Context, m client.Message) { arrived <- m }},
		})
		for _, node := range c.Members {
			v, err := musterv1grpc.NewSystemServiceClient(c.Conn(node)).View(Soon(t), &musterv1.ViewRequest{})
			require.NoError(t, err)
			require.Len(t, v.Worlds, 1)
			w := v.Worlds[0]
			require.Equal(t, AwaitingCreation, w.Condition.Status)
			require.Nil(t, w.Spec)
			require.Equal(t, m.Proc().String(), w.Procs[0].Proc.String())
			require.Equal(t, Alive, w.Procs[0].Health)
		}
		address, err := cl.Cluster().Address(Soon(t), "w", 0)
		require.NoError(t, err)
		require.Equal(t, "tcp:10.0.0.1:4000", address)

		user := JoinWith(t, cl, client.MemberConfig{World: "user", Rank: 7, Mode: musterv1.Mode_MODE_DETACHED})
		require.NoError(t, user.Post(client.Post{To: "w[0].proc[0][9999]", Payload: []byte("123")}).Wait(Soon(t)))
		message := <-arrived
		require.Equal(t, "123", string(message.Payload))
		require.Equal(t, "user[7]", message.From.String())
		require.Equal(t, user.Incarnation(), message.FromIncarnation)
		require.Equal(t, "w[0].proc[0][9999]", message.To.String())

		require.NoError(t, m.Leave(Soon(t)))
		require.Empty(t, c.View().Worlds)
	})
}

// TestJoin_WaitsForACluster: a join without any server returns an error at its deadline, and one
// with time left succeeds as soon as there is a cluster.
func TestJoin_WaitsForACluster(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		for _, n := range c.Members {
			c.Kill(n)
		}
		began := time.Now()
		_, err := cl.Join(Within(t, 5*time.Second), client.MemberConfig{World: "w", Key: "key"})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, client.ErrNoAnswer)
		require.Equal(t, 5*time.Second, time.Since(began))
		joined := make(chan error, 1)
		go func() {
			_, err := cl.Join(Soon(t), client.MemberConfig{World: "w", Key: "key"})
			joined <- err
		}()
		time.Sleep(50 * time.Second)
		require.Empty(t, joined)
		for _, n := range c.Members {
			c.Start(n)
		}
		began = time.Now()
		require.NoError(t, <-joined)
		require.Less(t, time.Since(began), 10*time.Second)
	})
}

// TestJoin_RankHasOneHolder: a join for a rank that another process holds is refused, names the
// holder and leaves no trace. With TakeOver it succeeds, and the earlier holder ends.
func TestJoin_RankHasOneHolder(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		holder := JoinWith(t, cl, client.MemberConfig{World: "w", Address: "tcp:holder:1"})
		other := client.MemberConfig{World: "w", Key: "other", Machine: "elsewhere", Address: "tcp:other:1"}
		_, err := c.Client().Join(Soon(t), other)
		require.Equal(t, musterv1.Reason_REASON_ALREADY_EXISTS, Reason(err))
		require.ErrorContains(t, err, `machine "machine"`)
		require.NoError(t, holder.Err())
		require.Equal(t, "tcp:holder:1", c.Proc("w", 0).Address)
		other.TakeOver = true
		JoinWith(t, c.Client(), other)
		<-holder.Done()
		require.Equal(t, "tcp:other:1", c.Proc("w", 0).Address)
	})
}

// TestJoin_HolderIsNotBackYet: the holder of a rank loses its network for 2.1 s, in some cases
// together with the leader. Another process that asks for the rank all the time is refused every
// time.
func TestJoin_HolderIsNotBackYet(t *testing.T) {
	for name, story := range map[string]struct {
		host, leaderDies bool
	}{
		"worker":              {false, false},
		"host, leader change": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) {
				rival := c.ClientAt("other")
				config := func(key string) client.MemberConfig {
					if story.host {
						return client.MemberConfig{Key: key, Machine: "a", Host: NewAgent(), Offer: &musterv1.HostSpec{Slots: 1}}
					}
					return client.MemberConfig{World: "w", Key: key, Machine: key}
				}
				holder := JoinWith(t, c.ClientAt("holder"), config("holder"))
				before := holder.Incarnation()
				time.Sleep(5 * time.Second)

				c.Network.Isolate("holder")
				if story.leaderDies {
					c.Kill(c.Leader())
					c.Leader()
				}
				began, back := time.Now(), false
				for time.Since(began) < 12*time.Second { // longer than a lease
					if !back && time.Since(began) >= 2100*time.Millisecond {
						c.Network.Heal()
						back = true
					}
					_, err := rival.Join(Soon(t), config("other"))
					require.Equal(t, musterv1.Reason_REASON_ALREADY_EXISTS, Reason(err), "%v after the cut: %v", time.Since(began), err)
					time.Sleep(100 * time.Millisecond)
				}
				require.NoError(t, holder.Err())
				require.Equal(t, before, holder.Incarnation())
			})
		})
	}
}

// TestJoin_DelayedCopyDoesNotSupersede: a copy of an earlier join arrives after another process has
// taken the rank. It neither removes that process nor brings back a member that has left.
func TestJoin_DelayedCopyDoesNotSupersede(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		members := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader()))
		join := func(nonce string, issued uint64) (*musterv1.JoinResponse, error) {
			return members.Join(Soon(t), &musterv1.JoinRequest{World: "w", Key: "m1", Machine: "m1", Nonce: Sixteen(nonce), Issued: issued})
		}
		first, err := join("first", 0)
		require.NoError(t, err)
		second, err := join("second", first.Number)
		require.NoError(t, err)
		require.Greater(t, second.Proc.Incarnation, first.Proc.Incarnation)

		again, err := join("second", first.Number)
		require.NoError(t, err, "the current nonce again is the same join")
		require.Equal(t, second.Proc.Incarnation, again.Proc.Incarnation)

		_, err = join("first", 0)
		require.Equal(t, musterv1.Reason_REASON_STALE, Reason(err), "a copy of the first join")
		require.Greater(t, client.RefusalOf(err).GetNumber(), second.Proc.Incarnation)

		for i, removed := range []bool{true, false} {
			left, err := members.Leave(Soon(t), &musterv1.LeaveRequest{Proc: second.Proc, Nonce: Sixteen("second")})
			require.NoError(t, err)
			require.Equal(t, removed, left.Removed, "leave %d", i)
		}
		_, err = join("second", first.Number)
		require.Equal(t, musterv1.Reason_REASON_STALE, Reason(err), "the world went with its last member")
	})
}

// TestSession_EarlierIncarnationIsIgnored: an earlier incarnation of a rank reports a failure,
// answers a stop and leaves. None of it changes the current incarnation, nor do messages that
// arrive twice or in the wrong order.
func TestSession_EarlierIncarnationIsIgnored(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 1)
		old := JoinMute(t, c, &musterv1.JoinRequest{World: "w", Key: "old"})
		fresh := JoinMute(t, c, &musterv1.JoinRequest{World: "w", Key: "fresh", TakeOver: true})
		calls := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader()))
		left, err := calls.Leave(Soon(t), &musterv1.LeaveRequest{Proc: old, Nonce: Sixteen("old")})
		require.NoError(t, err)
		require.False(t, left.Removed)

		s, end := bareSession(t, c, fresh, Sixteen("fresh"))
		defer end()
		oldSession, endOld := bareSession(t, c, old, Sixteen("old"))
		defer endOld()
		require.NoError(t, oldSession.Send(failureOf(old, &musterv1.FailedActor{Actor: "loader", Cause: "disk gone"})))
		received, _ := receive(oldSession, time.Second)
		require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, received[1].GetVerdicts().Verdicts[0].Kind)
		for _, seq := range []uint64{2, 1, 2} {
			require.NoError(t, s.Send(reportOf(&musterv1.SessionReport{Seq: seq})))
		}
		operation := StopWorld(t, c.Client(), "w")
		_ = oldSession.Send(stopResultOf(old, operation))
		received, err = receive(s, time.Second)
		require.NoError(t, err, "the session goes on")
		for _, r := range received {
			require.Nil(t, r.GetVerdicts(), "%v", r)
		}
		p := c.Proc("w", 0)
		require.Equal(t, fresh.Incarnation, p.Proc.Incarnation)
		require.Equal(t, Alive, p.Health)
		require.Empty(t, p.FailedActors)
		require.Equal(t, Stopping, c.Status("w"))
	})
}
