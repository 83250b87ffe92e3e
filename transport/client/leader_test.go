package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

func TestLeader_IgnoresOlderTerms(t *testing.T) {
	var l leader
	require.True(t, l.observe(&musterv1.LeaderHint{Address: "n1", Epoch: 5, RaftTerm: 7}))
	require.False(t, l.observe(&musterv1.LeaderHint{Address: "n2", Epoch: 5, RaftTerm: 6}))
	require.False(t, l.observe(&musterv1.LeaderHint{Address: "n2", Epoch: 4, RaftTerm: 9}))
	require.False(t, l.observe(&musterv1.LeaderHint{Epoch: 9, RaftTerm: 9}), "no address")
	require.Equal(t, "n1", l.address())
	l.setSuspect("n2", true)
	require.Equal(t, "n1", l.address())
	l.setSuspect("n1", true)
	require.Empty(t, l.address())
	require.False(t, l.observe(&musterv1.LeaderHint{Address: "n1", Epoch: 5, RaftTerm: 7}))
	require.Empty(t, l.address(), "an old hint of another server must not clear the suspicion")
	require.True(t, l.observe(&musterv1.LeaderHint{Address: "n3", Epoch: 6, RaftTerm: 1}))
	require.Equal(t, "n3", l.address())
}

// Two nodes name different leaders. The client queries the newer one, whose address it has just
// learned.
func TestFindLeader_NewestTermWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2", "n3")
		f.lead("n1", 5, 7, "n1")
		f.lead("n3", 5, 8, "n2", "n3")
		hint, confirmed := f.client(t, "n1", "n2").findLeader(t.Context(), newestLeader)
		require.True(t, confirmed)
		require.Equal(t, "n3", hint.GetAddress())
	})
}

// If the last leader confirms that it still leads, no other server is queried. A leader with an
// older term than the newest known one is ignored.
func TestFindLeader_LastLeaderFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n2", 5, 7, "n1", "n2")
		c := f.client(t, "n1", "n2")
		c.leader.observe(&musterv1.LeaderHint{Address: "n2", Epoch: 5, RaftTerm: 7})
		_, confirmed := c.findLeader(t.Context(), anyLeader)
		require.True(t, confirmed)
		require.Zero(t, f.dials["n1"])

		c.leader.observe(&musterv1.LeaderHint{Address: "n1", Epoch: 5, RaftTerm: 9})
		hint, confirmed := c.findLeader(t.Context(), newestLeader)
		require.Nil(t, hint)
		require.False(t, confirmed)
	})
}

// A leader that others name, but that does not answer, is returned as not confirmed.
func TestFindLeader_DeadLeaderIsNotConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		f.lead("gone", 5, 7, "n1")
		hint, confirmed := f.client(t, "n1").findLeader(t.Context(), newestLeader)
		require.Equal(t, "gone", hint.GetAddress())
		require.False(t, confirmed)
	})
}

// The old leader accepts queries and answers none while the others elect a new one.
func TestFindLeader_DoesNotWaitForAHungLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.nodes["n1"].hangs.Store(true)
		c := f.client(t, "n1", "n2")
		c.leader.observe(&musterv1.LeaderHint{Address: "n1", Epoch: 1, RaftTerm: 1})
		began := time.Now()
		hint, _ := c.findLeader(t.Context(), newestLeader)
		require.Nil(t, hint)
		require.Equal(t, newestLeader.rest, time.Since(began))

		f.lead("n2", 1, 2, "n2")
		hint, confirmed := c.findLeader(t.Context(), newestLeader)
		require.True(t, confirmed)
		require.Equal(t, "n2", hint.GetAddress())
		require.Equal(t, newestLeader.rest+newestLeader.objections, time.Since(began))
	})
}

func TestFindLeader_NoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := f.client(t, "n1").Cluster().FindLeader(ctx)
		require.ErrorContains(t, err, "no server knows of a leader")
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// If a refusal names the leader, the next attempt goes there without a pause, and so do later
// calls.
func TestCall_FollowsTheNamedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		var asked timeline
		f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			asked.add("n1")
			return nil, rpcstatus.Error(&musterv1.Refusal{
				Reason: musterv1.Reason_REASON_NOT_LEADER, Message: "n2 leads",
				Leader: &musterv1.LeaderHint{Address: "n2", Epoch: 1, RaftTerm: 4},
			})
		}
		f.nodes["n2"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			asked.add("n2")
			return &musterv1.UpsertWorldResponse{}, nil
		}
		c := f.client(t, "n1")
		began := time.Now()
		for range 2 {
			_, err := c.Cluster().UpsertWorld(t.Context(), upsert("a"))
			require.NoError(t, err)
		}
		require.Equal(t, []string{"n1", "n2", "n2"}, asked.all())
		require.Zero(t, time.Since(began), "virtual time passed, so there was a pause")
	})
}

// A call to a hung leader is sent to the next leader soon after its election, long before the
// attempt times out.
func TestCall_HungLeaderIsReplacedOnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 1, 1, "n1", "n2")
		over := make(chan struct{})
		f.nodes["n1"].hangs.Store(true)
		f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			<-over
			return nil, errNotFaked
		}
		f.nodes["n2"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			return &musterv1.UpsertWorldResponse{Number: 7}, nil
		}
		c := f.client(t, "n1", "n2")
		require.True(t, c.follow(f.nodes["n1"].known()))
		const elected = 500 * time.Millisecond
		time.AfterFunc(elected, func() { f.lead("n2", 1, 2, "n2") })
		began := time.Now()
		answer, err := c.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{})
		close(over)
		require.NoError(t, err)
		require.Equal(t, uint64(7), answer.GetNumber())
		require.Less(t, time.Since(began), elected+2*longestHang)
	})
}

