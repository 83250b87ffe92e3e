package system

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// TestCollector_NewerReplacesOlder: a session has one waiting report, and one acknowledgement
// covers those that it replaced.
func TestCollector_NewerReplacesOlder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		s, acked, verdicts := open(t, f, f.member(t, 0))
		for seq := uint64(1); seq <= 5; seq++ {
			_ = s.Report(alive(seq, 0))
		}
		e, _ := f.seal()
		require.Len(t, e.Commands, 1)
		require.Len(t, e.Commands[0].GetReport().Groups, 1)
		require.Equal(t, uint64(5), *acked)
		require.Empty(t, *verdicts)
		e, _ = f.seal()
		require.Empty(t, e.Commands, "nothing is left")
	})
}

// TestCollector_MergesSessionsByWorld: the heartbeats of adjacent ranks share a few bytes, even
// from many sessions.
func TestCollector_MergesSessionsByWorld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		for rank := range uint32(64) {
			s, _, _ := open(t, f, f.member(t, rank))
			_ = s.Report(alive(1, rank))
		}
		e, _ := f.seal()
		groups := e.Commands[0].GetReport().Groups
		require.Len(t, groups, 1)
		require.Len(t, groups[0].Ranks.Runs, 2)
	})
}

// TestCollector_DelaysHeartbeats: heartbeats wait 10 ms for others, 25 ms after a large batch, and
// at most a hundredth of the shortest lease.
func TestCollector_DelaysHeartbeats(t *testing.T) {
	for _, c := range []struct {
		name     string
		sessions uint32
		lease    time.Duration
		want     time.Duration
	}{
		{"few", largeBatch - 1, 10 * time.Second, batchDelay},
		{"a large batch", largeBatch, 10 * time.Second, largeBatchDelay},
		{"a short lease", 1, 360 * time.Millisecond, 6 * time.Millisecond},
		{"a large batch with a short lease", largeBatch, 1080 * time.Millisecond, 18 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				settings := fsm.DefaultSettings()
				settings.Timeouts.LeaseNs, settings.Timeouts.ReportIntervalNs = int64(c.lease), int64(c.lease)/10
				settings.GraceNs = int64(c.lease) / 10
				f, _, _ := newFake(t, settings)
				l := f.lead()
				var sessions []*Session
				for rank := range c.sessions {
					s, _, _ := open(t, f, f.member(t, rank))
					sessions = append(sessions, s)
				}
				for seq := uint64(1); seq <= 2; seq++ {
					for rank, s := range sessions {
						require.NoError(t, s.Report(alive(seq, uint32(rank))))
					}
					if seq == 1 {
						f.seal()
					}
				}
				pokes := f.poked()
				time.Sleep(c.want - 1)
				synctest.Wait()
				require.Equal(t, pokes, f.poked())
				time.Sleep(time.Nanosecond)
				synctest.Wait()
				require.Equal(t, pokes+1, f.poked())
				require.NotNil(t, l.collector.timer)
				f.seal()
			})
		})
	}
}

// TestCollector_TwoSpeakers: a superseded process that still reports does not displace its
// successor, and learns that it is superseded.
func TestCollector_TwoSpeakers(t *testing.T) {
	for _, oldFirst := range []bool{true, false} {
		t.Run(fmt.Sprintf("old first %t", oldFirst), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, _, _ := newFake(t, nil)
				f.lead()
				old := f.member(t, 0)
				a, _, verdictsOld := open(t, f, old)
				fresh := f.member(t, 0)
				b, acked, verdictsFresh := open(t, f, fresh)
				if oldFirst {
					_ = a.Report(alive(1, 0))
					_ = b.Report(alive(1, 0))
				} else {
					_ = b.Report(alive(1, 0))
					_ = a.Report(alive(1, 0))
				}
				f.seal()
				require.Equal(t, uint64(1), *acked)
				require.Empty(t, *verdictsFresh)
				require.Len(t, *verdictsOld, 1)
				require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, (*verdictsOld)[0].Kind)
				require.Equal(t, old.Incarnation, (*verdictsOld)[0].Proc.Incarnation)
			})
		})
	}
}

// TestCollector_IgnoresOtherMembers: a session cannot report members that were not in its hello.
func TestCollector_IgnoresOtherMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		mine, other := f.member(t, 0), f.member(t, 1)
		s, _, _ := open(t, f, mine)
		_ = s.Report(alive(1, 0, 1))
		_ = s.Report(&musterv1.SessionReport{Seq: 2, Reports: []*musterv1.ProcReport{{Proc: other}}})
		e, _ := f.seal()
		b := e.Commands[0].GetReport()
		require.Empty(t, b.Reports)
		require.Equal(t, id.AppendRuns(nil, []uint32{0}), b.Groups[0].Ranks.Runs)
	})
}

