package clock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestClock_Steps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var since time.Time
		c := New(int64(time.Hour), time.Now, func() (time.Time, bool) { return since, !since.IsZero() })
		start := time.Now()
		passed := func(d time.Duration) time.Duration {
			time.Sleep(time.Until(start.Add(d)))
			c.Step()
			return time.Duration(c.NowNs()) - time.Hour
		}

		require.Equal(t, 25*time.Millisecond, passed(25*time.Millisecond), "real time is added")
		require.Equal(t, 125*time.Millisecond, passed(10*time.Second), "a pause counts as one step")
		require.Equal(t, 125*time.Millisecond, passed(10*time.Second), "no time has passed")
		since = start.Add(10 * time.Second)
		require.Equal(t, 150*time.Millisecond, passed(10*time.Second+25*time.Millisecond), "a recent proposal does not stop the clock")
		require.Equal(t, 150*time.Millisecond, passed(11*time.Second), "a stalled proposal stops the clock")
		time.Sleep(time.Millisecond)
		require.EqualValues(t, time.Hour+150*time.Millisecond, c.NowNs(), "a reading does not restart it")
		since = time.Time{}
		require.Equal(t, 174*time.Millisecond, passed(11*time.Second+25*time.Millisecond), "the clock continues after the commit")
		require.Equal(t, 11*time.Second+25*time.Millisecond-174*time.Millisecond, c.Uncharged())
	})
}

func TestClock_RunFollowsRealTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(0, time.Now, func() (time.Time, bool) { return time.Time{}, false })
		go c.Run(t.Context())
		time.Sleep(10*time.Second + time.Millisecond)
		require.Equal(t, 10*time.Second+time.Millisecond, time.Duration(c.NowNs()), "also between two steps")
		require.Zero(t, c.Uncharged())
	})
}

func TestClock_Hold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(0, time.Now, func() (time.Time, bool) { return time.Time{}, false })
		go c.Run(t.Context())
		c.Hold(30 * time.Millisecond)
		c.Hold(40 * time.Millisecond)
		time.Sleep(time.Second)
		require.Equal(t, 930*time.Millisecond, time.Duration(c.NowNs()), "holds add up")
		c.Hold(time.Hour)
		time.Sleep(MaxHold + 70*time.Millisecond)
		require.Equal(t, time.Second, time.Duration(c.NowNs()), "a hold is bounded")
		require.Equal(t, MaxHold+70*time.Millisecond, c.Uncharged())
		require.False(t, c.TakePaused(), "a hold begins no grace")
	})
}

func TestClock_TakePaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(0, time.Now, func() (time.Time, bool) { return time.Time{}, false })
		time.Sleep(Paused - time.Nanosecond)
		c.Step()
		require.False(t, c.TakePaused())
		time.Sleep(Paused)
		c.Step()
		c.Step()
		require.True(t, c.TakePaused())
		require.False(t, c.TakePaused(), "each pause counts once")
	})
}

func TestClock_StandsStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var since time.Time
		c := New(0, time.Now, func() (time.Time, bool) { return since, !since.IsZero() })
		require.False(t, c.StandsStill())
		since = time.Now()
		time.Sleep(Stalled)
		require.False(t, c.StandsStill())
		time.Sleep(time.Millisecond)
		require.True(t, c.StandsStill())
	})
}
