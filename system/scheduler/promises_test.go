package scheduler_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

func promoteAfter(d time.Duration) func(*musterv1.Settings) {
	return func(s *musterv1.Settings) { s.PromoteAfterNs = int64(d) }
}

func grace(d time.Duration) option {
	return func(r *request) { r.Timeouts = &musterv1.Timeouts{ProcTimeoutNs: int64(d)} }
}

func shortMaxGrace(s *musterv1.Settings) { s.MaxGraceNs = proto.Int64(int64(30 * time.Second)) }

// even replaces the pool with three hosts of four GPUs. Its worlds save only at their start, so as
// victims they use all of their notice.
func (p *random) even(changes ...func(*musterv1.Settings)) {
	p.pool = newPool(p.t, append(changes, shortMaxGrace)...).hosts(4, 4, "a", "b", "c")
	p.StopTakes, p.Interval = 30*time.Second, 5*time.Minute
	p.OnStart = func(world string) {
		p.After(0, func() {
			if p.Runs(world) {
				p.Save(world)
			}
		})
	}
}

// add creates a world with a GPU for each rank.
func (p *random) add(ranks int, options ...option) string {
	name := fmt.Sprint("w", len(p.worlds))
	p.worlds = append(p.worlds, name)
	p.create(name, ranks, append(options, gpus(1))...)
	return name
}

func TestPlan_GivesATeamItsQuota(t *testing.T) {
	var longest time.Duration
	t.Cleanup(func() { require.Greater(t, longest, minRun) })
	eachPool(t, func(t *testing.T, p *random) {
		p.even()
		for _, name := range teams {
			p.SetTeam(name, quota(4))
		}
		audit := fsmtest.NewAudit(p.Pool)
		for range 40 {
			ranks := 1 << p.IntN(3)
			p.add(ranks, perHost(ranks), team(teams[p.IntN(1+p.IntN(3))]), limit(p.minutes(120)), p.sometimes(2, preemptible), grace(p.minutes(90)))
			p.Run(p.minutes(20))
		}
		p.Run(day)
		require.Empty(t, audit.Late)
		require.Empty(t, audit.Needless)
		longest = max(longest, audit.LongestCovered)
	})
}

// Small worlds of a lighter team keep the pool full.
func TestPlan_PromotesAHeavyUser(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		after := p.minutes(60) // also less than min-run and reserve-after
		p.even(promoteAfter(after))
		p.SetTeam("light", &musterv1.TeamLimits{Weight: 1000})
		p.StopTakes = 0
		p.use(team("heavy"), 12, time.Hour)
		p.OnStart = func(world string) { p.After(p.minutes(29), func() { p.Exit(world, 0) }) }
		for range 12 {
			p.add(1, team("light"))
		}
		large, began := p.add(4*(1+p.IntN(3)), perHost(4), team("heavy")), p.ClockNs
		for ; !p.Runs(large); p.Run(30 * time.Second) {
			waited := time.Duration(p.ClockNs - began)
			require.Less(t, waited, after+time.Hour+2*stopTime)
			for len(p.queue()) < 4 && !p.Runs(large) {
				p.add(1, team("light"), p.sometimes(2, limit(30*time.Minute)))
			}
		}
	})
}

func TestPlan_LendsReservedRoomAndGetsItBack(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.even()
		held, takes, isLimited := 1+p.IntN(6), 20*time.Minute+p.minutes(40), p.IntN(3) > 0
		blocker := p.add(held, limit(map[bool]time.Duration{true: takes}[isLimited]))
		large, endNs := p.add(12), p.ClockNs+int64(takes)
		p.OnStop = func(world string) {
			require.GreaterOrEqual(t, time.Duration(p.ClockNs-p.World(world).Record.PlacedNs), minRun)
		}
		p.Run(reserveAfter)
		for left := takes - reserveAfter; left > 0 && held < 12; left = time.Duration(endNs - p.ClockNs) {
			require.False(t, p.Runs(p.add(1)))
			small := p.add(1, preemptible, grace(p.minutes(90)))
			require.Equal(t, !isLimited || left > minRun+preemptWait+time.Second, p.Runs(small), "%v before the end", left)
			held++
			p.Run(min(left, p.minutes(8)))
		}
		if p.Run(max(time.Duration(endNs-p.ClockNs), 0)); !isLimited {
			p.Exit(blocker, 0)
			p.Run(minRun + preemptWait)
		}
		p.Run(stopTime)
		require.True(t, p.Runs(large))
	})
}

