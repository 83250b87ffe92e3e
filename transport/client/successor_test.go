package client

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

// silentFleet returns three nodes. n1 admits a member with that lease, announces a fleet of
// 4,096, and sends nothing more. The counter has its sessions.
func silentFleet(t *testing.T, lease time.Duration) (*fakes, *atomic.Int64) {
	all := []string{"n1", "n2", "n3"}
	f, sessions := newFakes(t, all...), &atomic.Int64{}
	f.lead("n1", 100, 2, all...)
	f.nodes["n1"].join = func(req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
		answer := joined(req, 501)
		answer.Timeouts.LeaseNs, answer.Timeouts.DeliveryNs = int64(lease), int64(30*time.Second)
		return answer, nil
	}
	f.nodes["n1"].session = func(s *fakeSession) error {
		sessions.Add(1)
		_ = s.Send(&musterv1.SessionResponse{ReturnWithinMs: 614})
		_ = s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Welcome{
			Welcome: &musterv1.Welcome{Epoch: 100, RaftTerm: 2, Servers: all, MachineVersion: version.Current},
		}})
		<-s.Context().Done()
		return nil
	}
	return f, sessions
}

// awaitsSession makes a node serve the next term. The channel gets the time of each session.
func (n *fakeNode) awaitsSession() <-chan time.Time {
	opened := make(chan time.Time, 10)
	n.session = func(s *fakeSession) error {
		opened <- time.Now()
		return s.serve(100, 3, nil)
	}
	return opened
}

func TestMember_AsksOneFollowerAboutABusyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, sessions := silentFleet(t, 30*time.Second)
		joinW(t, f.client(t, "n1"), MemberConfig{})
		asked := func(within time.Duration) []int64 {
			time.Sleep(within)
			return []int64{f.nodes["n1"].asked.Swap(0), f.nodes["n2"].asked.Swap(0), f.nodes["n3"].asked.Swap(0)}
		}
		asked(2 * time.Second)
		require.Equal(t, []int64{0, 0, 0}, asked(3*time.Second))
		require.Equal(t, []int64{0, 1, 0}, asked(5*time.Second))
		require.Equal(t, []int64{1, 1, 1}, asked(5*time.Second), "that follower may be wrong")
		require.EqualValues(t, 1, sessions.Load())
	})
}

func TestMember_LeavesAHungLeaderAndAHungFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := silentFleet(t, 30*time.Second)
		opened, began := f.nodes["n3"].awaitsSession(), time.Now()
		joinW(t, f.client(t, "n1"), MemberConfig{})
		time.Sleep(2 * time.Second)
		f.nodes["n1"].hangs.Store(true)
		f.nodes["n2"].hangs.Store(true)
		f.lead("n3", 100, 3, "n3")
		require.WithinRange(t, <-opened, began, began.Add(slowPaceMargin*3/5))
	})
}

// The election may take longer than the server waits for it.
func TestMember_SearchesAfterARefusedGuess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := silentFleet(t, 30*time.Second)
		opened := f.nodes["n3"].awaitsSession()
		f.nodes["n2"].session = func(*fakeSession) error {
			f.lead("n3", 100, 3, "n3")
			return rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "an election")
		}
		joinW(t, f.client(t, "n1"), MemberConfig{})
		time.Sleep(2 * time.Second)
		f.nodes["n1"].server.Stop()
		time.Sleep(slowPaceMargin / 2)
		require.Len(t, opened, 1)
	})
}

// The leader lives, so the cluster's clock runs.
func TestMember_ReturnsWithinTheShortestLeaseOfTheSlowPace(t *testing.T) {
	for i := range 10 {
		synctest.Test(t, func(t *testing.T) {
			f, sessions := silentFleet(t, slowPaceMargin+defaultInterval)
			f.nodes["n2"].session = func(s *fakeSession) error {
				var term, wait int
				_, _ = fmt.Sscan(metadata.ValueFromIncomingContext(s.Context(), rpcstatus.SuccessorKey)[0], &term, &wait)
				_ = sleep(s.Context(), time.Duration(wait)*time.Millisecond)
				return rpcstatus.New(musterv1.Reason_REASON_NOT_LEADER, "n1 still leads")
			}
			m, breaks := joinW(t, f.client(t, "n1"), MemberConfig{}), i > 0
			const left = 3500 * time.Millisecond
			if time.Sleep(time.Until(m.Lease()) - left); breaks {
				f.network.Reset("n1")
			}
			time.Sleep(left)
			require.EqualValues(t, 2, sessions.Load(), "the stream is stuck; its connection breaks: %v", breaks)
		})
	}
}

// A server closes a connection that shows no credential within seconds.
func TestStandby_CallsAServerThatReturnsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.network.Refuse("client", "n2")
		c := f.client(t, "n1", "n2")
		c.servers.redialMs.Store(uint32(maxRedialWindow.Milliseconds()))
		c.standBy([]string{"n1", "n2"})
		time.Sleep(2 * maxRedialWindow)
		f.network.Heal()
		require.Eventually(t, func() bool { return c.servers.isConnected("n2") }, 2*maxRedialWindow, time.Second)
		synctest.Wait()
		require.EqualValues(t, 1, f.nodes["n2"].asked.Load())
	})
}
