package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func (p *pool) delays(world string, limit time.Duration) bool {
	return p.Result.Delays(p.World(world).Record.Generation, int64(limit))
}

func serverMaxGrace(s *musterv1.Settings) { s.MaxGraceNs = new(int64(fsm.ServerMaxGrace)) }

func TestLoan_PassesToTheNextWorldThatItHasOvertaken(t *testing.T) {
	t.Parallel()
	for level, recalls := range map[int]bool{0: true, -1: false} {
		p := newPool(t).hosts(4, 4, "a")
		p.create("busy", 2)
		p.create("first", 4)
		p.create("next", 4, priority(level))
		p.Run(reserveAfter)
		p.create("loan", 1, preemptible)
		p.Stop("first")
		p.Exit("busy", 0)
		require.True(t, p.Runs("loan"))
		p.Run(minRun + preemptWait + stopTime)
		require.Equal(t, recalls, p.Runs("next"))
	}
}

// No plan names lenders for such a world, but the rules accept a Place that does.
func TestLoan_IsNeverAWorldThatCannotBePreempted(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.create("busy", 2, limit(time.Hour))
	p.create("big", 4)
	p.Manual = true
	p.create("plain", 1, priority(1))
	place := p.Plan().Commands[0]
	place.GetPlace().Lenders = []uint64{p.World("big").Record.Generation}
	p.Manual = false
	p.Do(place)
	p.Run(2 * time.Hour)
	require.True(t, p.Runs("plain"))
}

func TestDelays_AReservationWithoutATime(t *testing.T) {
	t.Parallel()
	for hostGPUs, limits := range map[int]*musterv1.TeamLimits{4: quota(16), 8: quota(4), 16: {MaxGpusPerUser: new(uint32(4))}} {
		p := newPool(t).hosts(hostGPUs, hostGPUs, "a")
		p.SetTeam("vision", limits)
		p.create("busy", 2, gpus(1), asAnn)
		p.create("early", 1, gpus(1), asAnn, limit(day))
		p.Run(time.Second)
		p.create("big", 4, gpus(1), asAnn)
		p.Run(time.Hour)
		p.create("late", 1, gpus(1), asAnn, limit(time.Minute))
		require.True(t, p.delays("late", 0))
		require.True(t, p.delays("late", 2*time.Hour))
		require.False(t, p.delays("late", 2*time.Minute))
		require.False(t, p.delays("early", 0))
	}
}

func TestOrder_PromotesAWorldWithoutAQuota(t *testing.T) {
	t.Parallel()
	p := newPool(t, promoteAfter(time.Hour)).hosts(1, 1, "a")
	p.SetTeam("vision", quota(1))
	p.create("busy", 1, asAnn)
	p.create("prepare", 1, gpus(0))
	p.Run(time.Minute)
	p.create("within", 1, asAnn)
	require.Equal(t, []string{"within", "prepare"}, p.queue())
	p.Run(time.Hour)
	p.Exit("busy", 0)
	require.True(t, p.Runs("prepare"))
}

func TestElastic_BorrowsOnlyAfterWorldsWithinTheirQuota(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("vision", quota(2))
	p.SetTeam("audio", quota(2))
	p.create("busy", 4)
	p.elastic("elastic", 1, 4, perHost(1), asAnn, preemptible)
	p.create("due", 2, team("audio"))
	p.Exit("busy", 0)
	p.has("elastic", "a:1 a:1")
	p.has("due", "a:2")
}

func TestQuota_PassesAReservationWithoutATimeUntilPromotion(t *testing.T) {
	t.Parallel()
	p := newPool(t, promoteAfter(time.Hour)).hosts(4, 4, "a")
	p.SetTeam("vision", &musterv1.TeamLimits{Gpus: new(uint32(5)), Weight: 1000})
	p.SetTeam("audio", quota(3))
	p.SetTeam("text", quota(0))
	p.use(team("audio"), 3, time.Hour)
	p.create("service", 1, asAnn)
	p.create("big", 4, asAnn)
	p.Run(reserveAfter)
	p.create("passes", 1, team("audio"))
	require.True(t, p.Runs("passes"))
	p.create("one", 1, team("text"), preemptible)
	p.create("two", 1, team("text"), preemptible)
	p.create("preempts", 1, team("audio"))
	p.Run(minRun + preemptWait + stopTime)
	require.True(t, p.Runs("preempts"))
	p.Run(time.Hour)
	p.create("waits", 1, gpus(1), team("audio"))
	p.waits("waits", "1 GPU is needed, and none is free; the capacity of jobs that it may preempt is reserved for an earlier job")
}

func TestWithoutGPUs_LeavesHalfOfTheShareIfAllHostsHaveGPUs(t *testing.T) {
	t.Parallel()
	p := newPool(t)
	p.host("a", defaultSlots(4, 4))
	for i := range 4 {
		p.create(fmt.Sprint("w", i), 1, gpus(0), gibibytes(4))
	}
	p.waits("w2", keptForGPUs)
	p.create("train", 4, gpus(1), gibibytes(2))
	require.Equal(t, []string{"w2", "w3"}, p.queue())
}

func TestPauses_KeepHostsOnlyForAWorldThatRuns(t *testing.T) {
	t.Parallel()
	for ran, keeps := range map[time.Duration]bool{time.Second: false, 3 * time.Minute: true} {
		p := newPool(t, serverMaxGrace).hosts(1, 1, "a")
		p.create("fails", 1, limit(5*time.Minute), restarts(musterv1.RestartPolicy_RANKS_ALL, 59*time.Second), func(r *request) {
			r.Restart.MaxRestarts, r.Restart.MaxPauseNs = 100, r.Restart.PauseNs
		})
		p.create("due", 1)
		p.Run(ran)
		p.Exit("fails", 1)
		require.InDelta(t, 10*time.Minute+stopTime-ran, p.startsIn("due"), float64(time.Second))
		p.Run(time.Minute)
		p.Exit("fails", 1)
		require.Equal(t, !keeps, p.Runs("due"))
	}
}

func TestStop_WithALongerGraceMovesNoPromisedStart(t *testing.T) {
	t.Parallel()
	p := newPool(t, serverMaxGrace).hosts(1, 1, "a")
	p.StopTakes = day
	p.create("lingers", 1, limit(time.Minute), grace(time.Second))
	p.create("due", 1)
	promised := p.startsIn("due")
	stop := &musterv1.StopRequest{Meta: p.Meta(), Worlds: []string{"lingers"}, ProcTimeoutNs: int64(time.Hour)}
	p.Do(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: stop}})
	p.Run(promised + time.Second)
	p.has("due", "a:1")
}

func TestUserLimit_LetsAShortWorldGoFirst(t *testing.T) {
	t.Parallel()
	p := poolWithUserLimit(t, 3)
	p.create("first", 1, gpus(1), asAnn, limit(8*time.Hour))
	p.create("large", 3, gpus(1), asAnn)
	p.Run(reserveAfter)
	p.create("long", 1, gpus(1), asAnn, limit(9*time.Hour))
	p.create("short", 1, gpus(1), asAnn, limit(time.Hour))
	require.Equal(t, []string{"large", "long"}, p.queue())
	require.True(t, p.delays("short", 9*time.Hour))
}