func TestPlan_BackfillsByAnEstimateUntilPromotion(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.even(promoteAfter(2 * time.Hour))
		p.add(1 + p.IntN(8))
		p.add(12)
		began := p.ClockNs
		for range 8 {
			p.Run(reserveAfter + p.minutes(20))
			waited, takes := time.Duration(p.ClockNs-began), p.minutes(90)
			small := p.add(1, limit(takes))
			require.Equal(t, waited < 2*time.Hour && takes < waited, p.Runs(small), "%v after %v", takes, waited)
			p.Stop(small)
		}
	})
}

// The urgent worlds fit in any GPUs, so it is enough to count those.
func TestPlan_NeedsEachVictim(t *testing.T) {
	preemptions := 0
	t.Cleanup(func() { require.Positive(t, preemptions) })
	eachPool(t, func(t *testing.T, p *random) {
		p.even()
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			i := slices.IndexFunc(r.Commands, func(c *musterv1.Command) bool { return c.GetPreempt() != nil })
			if i != 0 || r.Queue[0].Record().Spec.Priority == 0 {
				return
			}
			lacks, soon := int64(r.View(0, 0, 0).Gpus)-12, int64(0)
			var freed []int64
			for _, name := range p.worlds {
				w := p.World(name)
				if lacks += w.Held.GPUs; w.Held.GPUs > 0 && w.Record.Spec.TimeLimitNs-fsm.TimeUsed(w.Record, r.NowNs) <= int64(preemptWait) {
					soon += w.Held.GPUs
				}
				if slices.Contains(r.Commands[0].GetPreempt().Victims, w.Record.GetGeneration()) {
					freed = append(freed, w.Held.GPUs)
				}
			}
			require.Less(t, soon, lacks, "time limits free enough")
			for _, n := range slices.Sorted(slices.Values(freed))[1:] {
				lacks -= n
			}
			require.Positive(t, lacks, "the smallest victim is not needed")
			preemptions++
		}
		p.add(9, perHost(3), preemptible, limit(time.Hour)) // it frees much, but no whole host
		p.add(1, preemptible, limit(time.Hour))
		for range 12 {
			for len(p.queue()) == 0 {
				p.add(1+p.IntN(1+p.IntN(7)), preemptible, p.sometimes(2, perHost(1)), limit(minRun+p.minutes(30)+10*time.Second))
			}
			p.Stop(p.queue()[0])
			p.Run(minRun)
			p.Stop(p.add(2+p.IntN(7), priority(1)))
		}
	})
}

func TestOrder_QuotaComesBeforeAgeAndUsage(t *testing.T) {
	t.Parallel()
	p := newPool(t, promoteAfter(time.Hour)).hosts(4, 4, "a")
	p.SetTeam("light", quota(1))
	p.SetTeam("heavy", quota(3))
	p.use(team("heavy"), 3, day)
	p.create("runs", 4)
	p.create("promoted", 4, team("heavy"), preemptible)
	p.Run(time.Hour)
	p.create("within", 1, team("light"), preemptible)
	p.create("then-borrows", 1, team("light"), preemptible)
	p.create("borrows", 2, team("light"), preemptible)
	p.create("owner", 3, team("heavy"))
	require.Equal(t, []string{"within", "then-borrows", "owner", "promoted", "borrows"}, p.queue())
	p.Exit("runs", 0)
	require.Equal(t, []string{"promoted", "then-borrows", "borrows"}, p.queue())
}

func TestOrder_ChargesTheGreatestShare(t *testing.T) {
	t.Parallel()
	for _, whole := range []option{gibibytes(4), func(r *request) { r.Resources.MilliCpus = 2000 }} {
		p := newPool(t)
		p.host("a", &musterv1.HostSpec{Slots: 8, MilliCpus: 2000, MemoryBytes: 4 << 30})
		p.SetTeam("light", &musterv1.TeamLimits{Weight: 1})
		p.create("whole", 1, team("heavy"), whole)
		p.use(team("light"), 4, time.Hour)
		p.create("heavy", 9, team("heavy"))
		p.create("light", 9, team("light"))
		require.Equal(t, []string{"light", "heavy"}, p.queue())
		p.Exit("whole", 0)
		require.Equal(t, []string{"light", "heavy"}, p.queue())
	}
}

