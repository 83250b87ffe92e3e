package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// spawnThen returns a session that sends the spawn order 700, and other orders a moment later.
func spawnThen(heard *timeline, later ...*musterv1.Order) func(*fakeSession) error {
	return func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) (err error) {
			if record(heard, message); message.GetHello() == nil {
				return nil
			}
			err = s.order(spawn(700, 0, 7))
			time.Sleep(10 * time.Millisecond)
			for i := 0; i < len(later) && err == nil; i++ {
				err = s.order(later[i])
			}
			return err
		})
	}
}

func TestHosting_ConfirmsNoStopWhileItsRunIsStarting(t *testing.T) {
	hangs := func(r *Rank) { time.Sleep(r.StartWithin()) }
	for _, outcome := range []func(*Rank){(*Rank).Started, (*Rank).Postpone, hangs} {
		var heard timeline
		r := newRecorder(&heard)
		r.slow, r.check = 700, func(context.Context, *Rank) error { return nil }
		hosted(t, r, []func(*fakeSession) error{spawnThen(&heard, stopRank(720, 700), spawn(730, 1, 7))}, func() {
			require.Subset(t, heard.all(), []string{"stop 700 in 3s: enough", "started 730"})
			require.NotRegexp(t, "confirm 7[23]", strings.Join(heard.all(), "\n"))
			outcome(r.ranks[700])
		})
		require.Contains(t, heard.all(), "confirm 730")
	}
}

func TestHosting_ConfirmsNoStopWhileAResumedRunIsStarting(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	r.check = func(context.Context, *Rank) error { return nil }
	r.slow, r.resumed = 700, []*musterv1.Order{spawn(700, 0, 7)}
	hosted(t, r, []func(*fakeSession) error{spawnThen(&heard, stopRank(720, 700))}, func() {
		require.Contains(t, heard.all(), "stop 700 in 3s: enough")
		require.NotContains(t, heard.all(), "confirm 720")
		r.ranks[700].Started()
	})
	require.Contains(t, heard.all(), "confirm 720")
}

type slowToAccept struct {
	*recorder
	takes time.Duration
}

func (s slowToAccept) Accept(*Rank) error {
	time.Sleep(s.takes)
	return nil
}

// acceptSlowly returns the timeline of a host that takes some time to accept the order 700.
func acceptSlowly(t *testing.T, takes time.Duration, later ...*musterv1.Order) []string {
	var heard timeline
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakes(t, "n1"), newRecorder(&heard)
		f.nodes["n1"].admit(501)
		f.lead("n1", 100, 2, "n1")
		f.nodes["n1"].session = spawnThen(&heard, later...)
		cfg := r.host()
		cfg.Host = slowToAccept{r, takes}
		m, err := f.client(t, "n1").Join(t.Context(), cfg)
		require.NoError(t, err)
		time.Sleep(takes + 5*time.Second)
		require.NoError(t, m.Leave(t.Context()))
	})
	return heard.all()
}

// A session breaks while the handler accepts an order, and may have lost the end of its world.
func TestHosting_AsksForTheEndOfAWorldWhoseOrderIsQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked timeline
		f, r := newFakes(t, "n1"), newRecorder(&timeline{})
		f.nodes["n1"].admit(501)
		f.lead("n1", 100, 2, "n1")
		f.nodes["n1"].session = func(s *fakeSession) error {
			return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
				for _, member := range message.GetHello().GetMembers() {
					asked.add("%d worlds, %d runs", len(member.GetWorlds()), len(member.GetHeld()))
				}
				if message.GetHello() != nil && len(asked.all()) == 1 {
					return errors.Join(s.order(spawn(700, 0, 7)), errSessionEnds)
				}
				return nil
			})
		}
		cfg := r.host()
		cfg.Host = slowToAccept{r, 3 * time.Second}
		m, err := f.client(t, "n1").Join(t.Context(), cfg)
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		require.NoError(t, m.Leave(t.Context()))
		require.Equal(t, []string{"0 worlds, 0 runs", "1 worlds, 0 runs"}, asked.all()[:2])
	})
}

func TestHosting_SpawnsNoRunWhoseStopIsQueued(t *testing.T) {
	heard := acceptSlowly(t, time.Second, stopRank(720, 700))
	require.NotContains(t, heard, "spawn 700 port 7")
	require.Contains(t, heard, "exited 700: 0 15")
}

func TestHosting_AsksAgainForAnOrderThatHasOutlastedItsLease(t *testing.T) {
	require.Regexp(t, "hello highest=700.*spawn 700", strings.Join(acceptSlowly(t, time.Minute), "; "))
}

// The delays before and after Spawn must not get one lease each.
func TestHosting_StartsWithinTheLeaseInWhichTheOrderArrived(t *testing.T) {
	const acceptTakes = testLease * 7 / 10
	synctest.Test(t, func(t *testing.T) {
		var heard timeline
		f, r := newFakes(t, "n1"), newRecorder(&heard)
		f.nodes["n1"].admit(501)
		f.lead("n1", 100, 2, "n1")
		f.nodes["n1"].session = spawnThen(&heard)
		cfg := r.host()
		cfg.Host = slowToAccept{r, acceptTakes}
		m, err := f.client(t, "n1").Join(t.Context(), cfg)
		require.NoError(t, err)
		time.Sleep(acceptTakes + time.Second)
		r.mu.Lock()
		rank := r.ranks[700]
		r.mu.Unlock()
		require.Equal(t, testLease-acceptTakes-time.Second, rank.StartWithin())
		require.NoError(t, m.Leave(t.Context()))
	})
}

func TestHosting_OrderedExitsOfAWorldShareAReport(t *testing.T) {
	var heard timeline
	r, other := newRecorder(&heard), spawn(703, 0, 7)
	other.GetSpawn().Proc.World = "other"
	session := func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
			if message.GetHello() != nil {
				return errors.Join(s.order(spawn(700, 0, 7)), s.order(spawn(701, 1, 7)), s.order(spawn(702, 2, 7)), s.order(other))
			}
			if message.GetStarted().GetOrder() == 703 {
				return errors.Join(s.order(stopRank(720, 700)), s.order(stopRank(721, 701)), s.order(stopRank(723, 703)))
			}
			return nil
		})
	}
	exit := func(order uint64, want time.Duration, why string) func() {
		return func() {
			time.Sleep(testInterval / 10) // a regular report is due at some steps, and would take the exit along
			began := time.Now()
			r.exit(order, 143)
			require.NoError(t, r.ranks[order].host.member.FlushExits(context.Background()))
			require.Equal(t, want, time.Since(began), why)
		}
	}
	hosted(t, r, []func(*fakeSession) error{session},
		exit(702, 0, "a failure is urgent"),
		exit(700, maxStartsDelay, "it waits for 701, but not for ever"),
		exit(701, 0, "the last one waits for no other world"))
}

func TestHosting_ReportsLessOftenWhileManyStartsAreQueued(t *testing.T) {
	var many []*musterv1.Order
	for rank := range uint32(40 + manyStarts) {
		many = append(many, spawn(701+uint64(rank), 1+rank, 7))
	}
	heard := strings.Join(acceptSlowly(t, 21*time.Millisecond, many...), "\n")
	require.Contains(t, heard, "started 756")
	require.LessOrEqual(t, strings.Count(heard, "confirm"), 7, "with maxStartsDelay there would be 12")
}
