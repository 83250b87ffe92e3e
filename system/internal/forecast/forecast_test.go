package forecast

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const hour, minute = time.Hour, time.Minute

func TestRun_WithoutHistoryBothStartsUseTheLimits(t *testing.T) {
	c := newCluster(t, 1, nil)
	running := c.submit(c.world("ann", spec("running", 4, 2*hour)))
	c.Run(30 * minute)
	next := c.submit(c.world("bob", spec("next", 4, hour)))
	last := c.submit(c.world("ann", spec("last", 2, 0)))

	f := c.forecast()
	require.Equal(t, waits(90*minute, 90*minute), c.waits(f.Start(next)))
	require.Equal(t, waits(150*minute, 150*minute), c.waits(f.Start(last)))
	require.Equal(t, f.Start(last), f.StartOfPart("last"))
	require.Zero(t, f.Start(running))
	require.Zero(t, f.StaysUntilNs)

	var bars []string
	for _, stay := range f.Stays {
		ends := c.waits(Times{stay.StartNs, stay.EndNs})
		bars = append(bars, fmt.Sprint(stay.Record.World, " ", stay.Runs, " ", ends, " ", stay.Places[0].Room.GPUs))
		byGeneration, _ := f.Stay(stay.Generation)
		require.Equal(t, stay, byGeneration)
	}
	require.Equal(t, []string{"running true [-30m0s 1h30m0s] 4", "next false [1h30m0s 2h30m0s] 4", "last false [2h30m0s -1ns] 2"}, bars)
}

func TestRun_LeavesUnknownStartsEmpty(t *testing.T) {
	for name, limit := range map[string]time.Duration{"no limit": 0, "beyond the horizon": Horizon + minute} {
		c := newCluster(t, 1, nil)
		c.submit(c.world("ann", spec("running", 4, limit)))
		next := c.submit(c.world("bob", spec("next", 1, hour)))
		f := c.forecast()
		require.Zero(t, f.Start(next), name)
		require.False(t, f.Cut, name)
	}
}

func TestRun_ExpectsTheRunTimesOfSimilarJobs(t *testing.T) {
	for name, test := range map[string]struct {
		user, world string
		gpus        int
		limit, ran  time.Duration
		want        [2]time.Duration
	}{
		"the owner's jobs of that name":    {"ann", "train-9", 4, 10 * hour, 0, waits(2*hour, 10*hour)},
		"that name in another size":        {"ann", "train-9", 3, 10 * hour, 0, waits(2*hour, 10*hour)},
		"jobs of that size":                {"abe", "train-9", 4, 10 * hour, 0, waits(3*hour, 10*hour)},
		"no similar job":                   {"abe", "train-9", 3, 10 * hour, 0, waits(10*hour, 10*hour)},
		"only runs that took longer":       {"ann", "train-9", 4, 10 * hour, 150 * minute, waits(30*minute, 450*minute)},
		"longer than all jobs of its name": {"ann", "train-9", 4, 10 * hour, 4 * hour, waits(2*hour, 6*hour)},
		"longer than all jobs":             {"ann", "train-9", 4, 10 * hour, 7 * hour, waits(3*hour, 3*hour)},
		"never beyond the limit":           {"ann", "train-9", 4, hour, 0, waits(hour, hour)},
		"no limit":                         {"ann", "train-9", 4, 0, 0, waits(2*hour, unknown)},
	} {
		for _, endedWorlds := range []uint32{1000, 0} { // with 0, only the history has the ended jobs
			settings := fsm.DefaultSettings()
			settings.EndedWorlds = endedWorlds
			c := newCluster(t, 1, settings)
			for i, d := range []time.Duration{hour, 2 * hour, 3 * hour} {
				c.complete("ann", spec(fmt.Sprint("train-", i), 4, 0), d)
			}
			c.complete("bob", spec("other-1", 4, 0), 5*hour)
			c.complete("bob", spec("other-2", 4, 0), 6*hour)

			c.submit(c.world(test.user, spec(test.world, test.gpus, test.limit)))
			c.Run(test.ran)
			next := c.submit(c.world("bob", spec("next", 4, hour)))
			require.Equal(t, test.want, c.waits(c.forecast().Start(next)), name)
		}
	}
}

