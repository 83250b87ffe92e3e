package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// preempts creates a world, and returns those that are stopped for it at once.
func (p *pool) preempts(ranks int, options ...option) []string {
	return p.victims(func() { p.create("urgent", ranks, options...) })
}

func TestPreempt_NeedsAPreemptibleWorldOfALowerPriority(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(3, 3, "a")
	p.create("firm", 1, priority(-1))
	p.create("equal", 1, preemptible)
	p.create("lower", 1, preemptible, priority(-1))
	p.Run(minRun)
	require.Empty(t, p.victims(func() { p.create("large", 2, priority(0)) }), "it would not fit")
	p.Stop("large")
	require.Equal(t, []string{"lower"}, p.preempts(1))
	p.has("urgent", "a:1")
	require.Equal(t, []string{"lower"}, p.queue())
}

func TestPreempt_NotWithinMinRun(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 1, "a")
	p.create("victim", 1, preemptible)
	p.create("urgent", 1, priority(1))
	require.Empty(t, p.victims(func() { p.Run(minRun - time.Second) }))
	p.waits("urgent", "0 of 1 slot is free; reserved; min-run still protects jobs that it may preempt")
	require.Equal(t, []string{"victim"}, p.victims(func() { p.Run(time.Second) }))
}

func TestPreempt_NewBorrowersDoNotRenewMinRun(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.SetTeam("audio", quota(0))
	p.SetTeam("vision", quota(2))
	p.create("first", 1, team("audio"), preemptible)
	p.create("owner", 2, team("vision"))
	p.Run(minRun / 2)
	p.create("second", 1, team("audio"), preemptible)
	p.create("short", 1, team("audio"), preemptible, limit(minRun/4))
	p.has("second", "")
	p.has("short", "a:1")
	p.Run(minRun/2 + time.Minute)
	p.has("owner", "a:2")
}

func TestPreempt_BorrowersOnlyForAWorldWithinItsQuota(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][]string{"within": {"borrows"}, "beyond": nil, "unlimited": nil} {
		p := newPool(t).hosts(4, 4, "a")
		p.SetTeam("audio", quota(2))
		p.SetTeam("within", quota(2))
		p.SetTeam("beyond", quota(1))
		p.create("own", 2, team("audio"))
		p.create("borrows", 2, team("audio"), preemptible)
		p.Run(minRun)
		require.Equal(t, want, p.preempts(2, team(name), preemptible, priority(-1)), name)
	}
}

func TestPreempt_LeavesATeamItsQuota(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("audio", quota(3))
	p.SetTeam("vision", quota(4))
	for i := range 4 {
		p.create(fmt.Sprint("audio-", i), 1, team("audio"), preemptible)
	}
	p.Run(minRun)
	require.Empty(t, p.preempts(2, team("vision")))
}

func TestVictims_AreBorrowersThenLowThenWithLittleWork(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("audio", quota(0))
	p.create("borrows", 1, team("audio"), preemptible)
	p.create("low", 1, preemptible, priority(-1))
	p.create("old", 1, preemptible)
	p.Run(time.Hour)
	p.create("young", 1, preemptible)
	p.Run(minRun)
	for _, want := range []string{"borrows", "low", "young", "old"} {
		require.Equal(t, []string{want}, p.victims(func() { p.create("for-"+want, 1, priority(1)) }))
	}
}

func TestVictims_AreFew(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a", "b")
	p.create("large", 4, preemptible)
	for i := range 4 {
		p.create(fmt.Sprint("small-", i), 1, preemptible)
	}
	p.Run(minRun)
	require.Equal(t, []string{"large"}, p.preempts(4, priority(1)))
}

func TestVictims_ThatSaveComeFirstAndKeepTheRoomMeanwhile(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(3, 3, "a").hosts(3, 3, "b")
	p.create("saves", 2, preemptible)
	p.Save("saves")
	p.Run(time.Hour)
	p.create("young", 3, preemptible)
	p.Run(minRun)
	require.Empty(t, p.preempts(3, priority(1)))
	p.waits("urgent", "1 preempted job must end first")
	require.Equal(t, preemptWait+stopTime, p.startsIn("urgent"))

	p.create("other", 1, priority(0), limit(time.Second))
	p.has("other", "")
	require.Equal(t, []string{"saves"}, p.victims(func() { p.Save("saves") }))
	p.has("urgent", "a:3")
}

func TestVictims_AreSparedIfOtherRoomAppears(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 1, "a")
	p.create("saves", 1, preemptible)
	p.Save("saves")
	p.Run(minRun)
	require.Empty(t, p.victims(func() {
		p.create("urgent", 1, priority(1))
		p.hosts(1, 1, "b").Run(time.Hour)
	}))
	p.has("urgent", "b:1")
}

func TestPreempt_TakesNoRoomThatIsReservedForAnEarlierWorld(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a").hosts(2, 2, "b")
	p.create("victim", 2, preemptible, priority(-1))
	p.Save("victim")
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 4, perHost(4))
	p.Run(minRun)
	p.create("urgent", 2)
	p.has("urgent", "")
	p.Run(preemptWait + time.Second)
	p.has("urgent", "b:2")
}
