package admit

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const ms = time.Millisecond

// scene is a queue in virtual time, in which a call computes by sleeping on its seat.
type scene struct {
	*Queue
	t       *testing.T
	ctx     context.Context
	callers sync.WaitGroup
	reports atomic.Int64
}

func play(t *testing.T, processors int, test func(*testing.T, *scene)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		s := &scene{t: t, ctx: ctx}
		s.Queue = New(func(Key) { s.reports.Add(1) })
		s.processors = func() int { return processors }
		test(t, s)
		stop()
		s.callers.Wait()

		time.Sleep(time.Minute)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sweep(time.Now())
		require.Empty(t, s.root.children, "all callers are forgotten")
		require.Zero(t, s.root.waiting+s.root.bytes+len(s.seated[light])+len(s.seated[heavy]))
	})
}

func listing(team, caller string) Request { return Request{Key: Key{team, caller, "List"}} }

func (s *scene) call(ctx context.Context, r Request, cost time.Duration, hasNextPage bool) error {
	c, err := s.Enter(ctx, r)
	if err == nil {
		time.Sleep(cost)
		c.End(hasNextPage)
	}
	return err
}

// repeat starts callers, and returns the count of their successes.
func (s *scene) repeat(callers int, call func() error) *atomic.Int64 {
	var done atomic.Int64
	for range callers {
		s.callers.Go(func() {
			for s.ctx.Err() == nil {
				if call() == nil {
					done.Add(1)
				} else {
					time.Sleep(time.Second)
				}
			}
		})
	}
	return &done
}

func (s *scene) flood(r Request, callers int, cost time.Duration) *atomic.Int64 {
	return s.repeat(callers, func() error { return s.call(s.ctx, r, cost, false) })
}

// waitOf returns how long one short call waits.
func (s *scene) waitOf(r Request) time.Duration {
	began := time.Now()
	require.NoError(s.t, s.call(s.ctx, r, 0, false))
	return time.Since(began)
}

func TestShares_FollowTeamsAndThenCallers(t *testing.T) {
	for _, processors := range []int{1, 8} {
		play(t, processors, func(t *testing.T, s *scene) {
			ann := s.flood(listing("vision", "ann"), 500, 20*ms)
			cat := s.flood(listing("vision", "cat"), 20, 2*ms)
			bob := s.flood(listing("audio", "bob"), 20, 5*ms)
			time.Sleep(10 * time.Second)
			all := float64(20*ann.Load() + 2*cat.Load() + 5*bob.Load())
			require.InDelta(t, 0.25, float64(20*ann.Load())/all, 0.03)
			require.InDelta(t, 0.25, float64(2*cat.Load())/all, 0.03)
			require.InDelta(t, 0.50, float64(5*bob.Load())/all, 0.03)
			require.InDelta(t, 0.92, all/10_000/float64(max(processors/2, 1)), 0.08, "the seats are busy, but bounded")
		})
	}
}

func TestShares_LightCallsDoNotWait(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		s.flood(listing("vision", "ann"), 500, time.Second)
		synctest.Wait()
		require.Equal(t, maxLightCall, s.waitOf(listing("audio", "bob")), "her first call seemed light")
		time.Sleep(3*time.Second + 100*ms)
		require.Zero(t, s.waitOf(listing("audio", "bob")))
		require.Zero(t, s.waitOf(listing("vision", "cat")))
		require.Zero(t, s.waitOf(Request{Key: Key{"vision", "ann", "Status"}}))
		require.Zero(t, s.waitOf(Request{Key: Key{"vision", "ann", "Stop"}, Seatless: true, Writes: true}))
	})
}

func TestShares_ConnectionsTakeTurns(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		r := listing("", "root")
		s.flood(r, 500, 10*ms)
		time.Sleep(time.Second)
		r.Connection = "another"
		require.Less(t, s.waitOf(r), 25*ms)
	})
}

func TestSeats_AreFreeWhileCallsWait(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		done := s.repeat(500, func() error {
			c, err := s.Enter(s.ctx, listing("", "ann"))
			if err != nil {
				return err
			}
			defer c.End(false)
			c.Stand()
			time.Sleep(time.Second)
			return c.Sit(s.ctx)
		})
		time.Sleep(1500 * ms)
		require.EqualValues(t, window, done.Load())
	})
}