func TestPreempt_AWorldWithoutGPUsThatNoQuotaCovers(t *testing.T) {
	t.Parallel()
	for limits, want := range map[*musterv1.TeamLimits][]string{quota(0): {"prepare"}, {Slots: proto.Uint32(4)}: nil} {
		p := newPool(t).hosts(4, 2, "a")
		p.SetTeam("vision", limits)
		p.SetTeam("audio", quota(2))
		p.create("prepare", 4, gpus(0), team("vision"), preemptible)
		p.Run(minRun)
		require.Equal(t, want, p.preempts(2, gpus(1), team("audio")))
	}
}

func TestPreempt_ABorrowerThatStopsWithALongGrace(t *testing.T) {
	t.Parallel()
	p := newPool(t, shortMaxGrace).hosts(1, 1, "a")
	p.StopTakes = day
	p.create("lingers", 1, preemptible, grace(day))
	p.Run(minRun)
	p.Stop("lingers")
	p.create("urgent", 1, priority(1))
	p.waits("urgent", "1 preempted job must end first")
}

func TestPreempt_TwoWorldsDoNotAwaitOneTimeLimit(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.create("victim", 1, preemptible)
	p.create("ends", 1, limit(minRun+time.Minute))
	p.Run(minRun)
	require.Empty(t, p.victims(func() { p.create("first", 1, priority(1)) }))
	require.Equal(t, []string{"victim"}, p.preempts(1, priority(1)))
}

func TestLoan_IsTheOnlyRightOfAPromotedWorld(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.create("runs", 1)
	p.create("big", 4)
	p.create("early", 1, preemptible)
	p.Run(2 * day)
	p.create("firm", 1)
	p.waits("firm", "the free capacity is reserved for an earlier job; with --preemptible it may use that capacity meanwhile")
	p.Gang(func() { // this also saves and loads the state
		p.create("one", 1, preemptible)
		p.create("two", 1, preemptible)
	})
	p.Gang(func() {})
	p.Exit("runs", 0)
	require.Empty(t, p.victims(func() { p.Run(time.Hour) }))
	require.Equal(t, []string{"one", "two"}, p.victims(func() { p.Exit("early", 0) }))
	p.has("big", "a:4")
}

func TestLoan_GoesOnIfItsLenderLeaves(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.create("runs", 1, limit(time.Hour))
	p.create("big", 2)
	p.create("loan", 1, preemptible)
	p.Save("loan")
	p.Run(time.Hour - time.Minute)
	require.NotNil(t, p.World("loan").Record.Preemption)
	require.NoError(t, p.State.Check())
	p.Stop("big")
	p.Run(time.Hour)
	require.Zero(t, p.World("loan").Record.EarlierCauses)
}

func TestWhy_AdvisesNoBorrowingInAFullPool(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.SetTeam("audio", quota(2))
	p.create("runs", 2, team("audio"))
	p.create("next", 1, gpus(1), team("audio"))
	p.waits("next", "it needs 1 GPU, but team audio has a quota of 2 and holds 2")
}

// Each victim makes room for several worlds, and the others do not wait for its end.
func TestPreempt_AtOnceForManySmallWorlds(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a", "b", "c", "d")
	p.StopTakes = time.Second
	for i := range 4 {
		p.create(fmt.Sprint("large-", i), 4, preemptible)
	}
	p.Run(minRun)
	require.Len(t, p.victims(func() {
		for i := range 12 {
			p.create(fmt.Sprint("small-", i), 1, priority(1))
		}
	}), 3)
}

func TestOrder_StartsNoWorldThatIsAboutToBorrow(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.SetTeam("audio", quota(1))
	p.SetTeam("vision", quota(1))
	p.create("runs", 2)
	p.create("yields", 1, team("audio"), preemptible)
	p.create("firm", 1, team("audio"))
	p.create("owner", 1, team("vision"))
	p.Exit("runs", 0)
	require.Equal(t, []string{"yields"}, p.queue())
}
