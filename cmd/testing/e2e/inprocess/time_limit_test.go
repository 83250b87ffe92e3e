package inprocess

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestTimeLimit_OutlastsLeaders: a leader dies just before the warning, and the next one after it.
// The world is warned once, and gets no less than its time and little more.
func TestTimeLimit_OutlastsLeaders(t *testing.T) {
	const limit, warnAt, slack = 12 * time.Second, 5 * time.Second, 3 * time.Second
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, h := c.Client(), JoinGPUHost(t, c, "a")
		watch := Watch(t, cl, &musterv1.WatchRequest{})
		began := time.Now()
		submit(t, cl, "w", 1, limited(limit), func(s *musterv1.WorldSpec) {
			s.Warn = &musterv1.TimeWarning{Signal: uint32(syscall.SIGUSR1), BeforeNs: int64(limit - warnAt)}
			s.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 3}
		})
		warnings := func() []client.Notice {
			return slices.Compact(slices.DeleteFunc(h.Notices("w"), func(n client.Notice) bool { return n.Warning == 0 }))
		}
		time.Sleep(warnAt - 100*time.Millisecond)
		require.Empty(t, warnings())
		c.ReplaceLeader()
		c.Eventually("the warning", func() bool { return len(warnings()) > 0 })
		require.Less(t, time.Since(began), warnAt+slack)

		c.RequireConverged()
		c.ReplaceLeader()
		c.AwaitStatus("w", Failed)
		require.WithinRange(t, time.Now(), began.Add(limit), began.Add(limit+slack))
		require.Equal(t, musterv1.Cause_FAULT_TIME_LIMIT, c.World("w").FirstCause.Fault)
		require.Len(t, h.Runs("w"), 1, "no restart follows")
		require.Len(t, warnings(), 1, "a repeated notice has the same number")
		require.Equal(t, syscall.SIGUSR1, warnings()[0].Signal)
		require.Len(t, watch.Of(musterv1.Event_KIND_TIME_LIMIT), 1)
	})
}

// TestTimeLimit_OnlyAdministratorsDelayAReservation: that holds through each node, and from the
// first moment of a new leader. A team may change its limit in any other way.
func TestTimeLimit_OnlyAdministratorsDelayAReservation(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		credential := c.Identity("ann", Operator, "red")
		cl, ann, h := c.Client(), c.ClientAs(credential, "ann"), JoinGPUHost(t, c, "a")
		request := func(d time.Duration) *musterv1.SetTimeLimitRequest {
			return &musterv1.SetTimeLimitRequest{World: "runs", TimeLimitNs: int64(d)}
		}
		set := func(as *client.Client, q *musterv1.SetTimeLimitRequest) error {
			_, err := as.Cluster().SetTimeLimit(Soon(t), q)
			return err
		}
		requireStartsIn := func(d time.Duration) {
			t.Helper()
			require.WithinDuration(t, time.Now().Add(d), time.UnixMilli(queueOf(t, cl).Worlds[0].StartsByUnixMs), time.Minute)
		}
		created := submit(t, ann, "runs", 4, limited(time.Hour))
		early := request(2 * time.Hour)
		early.Meta = &musterv1.RequestMeta{Id: Sixteen("early"), Issued: created.Number}
		require.NoError(t, set(ann, early), "no world waits")
		submit(t, cl, "waits", 4)
		requireStartsIn(2 * time.Hour)

		for _, m := range c.Members {
			for _, d := range []time.Duration{3 * time.Hour, 0} {
				require.Equal(t, notAllowed, Reason(call(t, c.ConnAs(credential, m), request(d))), "%v through %s", d, m.Name)
			}
		}
		c.ReplaceLeader()
		require.ErrorContains(t, set(ann, request(3*time.Hour)), "its resources are reserved for a waiting job")
		requireStartsIn(2 * time.Hour)

		require.NoError(t, set(ann, request(time.Hour)))
		require.NoError(t, set(ann, early), "a retry gets its answer")
		requireStartsIn(time.Hour)
		require.NoError(t, set(cl, request(3*time.Hour)))
		requireStartsIn(3 * time.Hour)
		require.Len(t, h.Runs("runs"), 4, "without a restart")
	})
}
