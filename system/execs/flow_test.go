package execs

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestFlow_BoundsSegmentsForReadersThatStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f flow
		var waiting atomic.Int64
		read, data := make(chan struct{}), make([]byte, 1<<20)
		stopped := &side{send: func(s *musterv1.ExecSegment) error {
			waiting.Add(int64(len(s.Data)))
			<-read
			return nil
		}}
		stall := func(owner string) {
			for range 100 {
				go func() { _ = f.pass(&musterv1.ExecSegment{Data: data}, sideOf(owner), stopped) }()
				synctest.Wait()
			}
			require.ErrorIs(t, f.pass(&musterv1.ExecSegment{Data: data}, sideOf(owner), stopped), ErrHeld)
		}
		stall("ann")
		require.EqualValues(t, maxHeld/2, waiting.Load())
		stall("bob")
		require.EqualValues(t, maxHeld*3/4, waiting.Load())
		reading := &side{send: func(*musterv1.ExecSegment) error { return nil }}
		require.NoError(t, f.pass(&musterv1.ExecSegment{Data: data}, sideOf("eve"), reading))
		require.NoError(t, f.pass(&musterv1.ExecSegment{Data: data[:1]}, sideOf("ann"), reading), "a key that is typed")
		close(read)
		time.Sleep(time.Second)
		require.True(t, f.held.Take(fsm.Rights{Shares: true}, maxHeld/2, maxHeld), "nothing is held")
	})
}

func sideOf(owner string) *side { return &side{link: &link{owner: owner}} }

func TestFlow_PassesOnTheSmallerWindow(t *testing.T) {
	var f flow
	reading := &side{send: func(*musterv1.ExecSegment) error { return nil }}
	for asked, want := range map[uint32]uint32{0: maxWindow, 1: minWindow, 1 << 20: 1 << 20, 1 << 30: maxWindow} {
		segment := &musterv1.ExecSegment{Window: asked}
		require.NoError(t, f.pass(segment, sideOf("ann"), reading))
		require.Equal(t, want, segment.Window)
	}
}

func TestFlow_SlowsOnlyManyStreamsThatCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f flow
		for range 2 {
			window, turn := f.share(&side{}, true)
			require.EqualValues(t, maxWindow, window)
			require.Zero(t, turn)
			for range 300 + runtime.GOMAXPROCS(0) {
				window, turn = f.share(&side{}, true)
			}
			require.EqualValues(t, minWindow, window)
			require.Positive(t, time.Until(turn))
			_, turn = f.share(&side{}, false)
			require.Zero(t, turn, "a key that is typed does not wait")
			time.Sleep(2 * time.Second)
		}
	})
}
