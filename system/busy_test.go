package system

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

// checks lets a leader check its deadlines and write its entries for a while.
func (f *fakeTerm) checks(l *leadership, d time.Duration) {
	for range d / clock.Interval {
		l.passes(clock.Interval)
		l.observe()
		l.tick()
		f.seal()
	}
}

func heartbeatOf(p *musterv1.ProcRef) *musterv1.SessionReport {
	return &musterv1.SessionReport{Alive: []*musterv1.RankRuns{{World: p.World, Role: p.Role, Runs: id.AppendRuns(nil, []uint32{p.Rank})}}}
}

// TestBusyLeader_ExpiresOnlyTheDead: a leader receives 100 messages a second from hosts that wait
// in line, so the last one waits for much longer than its lease. The line has the hellos after an
// election, or the reports of open sessions. The brake is off.
func TestBusyLeader_ExpiresOnlyTheDead(t *testing.T) {
	const lease, living, perStep = 3 * time.Second, 600, 5
	for _, line := range []string{"hellos", "reports"} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				settings := fsm.DefaultSettings()
				settings.Timeouts.LeaseNs, settings.Timeouts.ReportIntervalNs = int64(lease), int64(time.Second)
				settings.GraceNs, settings.BrakePercent = int64(time.Second), 100
				f, _, sys := newFake(t, settings)
				l := f.lead()
				f.host(t, "dead")
				hosts, sessions := make([]*musterv1.ProcRef, living), make([]*Session, living)
				for i := range hosts {
					hosts[i] = f.host(t, fmt.Sprint("host-", i))
					sessions[i], _, _ = open(t, f, hosts[i])
				}
				if line == "hellos" {
					f.nextTerm()
					l = f.lead()
				}
				reportAll := func(n int) {
					for i := range n {
						require.NoError(t, sessions[i].Report(heartbeatOf(hosts[i])))
					}
				}

				for i := range hosts {
					if line == "hellos" {
						sessions[i], _, _ = open(t, f, hosts[i])
					}
					require.NoError(t, sessions[i].Report(heartbeatOf(hosts[i])))
					if i%(20*perStep) == 0 {
						reportAll(i) // those that got through stay in touch
					}
					if i%perStep == 0 {
						f.checks(l, clock.Interval)
					}
				}
				require.Zero(t, sys.Stats().Expired, "after twice the lease")

				for range 2 { // the rest of the dead host's lease, and no more than MaxHold
					reportAll(living)
					f.checks(l, time.Second)
				}
				require.EqualValues(t, 1, sys.Stats().Expired)
			})
		})
	}
}

// TestBusyLeader_OnlyLateHostsHoldTheClock: a host is late half way between its interval and its
// lease. A proc is never late, since any team could slow the clock with its procs.
func TestBusyLeader_OnlyLateHostsHoldTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		l := f.lead()
		punctual, late, proc := f.host(t, "punctual"), f.host(t, "late"), f.member(t, 0)
		f.checks(l, 6*time.Second)
		open(t, f, punctual)
		f.checks(l, clock.Interval)
		open(t, f, proc)
		f.checks(l, time.Second)
		require.Zero(t, l.clock.Uncharged())
		open(t, f, late)
		open(t, f, late)
		f.checks(l, time.Second)
		require.Equal(t, lateHostHold, l.clock.Uncharged(), "one silence counts once")
	})
}

// TestBriefTerms_ExpireOnlyTheDead: each leader falls before the pool has returned to it, and the
// same hosts are always first. So none that gets through is late. The brake is off.
func TestBriefTerms_ExpireOnlyTheDead(t *testing.T) {
	// Many dead hosts delay their expiry by a lease, and a single one does not.
	for dead, seconds := range map[int]int{1: 3, 150: 6} {
		synctest.Test(t, func(t *testing.T) {
			settings := fsm.DefaultSettings()
			settings.Timeouts.LeaseNs, settings.Timeouts.ReportIntervalNs = int64(3*time.Second), int64(time.Second)
			settings.GraceNs, settings.BrakePercent = int64(time.Second), 100
			f, _, sys := newFake(t, settings)
			f.lead()
			hosts := make([]*musterv1.ProcRef, 250)
			for i := range hosts {
				hosts[i] = f.host(t, fmt.Sprint("host-", i))
			}
			term := func(returning []*musterv1.ProcRef, seconds int) {
				f.nextTerm()
				l, sessions := f.lead(), make([]*Session, len(returning))
				f.checks(l, time.Second/2) // until they notice
				for i, host := range returning {
					sessions[i], _, _ = open(t, f, host)
				}
				for range seconds {
					for i, s := range sessions {
						require.NoError(t, s.Report(heartbeatOf(returning[i])))
					}
					f.checks(l, time.Second)
				}
			}
			for range 8 {
				term(hosts[:100], 1)
			}
			require.Zero(t, sys.Stats().Expired, "after four times the lease")
			term(hosts[:len(hosts)-dead], seconds)
			require.EqualValues(t, dead, sys.Stats().Expired)
		})
	}
}
