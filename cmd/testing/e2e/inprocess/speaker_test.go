package inprocess

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// bareSession says hello to the leader for a member, with this nonce.
func bareSession(t *testing.T, c *Cluster, p *musterv1.ProcRef, nonce []byte) (s musterv1grpc.MemberService_SessionClient, end func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(Soon(t))
	s, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Session(ctx)
	require.NoError(t, err)
	epoch, _, _ := c.Leader().Node.System().Leading()
	require.NoError(t, s.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: &musterv1.Hello{
		Epoch: epoch, Members: []*musterv1.HelloMember{{Proc: p, Nonce: nonce}},
	}}}))
	return s, cancel
}

// receive collects what a session receives, other than empty frames, for a while.
func receive(s musterv1grpc.MemberService_SessionClient, d time.Duration) (all []*musterv1.SessionResponse, err error) {
	for began := time.Now(); time.Since(began) < d; {
		r, err := s.Recv()
		if err != nil {
			return all, err
		}
		if r.Body != nil {
			all = append(all, r)
		}
	}
	return all, nil
}

// TestSession_SpeaksForItsMembersOnly: every client can read incarnations and spawn orders. They
// let it neither end a job nor accept or receive an order for another member.
func TestSession_SpeaksForItsMembersOnly(t *testing.T) {
	t.Run("secured", func(t *testing.T) { speaksForItsMembersOnly(t, nil) })
	t.Run("open", func(t *testing.T) { speaksForItsMembersOnly(t, Open) })
}

func speaksForItsMembersOnly(t *testing.T, configure func(*node.Config)) {
	progress := func(host *musterv1.ProcRef) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Progress{Progress: &musterv1.ProgressReport{Host: host}}}
	}
	confirm := func(p *musterv1.ProcRef, order uint64) *musterv1.SessionRequest {
		return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Confirm{Confirm: &musterv1.Confirm{Proc: p, HighestOrder: order}}}
	}

	t.Run("ends no running job", func(t *testing.T) {
		Bubble(t, configure, func(t *testing.T, c *Cluster) {
			cl := c.Client()
			a, b := NewAgent().Join(t, c, "a"), NewAgent().Join(t, c, "b")
			c.LiveGang(t, cl, "w", 2, 1, nil)
			victim := c.Proc("w", 1)
			member := Join(t, cl, "other", 0)
			for name, speaker := range map[string]*musterv1.ProcRef{"a member of another world": member.Proc(), "the other host": a.Member.Proc()} {
				for _, said := range []*musterv1.SessionRequest{exitOf(victim), progress(b.Member.Proc()), confirm(b.Member.Proc(), victim.Assignment.Order+100)} {
					s, end := bareSession(t, c, speaker, c.NonceOf(speaker))
					require.NoError(t, s.Send(said))
					_, err := receive(s, time.Minute)
					require.Equal(t, musterv1.Reason_REASON_SUPERSEDED, Reason(err), "%s: %v", name, err)
					require.ErrorContains(t, err, "does not speak for")
					end()
				}
			}
			time.Sleep(5 * time.Second)
			require.Equal(t, Live, c.Status("w"))
			spawned, stopped := b.Counts()
			require.Equal(t, map[uint32]int{1: 1}, spawned)
			require.Empty(t, stopped)
			c.RequireConverged()
		})
	})

	t.Run("takes no orders of another host", func(t *testing.T) {
		Bubble(t, configure, func(t *testing.T, c *Cluster) {
			cl := c.Client()
			a := NewAgent().Join(t, c, "a")
			host := a.Member.Proc()
			c.Network.Isolate("a")
			time.Sleep(2 * time.Second) // its session has ended: only the stranger's is there
			CreateGang(t, cl, "w", 1, 1, func(u *musterv1.UpsertWorldRequest) {
				u.Spec.Exec.Variables = []*musterv1.Label{{Key: "PASSWORD", Value: "secret"}}
			})
			s, end := bareSession(t, c, host, Sixteen("guess"))
			received, err := receive(s, time.Second)
			require.NoError(t, err)
			require.Len(t, received, 2, "%v", received)
			require.NotNil(t, received[0].GetWelcome())
			require.NotNil(t, received[1].GetVerdicts(), "%v", received)
			require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, received[1].GetVerdicts().Verdicts[0].Kind)
			require.NoError(t, s.Send(confirm(host, c.View().Number)))
			_, err = receive(s, time.Minute)
			require.Equal(t, musterv1.Reason_REASON_SUPERSEDED, Reason(err), "%v", err)
			end()

			// Nor does a join with its incarnation bring them.
			_, err = c.ClientAt("thief").Join(Soon(t), client.MemberConfig{
				Key: "thief", Machine: "a", Host: NewAgent(), Offer: &musterv1.HostSpec{Slots: 1},
			})
			require.Equal(t, musterv1.Reason_REASON_ALREADY_EXISTS, client.RefusalOf(err).GetReason())
			require.NotContains(t, err.Error(), "key")

			c.Network.Heal()
			c.AwaitStatus("w", Live)
			spawned, _ := a.Counts()
			require.Equal(t, map[uint32]int{0: 1}, spawned)
		})
	})

	t.Run("nobody else leaves for it", func(t *testing.T) {
		Bubble(t, configure, func(t *testing.T, c *Cluster) {
			m := Join(t, c.Client(), "w", 0)
			_, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Leave(Soon(t), &musterv1.LeaveRequest{
				Proc: m.Proc(), Nonce: Sixteen("guess"),
			})
			require.Equal(t, musterv1.Reason_REASON_SUPERSEDED, Reason(err), "%v", err)
			time.Sleep(5 * time.Second)
			require.NoError(t, m.Err())
		})
	})
}