// TestCollector_HostileRuns: the cost of a heartbeat depends on the members of the session, not on
// the ranks that it names.
func TestCollector_HostileRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		s, _, _ := open(t, f, f.member(t, 5))
		everybody := binary.AppendUvarint([]byte{0}, id.MaxProcs)
		m := &musterv1.SessionReport{Seq: 1}
		for i := range 1000 {
			m.Alive = append(m.Alive, &musterv1.RankRuns{World: fmt.Sprint("x", i), Runs: everybody})
		}
		m.Alive = append(m.Alive, &musterv1.RankRuns{World: "w", Runs: everybody})
		for range 100 {
			require.NoError(t, s.Report(m))
		}
		require.Len(t, s.reporter.alive, 1)
		e, _ := f.seal()
		require.Equal(t, id.AppendRuns(nil, []uint32{5}), e.Commands[0].GetReport().Groups[0].Ranks.Runs)
	})
}

// TestCollector_AcksAfterAllFailures: many detailed reports are split over entries and
// acknowledged with the last one. A session with too many of them is refused.
func TestCollector_AcksAfterAllFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		var members []*musterv1.ProcRef
		m := &musterv1.SessionReport{Seq: 9}
		for rank := range uint32(40) {
			p := f.member(t, rank)
			members = append(members, p)
			r := &musterv1.ProcReport{Proc: p}
			for a := range 20 {
				r.FailedActors = append(r.FailedActors, &musterv1.FailedActor{Actor: fmt.Sprint("a", a), Cause: strings.Repeat("x", 1000)})
			}
			m.Reports = append(m.Reports, r)
		}
		s, acked, _ := open(t, f, members...)
		require.NoError(t, s.Report(m))
		require.ErrorIs(t, s.Report(m), ErrTooMuch)
		reported := 0
		for entries := 0; *acked == 0; entries++ {
			require.Less(t, entries, 10)
			e, _ := f.seal()
			require.Less(t, proto.Size(e), 320<<10)
			reported += len(e.Commands[0].GetReport().Reports)
		}
		require.Equal(t, 40, reported)
		require.Equal(t, uint64(9), *acked)
	})
}

// TestCollector_RanksOfHosts: a host reports failed actors of the ranks that it runs, and of no
// others.
func TestCollector_RanksOfHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, _ := newFake(t, nil)
		f.lead()
		a, _ := f.host(t, "a"), f.host(t, "b")
		f.gang(t, "w", 2)
		var reports []*musterv1.ProcReport
		for rank := range uint32(2) {
			reports = append(reports, &musterv1.ProcReport{
				Proc: &musterv1.ProcRef{World: "w", Rank: rank}, HeldOrder: 1, FailedActors: []*musterv1.FailedActor{{Actor: "x"}},
			})
		}
		s, _, _ := open(t, f, a)
		require.NoError(t, s.Report(&musterv1.SessionReport{Seq: 1, Reports: reports}))
		e, _ := f.seal()
		require.Len(t, e.Commands[0].GetReport().Reports, 1)
		require.Equal(t, a.String(), f.machine.State.HostOf(e.Commands[0].GetReport().Reports[0].Proc).String())
	})
}

// TestBatch_VerdictsOfHostsAndPrograms: a program and the host that runs its rank each receive
// their own verdict, even if both reported in one batch.
func TestBatch_VerdictsOfHostsAndPrograms(t *testing.T) {
	type received struct{ r, v string }
	var out []received
	reporter := func(name string) *reporter {
		return &reporter{verdicts: func(vs []*musterv1.Verdict) {
			for _, v := range vs {
				out = append(out, received{name, fmt.Sprintf("%d#%d by %d %v", v.Proc.Rank, v.Proc.Incarnation, v.HeldOrder, v.Kind)})
			}
		}}
	}
	program, host := reporter("program"), reporter("host")
	own := group{world: "w", role: musterv1.Role_ROLE_WORKER}
	b := &batch{
		report: &musterv1.ReportBatch{}, sessions: []sessionReports{{r: program}, {r: host}},
		heartbeats: []heartbeat{{3, 0, 50}}, spans: []span{{own, 0, 1}},
	}
	b.addExplicit(&musterv1.ProcReport{Proc: &musterv1.ProcRef{World: "w", Rank: 3}, HeldOrder: 30}, host)
	at := func(incarnation uint64) *musterv1.ProcRef {
		return &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: 3, Incarnation: incarnation}
	}
	b.settle(&musterv1.Outcome{Body: &musterv1.Outcome_Verdicts{Verdicts: &musterv1.Verdicts{Verdicts: []*musterv1.Verdict{
		{Proc: at(0), Kind: musterv1.Verdict_KIND_EXPIRED},                         // a packed group of members
		{Proc: at(0), Kind: musterv1.Verdict_KIND_SUPERSEDED, HeldOrder: 30},       // explicit
		{Proc: &musterv1.ProcRef{World: "x"}, Kind: musterv1.Verdict_KIND_UNKNOWN}, // unknown here
	}}}})
	require.ElementsMatch(t, []received{
		{"program", "3#50 by 0 KIND_EXPIRED"}, {"host", "3#0 by 30 KIND_SUPERSEDED"},
	}, out)
}
