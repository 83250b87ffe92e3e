//go:build linux || darwin

package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSuspendClock(t *testing.T) {
	awake, asleep := time.Hour, time.Minute
	var interruptions []time.Duration // before the next readings
	c := &suspendClock{read: func(clock int32) time.Duration {
		if awake += time.Microsecond; len(interruptions) > 0 {
			awake, interruptions = awake+interruptions[0], interruptions[1:]
		}
		if clock == clockAwake {
			return awake
		}
		return awake + asleep
	}}
	first := c.suspended()
	require.InDelta(t, time.Minute, first, float64(suspendPrecision))
	interruptions = []time.Duration{0, time.Hour}
	require.Equal(t, first, c.suspended(), "a freeze is no suspend")
	asleep, interruptions = 2*time.Minute, []time.Duration{0, time.Hour}
	require.InDelta(t, 2*time.Minute, c.suspended(), float64(suspendPrecision), "a freeze hides no suspend")
}

func TestSuspendClock_ReadsTheKernel(t *testing.T) {
	awake := readClock(clockAwake)
	require.Positive(t, awake)
	require.GreaterOrEqual(t, readClock(clockElapsed), awake+machineSuspended())
}
