package process

import (
	"context"
	"math"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/transport/client"
)

// withheld measures the time for which this machine does not schedule a goroutine that wants to run
// as often as a leader's clock does. Delays under 100 ms do not count.
func withheld(t *testing.T) func() time.Duration {
	var lost atomic.Int64
	end, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(clock.Interval)
		defer tick.Stop()
		for last := time.Now(); ; {
			select {
			case <-end:
				return
			case <-tick.C:
			}
			now := time.Now()
			lost.Add(int64(max(0, now.Sub(last)-clock.MaxStep)))
			last = now
		}
	}()
	t.Cleanup(func() { close(end); <-ended })
	return func() time.Duration { return time.Duration(lost.Load()) }
}

// TestClock_BusyLoops_LosesUnder1Percent: two busy loops compete with three servers, and cluster
// time loses less than 1 percent of real time. The time that the machine withholds from the test
// itself is subtracted. One good window is enough, since a faulty clock loses in each. If the
// machine withholds 0.5 percent or more in all of them, the test is skipped.
func TestClock_BusyLoops_LosesUnder1Percent(t *testing.T) {
	need.RealTime(t)
	window, limit := 4*time.Second, time.Minute
	if os.Getenv("MUSTER_LONG") != "" {
		window, limit = time.Minute, 3*time.Minute
	}
	c := New(t)
	cl := c.Client()
	ctx, cancel := context.WithTimeout(context.Background(), patience+limit+window)
	defer cancel()
	_, err := cl.Join(ctx, client.MemberConfig{World: "w", Key: "k", Machine: "here"}) // whose lease has the clock kept in the log
	require.NoError(t, err)
	for _, name := range []string{"busy-1", "busy-2"} {
		startBinary(t, "/bin/sh", name, "-c", "while :; do :; done")
	}
	machine, told := withheld(t), false
	start := time.Now()
	for time.Since(start) < limit {
		leader, err := client.New(client.Config{Servers: []string{c.Leader().Address}})
		require.NoError(t, err)
		// delay is real time minus cluster time, plus a constant. A response adds the age of the newest
		// entry and its own travel; the least of many has almost none of either.
		delay := func() time.Duration {
			least := time.Duration(math.MaxInt64)
			for began := time.Now(); time.Since(began) < window/10; time.Sleep(time.Millisecond) {
				view, err := leader.Cluster().View(ctx, &musterv1.ViewRequest{Stale: true})
				require.NoError(t, err)
				least = min(least, time.Since(start)-time.Duration(view.GetClockNs()))
			}
			return least
		}
		percent := func(d time.Duration) float64 { return 100 * float64(d) / float64(window) }
		began, keptBefore, before := time.Now(), machine(), delay()
		time.Sleep(window - time.Since(began))
		lost, kept := percent(delay()-before), percent(machine()-keptBefore)
		require.NoError(t, leader.Close())
		t.Logf("%.3f %% lost, and %.3f %% withheld by the machine", lost, kept)
		if lost-kept < 1 {
			return
		}
		told = told || kept < 0.5
	}
	if !told {
		t.Skipf("this machine is too busy to tell what the clock loses within %v: run it on an idle one", window)
	}
	t.Fatalf("cluster time was slow in each window of %v", window)
}
