package system

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

// ticksFor lets a leader tick for a while. It returns the number of entries, and the most cluster
// time that a leader change would have lost.
func ticksFor(f *fakeTerm, l *leadership, d time.Duration) (entries int, loss time.Duration) {
	for range d / clock.Interval {
		l.passes(clock.Interval)
		loss = max(loss, time.Duration(l.clock.NowNs()-f.machine.State.ClockNs()))
		l.tick()
		e, _ := f.seal()
		if len(e.Commands) > 0 {
			entries++
		}
	}
	return entries, loss
}

// shortLoss bounds the loss under a leader that is not idle, with the default lease.
const shortLoss = 150 * time.Millisecond

func TestTick_IdleLeaderWritesLittle(t *testing.T) {
	const bytesPerEntry = 40_000 // that boltdb writes to the disk
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		l := f.lead()
		s, _, _ := open(t, f, f.host(t, "a"))
		interval := time.Duration(fsm.DefaultSettings().Timeouts.ReportIntervalNs)
		total := 0
		for seq := range uint64(time.Hour / interval) {
			require.NoError(t, s.Report(hostAlive(seq+1)))
			entries, _ := ticksFor(f, l, interval)
			total += entries
		}
		require.LessOrEqual(t, total*bytesPerEntry, 200_000_000)
	})
}

func TestTick_IdleLeaderLosesAtMostOneGrace(t *testing.T) {
	for _, grace := range []time.Duration{0, 480 * time.Millisecond, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			settings := fsm.DefaultSettings()
			settings.GraceNs = int64(grace)
			f, _, _ := newFake(t, settings)
			l := f.lead()
			l.passes(2 * idleAfter)
			f.host(t, "a")
			_, loss := ticksFor(f, l, idleAfter)
			require.LessOrEqual(t, loss, shortLoss, "a request has just been written")
			_, loss = ticksFor(f, l, 5*time.Second)
			require.LessOrEqual(t, loss, max(grace, shortLoss))
		})
	}
}

// TestTick_OftenUntilAllHaveReported: a dead member cannot gain a long interval from each leader.
func TestTick_OftenUntilAllHaveReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead().passes(time.Second)
		p := f.host(t, "a")
		f.nextTerm()
		l := f.lead()
		_, loss := ticksFor(f, l, 3*idleAfter)
		require.LessOrEqual(t, loss, shortLoss)

		s, _, _ := open(t, f, p)
		require.NoError(t, s.Report(hostAlive(1)))
		_, loss = ticksFor(f, l, 3*idleAfter)
		require.Equal(t, idleTickInterval, loss)
	})
}

func TestTick_OftenBeforeACredentialExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		f, _, _ := newFake(t, nil)
		f.machine = fsmtest.NewMachine()
		start := fsmtest.TermStart(nil)
		start.Fingerprints = []string{"aaaa"}
		f.machine.StartTerm(start)
		l := f.lead()
		root := &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: "root@n1"}
		_, outcomes := f.seal(&musterv1.Command{Caller: root, Body: &musterv1.Command_Invite{Invite: &musterv1.InviteRequest{
			Meta: &musterv1.RequestMeta{Id: []byte("guest")}, Name: "guest", TokenHash: make([]byte, 32), TtlNs: int64(ttl),
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_READER},
		}}})
		require.Nil(t, outcomes[0].GetRefusal())
		_, loss := ticksFor(f, l, ttl+shortLoss)
		require.Equal(t, idleTickInterval, loss)
		require.False(t, f.machine.State.AccessExpires(), "the credential has outlasted its lifetime")
	})
}

func TestTick_OftenWhileAWorldLives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		l := f.lead()
		l.passes(time.Second)
		f.member(t, 0)
		_, loss := ticksFor(f, l, 3*idleAfter)
		require.LessOrEqual(t, loss, shortLoss)
	})
}

// hostAlive returns a heartbeat of the first host.
func hostAlive(seq uint64) *musterv1.SessionReport {
	report := alive(seq, 0)
	report.Alive[0].World = ""
	report.Alive[0].Role = musterv1.Role_ROLE_HOST
	return report
}
