package peers

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHeartbeats_ArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 50 * time.Millisecond
		transport := &Transport{network: &Network{cfg: Config{Heartbeat: interval}}}
		delay := func() time.Duration {
			began := time.Now()
			transport.paceHeartbeat("a")
			return time.Since(began)
		}
		require.Zero(t, delay(), "the follower has never responded")
		transport.acks.record("a", 0)
		time.Sleep(20 * time.Millisecond)
		require.Equal(t, 30*time.Millisecond, delay())
		require.Zero(t, delay(), "it has not responded in this interval")

		transport.acks.record("a", 0)
		time.AfterFunc(time.Millisecond, func() { transport.BeginRound() })
		require.Equal(t, time.Millisecond, delay(), "a read ends the delay")
		transport.acks.record("a", 1)
		require.Zero(t, delay(), "the read may need another heartbeat")
	})
}
