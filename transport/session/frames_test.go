package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// TestConnection_TakesTurns: the streams of a connection send frames in turn, one frameInterval
// after the last message.
func TestConnection_TakesTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connection{}
		began := time.Now()
		streams := []*stream{{out: newOutbox(&budget{})}, {out: newOutbox(&budget{})}, {out: newOutbox(&budget{})}}
		due := func() (all []int) {
			synctest.Wait()
			for i, s := range streams {
				if s.out.takeFrame() {
					all = append(all, i)
				}
			}
			return all
		}
		for _, s := range streams {
			c.add(s)
		}
		for i := range 6 {
			time.Sleep(time.Until(began.Add(time.Duration(i+1)*frameInterval - time.Millisecond)))
			require.Empty(t, due())
			time.Sleep(time.Millisecond)
			require.Equal(t, []int{(i + 1) % 3}, due())
		}

		time.Sleep(100 * time.Millisecond)
		c.wrote()
		time.Sleep(frameInterval - time.Millisecond)
		require.Empty(t, due(), "a message was sent meanwhile")
		time.Sleep(time.Millisecond)
		require.Len(t, due(), 1)

		require.False(t, c.remove(streams[1]))
		require.False(t, c.remove(streams[0]))
		time.Sleep(frameInterval)
		require.Equal(t, []int{2}, due(), "the last stream")
		require.True(t, c.remove(streams[2]))
		time.Sleep(time.Second)
		require.Empty(t, due())
	})
}

// TestFrame_Return: the return time grows with the number of streams, up to the grace.
func TestFrame_Return(t *testing.T) {
	within := func(streams int, grace time.Duration) time.Duration {
		return time.Duration(frame(streams, 1, grace).ReturnWithinMs) * time.Millisecond
	}
	const grace = 2 * time.Second
	require.Zero(t, within(1, grace))
	require.Equal(t, 15*time.Millisecond, within(100, grace))
	require.Equal(t, 1500*time.Millisecond, within(10_000, grace))
	require.Equal(t, grace, within(100_000, grace))
	require.Equal(t, minReturnLimit, within(100_000, 0))
}

// TestHub_ForgetsConnections: a connection without streams is dropped.
func TestHub_ForgetsConnections(t *testing.T) {
	h := newTestHub()
	first, second := enter(t, h), enter(t, h)
	require.Len(t, h.connections, 2)
	h.leave(first)
	h.leave(second)
	require.Empty(t, h.connections)
}

func TestFrame_GivesOwnConnectionsMoreTime(t *testing.T) {
	require.EqualValues(t, 2457, frame(4096, 256, time.Second).RedialWithinMs)
	require.EqualValues(t, 12000, frame(4096, 4096, time.Second).RedialWithinMs)
	require.EqualValues(t, 19660, frame(32768, 32768, time.Second).RedialWithinMs)
}