// TestSession_Progress: the state accepts the progress of ranks that run on the host. The host must
// end a program that belongs to no rank.
func TestSession_Progress(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		a := NewAgent().Join(t, c, "a")
		c.LiveGang(t, c.Client(), "w", 1, 1, nil)
		rank := c.Proc("w", 0)
		s, end := bareSession(t, c, a.Member.Proc(), c.NonceOf(a.Member.Proc()))
		defer end()
		for _, order := range []uint64{rank.Assignment.Order, rank.Assignment.Order - 1} {
			require.NoError(t, s.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Progress{Progress: &musterv1.ProgressReport{
				Host: a.Member.Proc(), Ranks: []*musterv1.RankProgress{{Proc: rank.Proc, Order: order, Step: 7}},
			}}}))
			time.Sleep(time.Second)
		}
		received, err := receive(s, time.Second)
		require.NoError(t, err)
		var verdicts []*musterv1.Verdict
		answers := uint64(0)
		for _, r := range received {
			verdicts = append(verdicts, r.GetVerdicts().GetVerdicts()...)
			answers = max(answers, r.GetAppliedAnswers())
		}
		require.EqualValues(t, 2, answers)
		require.Len(t, verdicts, 1)
		require.Equal(t, rank.Assignment.Order-1, verdicts[0].HeldOrder)
		c.RequireConverged()
	})
}

// TestSession_EarlierOneGetsItsOrdersBack: a second session of a member takes its orders. When it
// ends, the first session gets them again.
func TestSession_EarlierOneGetsItsOrdersBack(t *testing.T) {
	for _, nonce := range []string{"member", "stranger"} {
		for _, stopsFirst := range []bool{true, false} {
			t.Run(fmt.Sprintf("second of a %s, stopped first %t", nonce, stopsFirst), func(t *testing.T) {
				OneNode(t, nil, func(t *testing.T, c *Cluster) {
					cl := c.Client()
					CreateWorld(t, cl, "w", 1)
					j, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Join(Soon(t), &musterv1.JoinRequest{
						World: "w", Key: "k", Nonce: Sixteen("member"), Issued: c.View().Number,
					})
					require.NoError(t, err)
					first, end := bareSession(t, c, j.Proc, Sixteen("member"))
					defer end()
					time.Sleep(time.Second)
					_, endSecond := bareSession(t, c, j.Proc, Sixteen(nonce))
					time.Sleep(time.Second)
					if stopsFirst {
						StopWorld(t, cl, "w")
						time.Sleep(time.Second)
					}
					endSecond()
					time.Sleep(time.Second)
					if !stopsFirst {
						StopWorld(t, cl, "w")
					}
					received, err := receive(first, 5*time.Second)
					require.NoError(t, err)
					require.NotNil(t, received[len(received)-1].GetOrder().GetStop(), "%v", received)
				})
			})
		}
	}
}
