package client

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// The leader sends nothing for 750 ms, but keeps its connections open. The member finds the new
// leader and stays with it.
func TestMember_SilentLeaderIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 100, 2, "n1", "n2")
		f.nodes["n1"].admit(501)
		var once sync.Once
		f.nodes["n1"].session = func(s *fakeSession) error {
			once.Do(func() {
				time.AfterFunc(500*time.Millisecond, func() { f.lead("n2", 100, 3, "n2") })
			})
			if err := s.welcome(100, 2, 500); err != nil {
				return err
			}
			<-s.Context().Done()
			return nil
		}
		moved := make(chan time.Time, 10)
		f.nodes["n2"].session = func(s *fakeSession) error {
			moved <- time.Now()
			return s.serve(100, 3, nil)
		}
		began := time.Now()
		m := joinW(t, f.client(t, "n1", "n2"), MemberConfig{})
		require.WithinRange(t, <-moved, began.Add(maxSilence), began.Add(maxSilence+200*time.Millisecond))
		time.Sleep(3 * time.Second)
		require.Empty(t, moved, "the new session did not last")
		require.NoError(t, m.Leave(t.Context()))
	})
}

// A member returns to a leader that answers far later than its followers. It knows that leader only
// from them.
func TestMember_ReturnsToADistantLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 100, 2, "n1", "n2")
		leader := f.nodes["n1"]
		leader.admit(501)
		returned := make(chan bool, 10)
		leader.session = func(s *fakeSession) error {
			isFirst := leader.delayNs.Swap(int64(400*time.Millisecond)) == 0
			if isFirst {
				return s.welcome(100, 2, 500)
			}
			returned <- true
			return s.serve(100, 2, nil)
		}
		f.nodes["n2"].session = func(*fakeSession) error { return nil }
		c := f.client(t, "n2")
		c.servers.next("") // as for a first call, which has named the leader
		c.follow(leader.known())
		joinW(t, c, MemberConfig{})
		time.Sleep(3 * time.Second)
		require.Len(t, returned, 1)
	})
}

// A slow leader keeps its sessions while it confirms that it leads, because new sessions would
// make it slower. A session that receives nothing for much longer is replaced.
func TestMember_SlowLeaderKeepsItsSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 100, 2, "n1", "n2")
		f.nodes["n1"].admit(501)
		opened := make(chan time.Time, 10)
		slow := make(chan bool)
		f.nodes["n1"].session = func(s *fakeSession) error {
			opened <- time.Now()
			<-s.received
			if err := s.welcome(100, 2, 500); err != nil {
				return err
			}
			select {
			case <-slow:
			case <-s.Context().Done():
				return nil
			}
			return s.serve(100, 2, nil)
		}
		c := f.client(t, "n1", "n2")
		c.follow(f.nodes["n1"].known())
		joinW(t, c, MemberConfig{})
		<-opened
		time.Sleep(2 * time.Second)
		slow <- true
		time.Sleep(3 * time.Second)
		require.Empty(t, opened, "the slow leader lost its session")

		alone := f.client(t, "n1", "n2")
		joinW(t, alone, MemberConfig{}) // nothing is received over its connection
		first := <-opened
		require.WithinRange(t, <-opened, first.Add(maxSilences*maxSilence), first.Add(maxSilences*(maxSilence+200*time.Millisecond)))
		require.NoError(t, alone.Close())

		stuck := joinW(t, c, MemberConfig{}) // only the session of the first member works
		first = <-opened
		lease := time.Duration(stuck.Timeouts().GetLeaseNs())
		require.WithinRange(t, <-opened, first.Add(lease), first.Add(lease+testInterval+maxSilence))
	})
}

// Members that lose their leader at once share the searches for the next one.
func TestMember_SearchesAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const members = 64
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 100, 2, "n1", "n2")
		f.nodes["n1"].admit(501)
		f.nodes["n1"].session = func(s *fakeSession) error {
			<-s.received
			_ = s.welcome(100, 2, 500)
			<-s.Context().Done()
			return nil
		}
		moved := make(chan struct{}, 10*members)
		f.nodes["n2"].session = func(s *fakeSession) error {
			moved <- struct{}{}
			return s.serve(100, 3, nil)
		}
		c := f.client(t, "n1", "n2")
		c.follow(f.nodes["n1"].known())
		for range members {
			joinW(t, c, MemberConfig{})
		}
		f.nodes["n1"].hangs.Store(true)
		before := f.nodes["n2"].asked.Load()
		time.AfterFunc(maxSilence+100*time.Millisecond, func() { f.lead("n2", 100, 3, "n2") })
		for range members {
			<-moved
		}
		asked := f.nodes["n2"].asked.Load() - before
		require.Positive(t, asked)
		require.Less(t, asked, int64(members/4))
	})
}

// A member ignores the verdicts of a leader with an older term than the newest known one.
func TestMember_OlderLeaderIsNotObeyed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.lead("n1", 100, 2, "n1", "n2")
		f.nodes["n1"].admit(501)
		f.nodes["n1"].session = func(s *fakeSession) error {
			<-s.received
			_ = s.welcome(100, 2, 500)
			_ = s.verdict(me(501), musterv1.Verdict_KIND_SUPERSEDED, 0)
			<-s.Context().Done()
			return nil
		}
		f.nodes["n2"].session = func(s *fakeSession) error { return s.serve(100, 3, nil) }
		c := f.client(t, "n1", "n2")
		c.leader.observe(&musterv1.LeaderHint{Address: "n2", Epoch: 100, RaftTerm: 3})
		c.leader.setSuspect("n2", true)
		f.nodes["n2"].admit(501)
		m := joinW(t, c, MemberConfig{})
		time.AfterFunc(10*time.Second, func() { f.lead("n2", 100, 3, "n1", "n2") })
		time.Sleep(9 * time.Second)
		require.NoError(t, m.Err())
		time.Sleep(3 * time.Second)
		require.True(t, m.Lease().After(time.Now()), "it did not find the newer leader")
		require.NoError(t, m.Leave(t.Context()))
	})
}

// A follower redirects the member to the leader.
func TestMember_Redirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		f.nodes["n1"].admit(501)
		f.lead("n1", 100, 2, "n1") // although n2 leads
		f.nodes["n1"].session = func(s *fakeSession) error {
			return s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Redirect{
				Redirect: &musterv1.LeaderHint{Address: "n2", Epoch: 100, RaftTerm: 3},
			}})
		}
		arrived := make(chan bool, 1)
		f.nodes["n2"].session = func(s *fakeSession) error {
			arrived <- true
			return s.serve(100, 3, nil)
		}
		m := joinW(t, f.client(t, "n1"), MemberConfig{})
		<-arrived
		require.NoError(t, m.Leave(t.Context()))
	})
}