func TestRun_AnArrayLearnsFromItsTasksAndStartsThoseWithoutWorlds(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.complete("ann", spec("sweep-1000", 4, 0), 50*minute)
	sweep := c.submit(c.job("ann", array(spec("sweep", 4, hour), 100, 0)))
	after := jobOfOne(spec("report", 1, hour))
	after.After = []*musterv1.Dependency{{Name: "sweep"}}
	report := c.submit(c.job("ann", after))
	c.Run(10 * minute)
	c.Exit("sweep-0", 0)
	require.Zero(t, c.State.Generation("sweep-99"))

	f := c.forecast()
	require.Equal(t, waits(10*minute, hour), c.waits(f.Start(sweep)))
	require.Equal(t, waits(98*10*minute, 98*hour), c.waits(f.StartOfPart("sweep-99")))
	require.Equal(t, waits(99*10*minute, 99*hour), c.waits(f.Start(report)))
	last := f.Stays[len(f.Stays)-2]
	require.Equal(t, []any{"sweep-99", uint64(0), sweep}, []any{last.Record.World, last.Generation, last.Job})
}

func TestRun_AJobThatAwaitsAFailureHasNoStart(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.submit(c.world("ann", spec("train", 1, hour)))
	rescue := jobOfOne(spec("rescue", 1, hour))
	rescue.After = []*musterv1.Dependency{{Name: "train", OnlyFailure: true}}
	generation := c.submit(c.job("ann", rescue))
	require.Zero(t, c.forecast().Start(generation))
}

func TestRun_ObeysHoldsBeginTimesAndTheEndOfAnAllowance(t *testing.T) {
	c := newCluster(t, 2, nil)
	c.SetTeam("a", &musterv1.TeamLimits{MaxGpusPerUser: proto.Uint32(1)})
	c.allow("ann", 2, hour)
	deferred := func(name string, deferral *musterv1.Deferral) uint64 {
		command := c.world("ann", spec(name, 1, 2*hour))
		command.GetUpsertWorld().Deferral = deferral
		return c.submit(command)
	}
	held := deferred("held", &musterv1.Deferral{Hold: &musterv1.Hold{}})
	deferred("running", nil)
	allowed := deferred("allowed", &musterv1.Deferral{BeginUnixMs: c.dateIn(10 * minute)})
	tooLate := deferred("too-late", &musterv1.Deferral{BeginUnixMs: c.dateIn(20 * minute)})

	f := c.forecast()
	require.Zero(t, f.Start(held))
	require.Equal(t, waits(10*minute, 10*minute), c.waits(f.Start(allowed)))
	require.Equal(t, waits(130*minute, 130*minute), c.waits(f.Start(tooLate)), "with the allowance it would follow the first job")
}

func TestRun_AJobThatIsBeingStoppedKeepsItsHostsForItsGrace(t *testing.T) {
	for name, stop := range map[string]func(*cluster){
		"canceled": func(c *cluster) { c.Stop("slow") },
		"preempted": func(c *cluster) {
			c.submit(c.world("ann", spec("urgent", 2, hour)))
		},
	} {
		c := newCluster(t, 1, nil)
		c.StopTakes = hour
		slow := spec("slow", 4, 0)
		slow.Preemptible, slow.Priority, slow.Timeouts = true, -1, &musterv1.Timeouts{ProcTimeoutNs: int64(10 * minute)}
		c.submit(c.world("ann", slow))
		c.Run(hour)
		next := func() *musterv1.Command { return c.world("ann", spec("next", 2, hour)) }
		require.Equal(t, waits(10*minute, 10*minute), c.waits(c.try(next()).Times), "%s: the job would preempt", name)

		stop(c)
		c.Run(3 * minute)
		require.Equal(t, waits(7*minute, 7*minute), c.waits(c.try(next()).Times), name)
		generation := c.submit(next())
		require.Equal(t, waits(7*minute, 7*minute), c.waits(c.forecast().Start(generation)), name)

		c.Run(7*minute + time.Second)
		require.Equal(t, waits(4*time.Second, 4*time.Second), c.waits(c.forecast().Start(generation)), "%s: the host is overdue", name)
	}
}

