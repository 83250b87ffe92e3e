package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/collectives"
	musterv1 "muster/proto/muster/v1"
)

// stallsAfter lets time pass, and reports whether the program has stalled with such collectives.
func (f *followed) stallsAfter(d time.Duration, life collectives.Life) bool {
	f.pass(d)
	f.progress.noteLife(life, f.hangPolicy(), f.now)
	return f.isStalled()
}

func steady(signs uint64) collectives.Life {
	return collectives.Life{Signs: signs, IsActive: true, IsSteady: true}
}

func withLimit(f *followed, phase string) {
	limits := []*musterv1.PhaseLimit{{Phase: phase, AfterNs: int64(time.Hour)}}
	f.rank.Order.Hang = &musterv1.HangPolicy{AfterNs: oneMinute.AfterNs, Phases: limits}
}

func TestCollectives_AreSignsOfLife(t *testing.T) {
	f := newFollowed(t, nil)
	require.False(t, f.stallsAfter(time.Hour, collectives.Life{}))
	require.False(t, f.stallsAfter(time.Hour, steady(1)))
	require.False(t, f.stallsAfter(59*time.Second, steady(1)))
	require.True(t, f.stallsAfter(time.Second, steady(1)))
	require.False(t, f.stallsAfter(time.Second, steady(2)))
	require.False(t, f.stallsAfter(time.Hour, collectives.Life{Signs: 2}), "the training has ended")
}

func TestCollectives_OfTheStart(t *testing.T) {
	compiles := collectives.Life{Signs: 1, IsActive: true}
	waits := collectives.Life{Signs: 1, IsActive: true, IsWaiting: true}
	f := newFollowed(t, nil)
	require.False(t, f.stallsAfter(0, compiles))
	require.False(t, f.stallsAfter(time.Hour, compiles))
	require.False(t, f.stallsAfter(time.Second, waits))
	require.True(t, f.stallsAfter(time.Minute, waits))

	f = newFollowed(t, nil)
	withLimit(f, phaseStart)
	require.False(t, f.stallsAfter(0, waits))
	require.False(t, f.stallsAfter(59*time.Minute, waits))
	require.True(t, f.stallsAfter(time.Minute, compiles))
}

func TestCollectives_LeaveReportsTheirMeaning(t *testing.T) {
	f := newFollowed(t, nil)
	withLimit(f, "save")
	f.write("7\n")
	require.False(t, f.stallsAfter(time.Hour, steady(1)))
	require.EqualValues(t, 7, f.progress.step)
	require.True(t, f.stallsAfter(time.Minute, collectives.Life{Signs: 1}))
	f.write("7 save\n")
	require.False(t, f.stallsAfter(59*time.Minute, steady(2)))
	require.True(t, f.stallsAfter(time.Minute, steady(3)))
}

func TestCollectives_ABlindHookLiftsOnlyTheLimitOfTheStart(t *testing.T) {
	blind := collectives.Life{IsBlind: true}
	f := newFollowed(t, nil)
	withLimit(f, phaseStart)
	require.True(t, f.stallsAfter(time.Hour, collectives.Life{}))
	require.False(t, f.stallsAfter(time.Hour, blind))
	require.False(t, f.progress.becomesOverdue(f.hangPolicy(), f.now))
	f.write("7\n")
	require.True(t, f.stallsAfter(time.Minute, blind))
}

func TestCollectives_ANearTimeoutIsNoStallAndOutlastsTheWait(t *testing.T) {
	f := newFollowed(t, nil)
	nearsAfter := func(d time.Duration, life collectives.Life) bool {
		require.False(t, f.stallsAfter(d, life))
		f.progress.followTimeout(f.now)
		return f.progress.nearsTimeout()
	}
	near := steady(1)
	near.NearsTimeout = true
	require.False(t, nearsAfter(0, steady(1)))
	require.True(t, nearsAfter(time.Second, near))
	require.True(t, nearsAfter(time.Second, steady(2)))
	require.False(t, nearsAfter(timeoutAftermath, steady(3)))
}
