package inprocess

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
)

func TestPMI_AHostReachesOnlyItsOwnWorlds(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		cl, a := c.Client(), joinExecHost(t, c, "a")
		c.LiveGang(t, cl, "ours", 8, 8, nil)
		b := joinExecHost(t, c, "b")
		c.LiveGang(t, cl, "theirs", 1, 1, nil)
		ours, theirs := a.Run(0), b.Run(0)

		// From here on this session speaks for host b.
		session, err := musterv1grpc.NewMemberServiceClient(c.Conn(c.Leader())).Session(Soon(t))
		require.NoError(t, err)
		hello, proc := helloOf(b.Member.Proc()), b.Member.Proc()
		member := hello.GetHello().Members[0]
		member.Nonce, member.HighestOrder, member.Held, member.Features = c.NonceOf(proc), theirs.Number, []uint64{theirs.Number}, b.Offer.Features
		hello.GetHello().Epoch, _, _ = c.Leader().Node.System().Leading()
		require.NoError(t, session.Send(hello))
		report := func(id uint64, as *musterv1.ProcRef, order uint64, of *musterv1.SpawnOrder) {
			require.NoError(t, session.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Pmi{Pmi: &musterv1.PMIReport{
				Host: as, Id: id, Generation: of.GetGeneration(), Cursor: &musterv1.PMICursor{},
				Ranks: []*musterv1.PMIRank{{Rank: of.GetProc().GetRank(), Order: order, Entered: 1}},
			}}}))
		}
		next := func() (reply *musterv1.PMIReply) {
			for reply == nil {
				r, err := session.Recv()
				require.NoError(t, err)
				reply = r.GetPmi()
			}
			return reply
		}
		report(1, a.Member.Proc(), ours.Number, ours.Order)
		report(2, proc, ours.Number, ours.Order)
		report(3, proc, theirs.Number, theirs.Order)
		refused := next()
		require.EqualValues(t, 2, refused.GetId(), "a report in the name of another host is dropped")
		require.Contains(t, refused.GetFailure(), "not part of the present attempt")
		require.Equal(t, "(vector,(0,1,1))", string(next().GetKeys()[0].GetValue()))
	})
}