func TestRun_ALongArrayIsOnlyPlayedAsFarAsJobsNeedIt(t *testing.T) {
	c := newCluster(t, 1, nil)
	sweep := c.submit(c.job("ann", array(spec("sweep", 4, 10*minute), 10_000, 0)))
	c.submit(c.world("bob", spec("impossible", 5, hour)))
	held := c.world("bob", spec("held", 1, hour))
	held.GetUpsertWorld().Deferral = &musterv1.Deferral{Hold: &musterv1.Hold{}}
	c.submit(held)

	f := c.forecast()
	require.False(t, f.Cut)
	require.Equal(t, waits(10*minute, 10*minute), c.waits(f.Start(sweep)))
	for _, w := range c.Result.Queue {
		rec := w.Record()
		require.Equal(t, rec.World != "impossible", f.Start(rec.Generation).LateNs != 0, rec.World)
	}
	require.Less(t, len(f.Stays), len(c.Result.Queue)+100, "the horizon has room for 2,016 tasks")
	require.Equal(t, f.Stays[len(f.Stays)-1].StartNs, f.StaysUntilNs)

	late := c.world("bob", spec("late", 4, hour))
	late.GetUpsertWorld().Deferral = &musterv1.Deferral{BeginUnixMs: c.dateIn(30 * hour)}
	generation := c.submit(late)
	require.GreaterOrEqual(t, c.waits(c.forecast().Start(generation))[1], 30*hour)
}

func TestRun_AVictimThatSavesKeepsItsHostsForPreemptWait(t *testing.T) {
	c := newCluster(t, 1, nil)
	victim := spec("victim", 4, 0)
	victim.Preemptible, victim.Priority = true, -1
	generation := c.submit(c.world("ann", victim))
	c.Save("victim")
	urgent := c.submit(c.world("ann", spec("urgent", 4, hour)))

	f := c.forecast()
	wait := time.Duration(c.State.Settings().MinRunNs+c.State.Settings().PreemptWaitNs) + grace
	require.Equal(t, waits(wait, wait), c.waits(f.Start(urgent)))
	stay, _ := f.Stay(generation)
	require.Equal(t, f.Start(urgent).ExpectedNs, stay.EndNs)
}

// busyCluster has a long queue of jobs, of which only the first has hosts.
func busyCluster(t *testing.T) *cluster {
	c := newCluster(t, 1, nil)
	c.complete("ann", spec("earlier", 4, 0), minute)
	c.SetTeam("a", &musterv1.TeamLimits{Gpus: proto.Uint32(4)})
	c.submit(c.job("ann", array(spec("sweep", 4, hour), 100, 0)))
	return c
}

func TestRun_ChangesNothingAndIsRepeatable(t *testing.T) {
	c := busyCluster(t)
	before, err := fsmtest.Encode(c.State)
	require.NoError(t, err)
	snapshot := Take(c.State, c.ClockNs)
	first, err := Run(snapshot, nil)
	require.NoError(t, err)
	after, err := fsmtest.Encode(c.State)
	require.NoError(t, err)
	require.Equal(t, before, after)

	// The cluster goes on meanwhile, which the race detector watches.
	var wg sync.WaitGroup
	again, errs := make([]*Forecast, 2), make([]error, 2)
	for i := range again {
		wg.Go(func() { again[i], errs[i] = Run(snapshot, nil) })
	}
	c.Run(5 * hour)
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
	for _, f := range again {
		require.Equal(t, first.expected.startOfName, f.expected.startOfName)
		require.Equal(t, first.late.startOfName, f.late.startOfName)
	}
}

func TestRun_ABudgetLeavesTheBackOfTheQueueUnknown(t *testing.T) {
	c := busyCluster(t)
	_, late, err := runBoth(Take(c.State, c.ClockNs), 5000, nil, nil)
	require.NoError(t, err)
	require.True(t, late.isCut)
	require.Equal(t, c.ClockNs+int64(hour), late.stays.startOfName["sweep-1"])
	require.NotContains(t, late.stays.startOfName, "sweep-99")
}

func TestRun_EndsWithAnErrorOrAPanicOfItsPace(t *testing.T) {
	c := busyCluster(t)
	snapshot, canceled := Take(c.State, c.ClockNs), errors.New("canceled")
	calls := 0
	_, err := Run(snapshot, func() error { calls++; return canceled })
	require.ErrorIs(t, err, canceled)
	require.Equal(t, 1, calls)

	_, err = Run(snapshot, func() error { panic("a bug") })
	require.ErrorContains(t, err, "panic in a forecast: a bug")
}

func TestIsNear(t *testing.T) {
	for _, near := range [][2]time.Duration{{0, 10 * minute}, {hour, 2 * hour}, {2 * hour, hour}} {
		require.True(t, IsNear(near[0], near[1]), near)
	}
	for _, far := range [][2]time.Duration{{0, 11 * minute}, {hour, 121 * minute}, {121 * minute, hour}} {
		require.False(t, IsNear(far[0], far[1]), far)
	}
}
