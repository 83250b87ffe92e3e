package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// use lets a user hold some GPUs for a time.
func (p *pool) use(who option, n int, d time.Duration) {
	p.create("use", n, who)
	p.Run(d)
	p.Stop("use")
	p.Do(&musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldRequest{Meta: p.Meta(), World: "use"}}})
}

func TestOrder_IsPriorityThenAgeUntilATeamIsSet(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.use(team("busy"), 4, time.Hour)
	p.create("low", 5, team("idle"), priority(-1))
	p.create("old", 5, team("busy"))
	p.create("young", 5, team("idle"))
	require.Equal(t, []string{"old", "young", "low"}, p.queue())
	p.SetTeam("other", quota(1))
	require.Equal(t, []string{"young", "old", "low"}, p.queue())
}

func TestOrder_IsByUsageForTheWeightThenByOwner(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("audio", &musterv1.TeamLimits{Weight: 1})
	p.use(user("vision", "heavy"), 3, time.Hour)
	p.use(user("vision", "light"), 1, time.Hour)
	p.use(team("audio"), 2, time.Hour)
	p.create("heavy", 5, user("vision", "heavy"))
	p.create("light", 5, user("vision", "light"))
	p.create("audio", 5, team("audio"))
	require.Equal(t, []string{"audio", "light", "heavy"}, p.queue())
	p.SetTeam("vision", &musterv1.TeamLimits{Weight: 3})
	require.Equal(t, []string{"light", "heavy", "audio"}, p.queue())
}

func TestOrder_UsageHalvesInSevenDays(t *testing.T) {
	t.Parallel()
	for days, first := range map[time.Duration]string{6: "recent", 8: "earlier"} {
		p := newPool(t).hosts(4, 4, "a")
		p.SetTeam("earlier", &musterv1.TeamLimits{Weight: 1})
		p.use(team("earlier"), 4, time.Hour)
		p.Run(days * day)
		p.use(team("recent"), 2, time.Hour)
		p.create("recent", 5, team("recent"))
		p.create("earlier", 5, team("earlier"))
		require.Equal(t, first, p.queue()[0])
	}
}

func TestOrder_CountsWorldsThatStillRun(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("busy", &musterv1.TeamLimits{Weight: 1})
	p.use(team("idle"), 4, time.Minute)
	p.create("runs", 4, team("busy"))
	p.create("busy", 4, team("busy"))
	p.create("idle", 4, team("idle"))
	require.Equal(t, []string{"busy", "idle"}, p.queue())
	p.Run(3 * time.Minute)
	require.Equal(t, []string{"idle", "busy"}, p.queue())
}

func TestBackfill_StartsWorldsThatEndInTime(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 4, gpus(1))
	p.waits("big", "4 GPUs are needed, and 2 are free; reserved")
	require.Equal(t, time.Hour+stopTime, p.startsIn("big"))

	p.create("endless", 1)
	p.waits("endless", "the free capacity is reserved for an earlier job; with a --time it may fit in before")
	p.create("long", 1, limit(time.Hour+time.Second))
	p.create("grace", 1, limit(59*time.Minute), func(r *request) { r.Timeouts = &musterv1.Timeouts{ProcTimeoutNs: int64(2 * time.Minute)} })
	p.create("backoff", 1, limit(54*time.Minute), restarts(all, time.Minute)) // it may pause for 1, 2 and 4 minutes
	for _, world := range []string{"long", "grace", "backoff"} {
		p.waits(world, "the free capacity is reserved for an earlier job; with --preemptible it may use that capacity meanwhile")
	}
	p.create("short", 1, limit(53*time.Minute), restarts(all, time.Minute))
	p.has("short", "a:1")
	p.Run(time.Hour + stopTime)
	p.has("big", "a:4")
}

func TestBackfill_UsesWhatTheReservationDoesNotNeed(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 3)
	p.create("first", 1)
	p.create("second", 1)
	require.Equal(t, []string{"big", "second"}, p.queue())
}

func TestReservation_BeginsLaterWithoutLimits(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a")
	p.create("runs", 2)
	p.create("big", 4)
	p.waits("big", "2 of 4 slots are free")
	p.create("early", 1)
	p.has("early", "a:1")
	p.Run(reserveAfter)
	p.waits("big", "1 of 4 slots is free; reserved")
	p.create("late", 1, limit(time.Hour))
	p.has("late", "")
}

func TestReservation_HoldsNoRackThatIsTooSmall(t *testing.T) {
	t.Parallel()
	for _, d := range []time.Duration{0, time.Hour} {
		p := newPool(t).hosts(2, 0, "a,rack=1", "b,rack=1", "c,rack=2")
		p.create("runs", 1, on("rack=1"), limit(d))
		p.create("big", 4, same("rack"))
		p.Run(reserveAfter)
		p.waits("big", "it needs hosts with the same value of rack; in the best such group, 3 of 4 slots are free; reserved")
		p.create("small", 2)
		p.has("small", "c:2")
	}
}

func TestReservation_HoldsNoSlotsBesideTheGPU(t *testing.T) {
	t.Parallel()
	for _, d := range []time.Duration{0, time.Hour} {
		p := newPool(t).hosts(4, 1, "a")
		p.create("runs", 1, gpus(1), limit(d))
		p.create("next", 1, gpus(1))
		p.Run(reserveAfter)
		p.waits("next", "1 GPU is needed, and none is free; reserved")
		p.create("plain", 3)
		p.has("plain", "a:3")
	}
}

