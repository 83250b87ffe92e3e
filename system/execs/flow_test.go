package execs

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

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
		for range 100 {
			go func() { _ = f.pass(&musterv1.ExecSegment{Data: data}, &side{}, stopped) }()
			synctest.Wait()
		}
		require.EqualValues(t, maxHeld, waiting.Load())
		require.ErrorIs(t, f.pass(&musterv1.ExecSegment{Data: data}, &side{}, stopped), ErrHeld)
		close(read)
		time.Sleep(time.Second)
		require.Zero(t, f.held.Load())
	})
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
