package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// Clients reconnect at random times within the announced window, and the members of one client
// together. No member waits longer than a quarter of its lease. Without a window there is no
// pause.
func TestSpread_Pause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, within = 200, 1500 * time.Millisecond
		longLease := &musterv1.Timeouts{LeaseNs: int64(10 * time.Second)}
		shortLease := &musterv1.Timeouts{LeaseNs: int64(400 * time.Millisecond)}
		early, late := 0, 0
		for range clients {
			c := &spread{}
			require.Zero(t, c.pause(longLease, 0), "no window was announced")
			c.setWindow(uint32(within.Milliseconds()))
			first := c.pause(longLease, 0)
			require.Equal(t, first, c.pause(longLease, 0))
			require.LessOrEqual(t, c.pause(shortLease, 0), 100*time.Millisecond)
			require.Less(t, first, within)
			if first < within/2 {
				early++
			} else {
				late++
			}
			time.Sleep(first / 2)
			require.Equal(t, first-first/2, c.pause(longLease, 0), "a member that loses its session later reconnects with the others")
			time.Sleep(within)
			require.LessOrEqual(t, c.pause(longLease, 0), within, "the next leader gets another random time")
		}
		require.Greater(t, early, clients/4)
		require.Greater(t, late, clients/4)

		c := &spread{}
		c.setWindow(1 << 31)
		require.LessOrEqual(t, c.pause(nil, 0), maxSpread)
	})
}

// A member that loses its session waits for a random time within the window that its leader
// announced.
func TestMember_ReconnectsWithinTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		n1 := f.nodes["n1"]
		n1.admit(501)
		f.lead("n1", 100, 2, "n1")
		opened := make(chan time.Time, 100)
		breaks := make(chan bool)
		n1.session = func(s *fakeSession) error {
			opened <- time.Now()
			<-s.received
			if err := s.welcome(100, 2, 500); err != nil {
				return err
			}
			if err := s.Send(&musterv1.SessionResponse{ReturnWithinMs: 2000}); err != nil {
				return err
			}
			select {
			case <-breaks:
			case <-s.Context().Done():
			}
			return nil
		}
		m := joinW(t, f.client(t, "n1"), MemberConfig{})
		waited := time.Duration(0)
		<-opened
		const times = 20
		for range times {
			synctest.Wait()
			lost := time.Now()
			breaks <- true
			waited += (<-opened).Sub(lost)
		}
		require.Greater(t, waited/times, 300*time.Millisecond)
		require.Less(t, waited/times, 2*time.Second)
		require.NoError(t, m.Leave(t.Context()))
	})
}