func TestReservation_IsNotForAWorldThatCanNeverRun(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a")
	p.create("runs", 2, limit(time.Hour))
	p.create("huge", 5)
	p.create("big", 4)
	p.Run(reserveAfter)
	require.Equal(t, time.Hour+stopTime-reserveAfter, p.startsIn("big"))
}

func TestReservation_HoldsRoomWithinTheTeam(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 8, "a")
	p.SetTeam("vision", quota(4))
	p.create("runs", 2, team("vision"), limit(time.Hour))
	p.create("big", 4, team("vision"), gpus(1))
	p.create("long", 1, team("vision"), limit(2*time.Hour))
	p.waits("long", "the capacity of team vision is reserved for an earlier job of that team; with --preemptible it may use that capacity meanwhile")
	p.create("short", 1, team("vision"), limit(time.Minute))
	p.create("other", 5, team("audio"))
	require.Equal(t, []string{"big", "long"}, p.queue())
}

func TestReservation_OutlastsBackfillThatFillsTheTeam(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("vision", quota(4))
	p.create("runs", 2, limit(time.Hour))
	p.create("big", 4, team("vision"), gpus(1))
	p.Run(time.Second)
	p.create("short", 1, team("vision"), limit(time.Minute))
	p.create("long", 1, priority(-1), limit(day))
	require.Equal(t, []string{"big", "long"}, p.queue())
	require.Equal(t, time.Hour+stopTime-time.Second, p.startsIn("big"))
}

func TestDelays_OnlyALimitInTheWayOfAReservation(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a,kind=a", "b,kind=b")
	p.create("short", 2, on("kind=a"), limit(time.Hour))
	p.create("long", 2, on("kind=a"), limit(2*time.Hour))
	p.create("aside", 4, limit(time.Hour))
	delays := func(world string, d time.Duration) bool { return p.Result.Delays(p.State.Generation(world), int64(d)) }
	require.False(t, delays("long", 3*time.Hour))
	p.create("big", 4, on("kind=a"))
	require.False(t, delays("short", 2*time.Hour))
	require.True(t, delays("short", 2*time.Hour+time.Second))
	require.True(t, delays("long", 0))
	require.False(t, delays("aside", day))
}

func TestDelays_AlsoWithinATeam(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 8, "a")
	p.SetTeam("vision", quota(2))
	p.create("runs", 2, team("vision"), limit(time.Hour))
	p.create("next", 2, team("vision"), gpus(1))
	require.True(t, p.Result.Delays(p.State.Generation("runs"), int64(2*time.Hour)))
}

func TestTeams_OnlyPreemptibleWorldsBorrow(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 8, "a")
	p.SetTeam("audio", &musterv1.TeamLimits{Gpus: proto.Uint32(2), MaxGpus: proto.Uint32(4)})
	p.create("own", 2, team("audio"))
	p.create("firm", 1, team("audio"))
	p.waits("firm", "it needs 1 GPU, but team audio has a quota of 2 and holds 2; add --preemptible to borrow")
	p.create("borrows", 2, team("audio"), preemptible)
	p.has("borrows", "a:2")
	p.create("more", 1, team("audio"), preemptible)
	p.waits("more", "it needs 1 GPU, but team audio has a maximum of 4 and holds 4")
}

func TestTeams_ALowerLimitStopsNothing(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 0, "a")
	slots := func(n uint32) { p.SetTeam("audio", &musterv1.TeamLimits{Slots: &n}) }
	slots(4)
	p.create("runs", 3, team("audio"))
	p.create("next", 2, team("audio"))
	p.waits("next", "it needs 2 slots, but team audio has a quota of 4 and holds 3; add --preemptible to borrow")
	slots(2)
	p.waits("next", "it needs 2 slots, but team audio has a quota of 2 and holds 3; add --preemptible to borrow")
	slots(1)
	p.waits("next", "it needs 2 slots, but team audio has a quota of 1; add --preemptible to borrow")
	require.True(t, p.Runs("runs"))
}

func TestWhy_NamesWhatNoHostCanGive(t *testing.T) {
	t.Parallel()
	p, offer := newPool(t), fsmtest.GPUHost(4, 2)
	offer.MemoryBytes = 8 << 30
	p.host("a", offer)
	p.create("runs", 1, gibibytes(6))
	for why, r := range map[string]request{
		"no host has 3 GPUs; it would fit with --gpus 2":                                                       newRequest("gpus", 1, gpus(3)),
		"no host in service meets its requirements; it would fit without --on rack=9":                          newRequest("label", 1, on("rack=9")),
		"even if all hosts were idle, 4 of 5 slots would be free; it would fit with --procs 4":                 newRequest("slots", 5),
		"even idle hosts could not take its ranks in the groups that it asks for; it would fit with --procs 1": newRequest("two", 2, perHost(1), distinct),
		"2 GiB of 4 GiB of memory is free":                                                                     newRequest("memory", 2, gibibytes(2)),
	} {
		p.Create("", "", r.WorldSpec)
		p.waits(r.World, why)
	}
}

func TestWhy_NamesTheGPUOfASlot(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a")
	p.create("both", 1, gpus(2))
	p.create("plain", 1, func(r *request) { r.Resources = nil })
	p.waits("plain", "0 of 1 slot is free; other slots are free but not their GPUs, and --gpus 0 needs none")
}