func TestWindow_NarrowsWhileOthersWrite(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		write := Request{Key: Key{"", "ann", "Submit"}, Seatless: true, Writes: true}
		done := s.flood(write, 600, time.Second)
		time.Sleep(1500 * ms)
		require.EqualValues(t, loneWindow, done.Load())
		write.Caller = "bob"
		require.Zero(t, s.waitOf(write))
		time.Sleep(time.Second)
		done.Store(0)
		time.Sleep(time.Second)
		require.EqualValues(t, window, done.Load())
	})
}

func TestPauses_YieldToWritesForHalfOfTheTime(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		reads := s.flood(listing("", "ann"), 100, ms)
		time.Sleep(time.Second)
		alone := reads.Swap(0)
		require.InDelta(t, 1000*restShare/(restShare+1), alone, 10)
		s.flood(Request{Key: Key{"", "bob", "Submit"}, Seatless: true, Writes: true}, 1, 10*ms)
		time.Sleep(time.Second)
		require.InEpsilon(t, alone/2, reads.Load(), 0.2)
	})
}

func TestRefusals_ComeBeforeTheDeadline(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		s.flood(listing("", "ann"), 500, 10*ms)
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(s.ctx, 2*time.Second)
		defer cancel()
		began := time.Now()
		require.ErrorIs(t, s.call(ctx, listing("", "ann"), 0, false), ErrLate)
		require.Equal(t, 1500*ms, time.Since(began))
		cancel()
		require.ErrorIs(t, s.call(ctx, listing("", "bob"), 0, false), ErrLate, "its caller has gone")
	})
}

func TestRefusals_HitOnlyTheLongestQueue(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		ann, cat := listing("vision", "ann"), listing("vision", "cat")
		ann.Bytes, cat.Bytes = 126<<10, 126<<10 // 1 MiB each
		s.flood(ann, 500, time.Second)
		time.Sleep(100 * ms)
		require.ErrorIs(t, s.call(s.ctx, ann, 0, false), ErrFull)
		results := make(chan error, 30)
		for range cap(results) {
			go func() { results <- s.call(s.ctx, cat, 100*ms, false) }()
		}
		synctest.Wait()
		waiting, _ := s.Stats()
		require.Equal(t, maxWaitingBytes>>20, waiting)
		for range cap(results) {
			require.NoError(t, <-results)
		}
	})
}

// TestListings_FinishAtAnyLoad: the clients share one processor, and are slower than the server.
func TestListings_FinishAtAnyLoad(t *testing.T) {
	const pages, decoding = 10, 5 * ms
	play(t, 1, func(t *testing.T, s *scene) {
		processor := make(chan struct{}, 1)
		done := s.repeat(500, func() error {
			ctx, cancel := context.WithTimeout(s.ctx, 10*time.Second)
			defer cancel()
			for page := range pages {
				r := listing("", "ann")
				r.Continues = page > 0
				if err := s.call(ctx, r, ms, page < pages-1); err != nil {
					return err
				}
				processor <- struct{}{}
				time.Sleep(decoding)
				<-processor
			}
			return nil
		})
		time.Sleep(20 * time.Second)
		require.InEpsilon(t, int(20*time.Second/(pages*decoding)), done.Load(), 0.1)
	})
}

func TestListings_FirstPagesKeepNoPlace(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		done := s.repeat(100, func() error { return s.call(s.ctx, listing("", "ann"), ms, true) })
		time.Sleep(time.Second)
		require.Greater(t, done.Load(), int64(800))
	})
}

func TestThrottled_NamesOnlyALastingFlood(t *testing.T) {
	play(t, 1, func(t *testing.T, s *scene) {
		s.flood(listing("vision", "ann"), 50, 10*ms)
		s.flood(listing("audio", "bob"), 1, 10*ms)
		time.Sleep(time.Second)
		require.Empty(t, s.Throttled())
		time.Sleep(10 * time.Second)
		require.Equal(t, []Key{{"vision", "ann", "List"}}, s.Throttled())
		require.EqualValues(t, 1, s.reports.Load())
	})
}