// When the connection to the leader breaks, the client finds the next one within milliseconds of
// its election. The test repeats that, because pauses are random.
func TestCall_DeadLeaderIsReplacedOnElection(t *testing.T) {
	for range 20 {
		synctest.Test(t, loseLeader)
	}
}

func loseLeader(t *testing.T) {
	f := newFakes(t, "n1", "n2", "n3")
	f.lead("n1", 1, 1, "n1", "n2", "n3")
	f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
		return nil, status.Error(codes.Unavailable, "gone")
	}
	none := func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "nobody leads")
	}
	f.nodes["n3"].upsert = none
	f.nodes["n2"].upsert = func(q *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
		if f.nodes["n2"].known().GetAddress() != "n2" {
			return none(q)
		}
		return &musterv1.UpsertWorldResponse{Number: 7}, nil
	}
	c := f.client(t, "n1", "n2", "n3")
	require.True(t, c.follow(f.nodes["n1"].known()))
	const elected = 50 * time.Millisecond
	time.AfterFunc(elected, func() { f.lead("n2", 1, 2, "n2", "n3") })
	began := time.Now()
	_, err := c.Cluster().UpsertWorld(t.Context(), &musterv1.UpsertWorldRequest{})
	require.NoError(t, err)
	require.Less(t, time.Since(began), elected+elected/2)
}

// During an election a server can name the old leader with the new term. Calls to that node
// succeed, since it forwards them, but sessions need the real leader.
func TestMember_WrongLeaderOfTheTermIsCorrected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n2", 100, 3, "n1", "n2")
		f.nodes["n1"].admit(501)
		f.nodes["n1"].session = func(s *fakeSession) error {
			return s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Redirect{Redirect: f.nodes["n1"].known()}})
		}
		var sessions timeline
		f.nodes["n2"].session = func(s *fakeSession) error {
			sessions.add("n2")
			return s.serve(100, 3, nil)
		}
		c := f.client(t, "n1", "n2")
		c.follow(&musterv1.LeaderHint{Node: "n1", Address: "n1", Epoch: 100, RaftTerm: 3})
		joinW(t, c, MemberConfig{})
		for range 1000 {
			c.leader.setSuspect("n1", false) // as a call does
			time.Sleep(time.Millisecond)
		}
		require.Len(t, sessions.all(), 1)
	})
}

// A call that hangs moves to the leader n2, long before its attempt times out.
func TestCall_HungAttemptMovesToTheLeader(t *testing.T) {
	for name, test := range map[string]struct {
		suspect, first string
		term           uint64
	}{
		"the leader is suspect":             {suspect: "n2", term: 2, first: "n1"},
		"the node that forwards is elected": {suspect: "n1", term: 1, first: "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakes(t, "n1", "n2")
				f.lead("n2", 1, 2, "n2")
				f.nodes["n1"].hangs.Store(true)
				began := time.Now()
				for address, node := range f.nodes {
					node.upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
						if address == "n1" || time.Since(began) == 0 {
							<-t.Context().Done()
						}
						return &musterv1.UpsertWorldResponse{}, nil
					}
				}
				c := f.client(t, test.first, test.suspect)
				c.observeNumber(1)
				c.follow(&musterv1.LeaderHint{Node: test.suspect, Address: test.suspect, Epoch: 1, RaftTerm: test.term})
				c.leader.setSuspect(test.suspect, true)
				_, err := c.Cluster().UpsertWorld(t.Context(), upsert("a"))
				require.NoError(t, err)
				require.Less(t, time.Since(began), 2*firstHang)
			})
		})
	}
}

// A new client knows no leader, and writes through the follower n1. If it left that attempt only
// because it is slow, it could no longer tell that a refused request has had no effect.
func TestCall_WriteWaitsForAFollowerThatForwards(t *testing.T) {
	for name, test := range map[string]struct {
		takes, elected, within time.Duration
		successor              string
		unknown                bool
	}{
		"slow":           {takes: 900 * time.Millisecond, elected: time.Hour, within: 900 * time.Millisecond},
		"it hangs":       {takes: time.Hour, elected: time.Hour, within: 1400 * time.Millisecond, unknown: true},
		"another leader": {takes: time.Hour, elected: 300 * time.Millisecond, successor: "n3", within: 500 * time.Millisecond, unknown: true},
		"it is elected":  {takes: time.Hour, elected: 300 * time.Millisecond, successor: "n1", within: 500 * time.Millisecond, unknown: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakes(t, "n1", "n2", "n3")
				f.lead("n2", 1, 1, "n1", "n2", "n3")
				for address, node := range f.nodes {
					node.upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
						if address == "n1" && node.known().GetAddress() != "n1" {
							_ = sleep(t.Context(), test.takes)
						}
						return nil, rpcstatus.New(musterv1.Reason_REASON_INVALID, "no")
					}
				}
				defer time.AfterFunc(test.elected, func() { f.lead(test.successor, 1, 2, "n1", "n3") }).Stop()
				c, began := f.client(t, "n1"), time.Now()
				c.observeNumber(1)
				_, err := c.Cluster().UpsertWorld(t.Context(), upsert("a"))
				require.Equal(t, musterv1.Reason_REASON_INVALID, RefusalOf(err).GetReason())
				require.Equal(t, test.unknown, OutcomeUnknown(err))
				require.LessOrEqual(t, time.Since(began), test.within)
			})
		})
	}
}
