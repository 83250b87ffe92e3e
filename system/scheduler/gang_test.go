package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func (p *pool) gang(members ...request) {
	p.Gang(func() {
		for _, r := range members {
			p.Create(r.team, r.user, r.WorldSpec)
		}
	})
}

// pair creates the gang of NAME-0 and NAME-1, which are equal.
func (p *pool) pair(name string, ranks int, options ...option) {
	p.gang(replicas(name, 2, ranks, options...)...)
}

func replicas(name string, n, ranks int, options ...option) (all []request) {
	for i := range n {
		all = append(all, newRequest(fmt.Sprint(name, "-", i), ranks, options...))
	}
	return all
}

func TestGang_WaitsUntilAllFit(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a", "b")
	p.create("first", 1, limit(time.Hour))
	p.pair("job", 2, gpus(1))
	require.Equal(t, []string{"job-0", "job-1"}, p.queue())
	for _, world := range p.queue() {
		p.waits(world, "2 replicas start together: 4 GPUs are needed, and 3 are free; reserved")
		require.Equal(t, time.Hour+stopTime, p.startsIn(world))
		require.Equal(t, musterv1.Status_STATUS_PENDING, p.World(world).Record.Condition.Status)
	}
	p.create("endless", 1)
	p.create("short", 2, limit(time.Minute))
	require.Equal(t, []string{"job-0", "job-1", "endless"}, p.queue(), "only the short world backfills")
	p.Run(time.Hour + stopTime)
	require.Equal(t, []string{"endless"}, p.queue())

	p.Stop("job-0")
	require.True(t, p.Runs("job-1") && p.Runs("endless"), "they are ordinary worlds now")
}

func TestGang_BackfillsOnlyIfAllEndInTime(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a")
	p.create("first", 2, limit(time.Hour))
	p.create("large", 4)
	p.gang(newRequest("short", 1, limit(time.Minute)), newRequest("long", 1, limit(2*time.Hour)))
	p.waits("short", "2 replicas start together: the free capacity is reserved for an earlier job; with --preemptible it may use that capacity meanwhile")
	p.pair("quick", 1, limit(time.Minute))
	require.Equal(t, []string{"large", "short", "long"}, p.queue())
}

func TestGang_TwoNeverBlockEachOther(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 0, "a")
	p.pair("one", 1)
	p.pair("two", 1)
	p.hosts(1, 0, "b", "c")
	require.Equal(t, []string{"two-0", "two-1"}, p.queue())
	p.has("two-0", "")
	p.Exit("one-1", 0)
	require.Empty(t, p.queue())
}

func TestGang_GoesOnWithoutAStoppedMember(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 0, "a")
	p.gang(replicas("job", 3, 1)...)
	require.Len(t, p.queue(), 3)
	p.Stop("job-0")
	p.has("job-1", "a:1")
	p.has("job-2", "a:1")
}

func TestGang_HasTheLowestPriorityOfItsWorlds(t *testing.T) {
	t.Parallel()
	p := newPool(t)
	p.gang(newRequest("high", 1, priority(2)), newRequest("low", 1))
	p.create("middle", 1, priority(1))
	require.Equal(t, []string{"middle", "high", "low"}, p.queue())
}

func TestGang_MembersLeaveRoomForEachOther(t *testing.T) {
	t.Parallel()
	t.Run("GPUs", func(t *testing.T) {
		p := newPool(t).hosts(4, 4, "a").hosts(2, 0, "b", "c")
		p.gang(newRequest("rollout", 4, gpus(0)), newRequest("trainer", 4, gpus(1)))
		p.has("trainer", "a:4")
		p.has("rollout", "b:2 c:2")
	})
	t.Run("labels", func(t *testing.T) {
		p := newPool(t).hosts(2, 2, "a,disk=fast", "b")
		p.gang(newRequest("trainer", 2, gpus(1)), newRequest("store", 1, gpus(0), on("disk=fast")))
		p.has("trainer", "b:2")
		p.has("store", "a:1")
	})
	t.Run("first fit fails", func(t *testing.T) {
		p := newPool(t).hosts(7, 0, "a", "b")
		p.gang(append(replicas("three", 2, 3, perHost(3)), replicas("two", 4, 2, perHost(2))...)...)
		require.Empty(t, p.queue())
	})
	t.Run("ports", func(t *testing.T) {
		p := newPool(t).hosts(4, 0, "a", "b")
		p.pair("job", 1, port(7000))
		require.NotEqual(t, p.places("job-0"), p.places("job-1"))
	})
	t.Run("too many for backtracking", func(t *testing.T) {
		p := newPool(t)
		p.Deaf = true
		for i := range 60 {
			p.hosts(4, 4, fmt.Sprintf("h%d,rack=%d", i, i/30))
		}
		p.gang(append(replicas("trainer", 120, 1, gpus(1)), replicas("store", 120, 1, gpus(0), on("rack=0"))...)...)
		require.Empty(t, p.queue())
	})
}

func TestGang_SaysWhyItCanNeverRun(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(3, 3, "a", "b")
	p.gang(replicas("job", 3, 2, perHost(2))...)
	p.waits("job-2", "3 replicas start together: each would fit alone, but they could never fit together, even if all hosts were idle; "+
		"they need 6 slots")
	p.gang(newRequest("small", 1), newRequest("huge", 1, gpus(4)))
	p.waits("small", "2 replicas start together: huge cannot run: no host has 4 GPUs; it would fit with --gpus 3")
	p.Run(2 * reserveAfter)
	p.create("other", 6)
	p.has("other", "a:3 b:3")
}

func TestGang_TeamLimitsApplyToTheSum(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 8, "a")
	p.SetTeam("audio", &musterv1.TeamLimits{Gpus: proto.Uint32(3), MaxGpus: proto.Uint32(6)})
	p.pair("firm", 2, team("audio"))
	p.waits("firm-0", "2 replicas start together: they need 4 GPUs, but team audio has a quota of 3; add --preemptible to borrow")
	p.pair("loose", 4, team("audio"), preemptible)
	p.waits("loose-0", "2 replicas start together: they need 8 GPUs, but team audio has a maximum of 6")
	p.gang(newRequest("trainer", 3, team("audio")), newRequest("rollout", 3, team("audio"), preemptible))
	p.has("trainer", "a:3")
	p.has("rollout", "a:3")
}

func TestGang_Preempts(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) *pool {
		p := newPool(t).hosts(2, 2, "a", "b", "c")
		p.StopTakes = 20 * time.Second
		p.SetTeam("audio", quota(0))
		p.SetTeam("vision", quota(4))
		p.create("firm", 2)
		p.create("borrows", 2, team("audio"), preemptible, priority(-1))
		p.Run(minRun)
		return p
	}
	for name, options := range map[string][]option{"by priority": nil, "within its quota": {team("vision"), priority(-2)}} {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			require.Equal(t, []string{"borrows"}, p.victims(func() { p.pair("job", 2, options...) }))
			p.waits("job-1", "2 replicas start together: 1 preempted job must end first")
			p.create("thief", 1, priority(5))
			p.has("thief", "")
			p.Run(p.StopTakes)
			require.True(t, p.Runs("job-0") && p.Runs("job-1"))
		})
	}
	t.Run("not in vain", func(t *testing.T) {
		p := start(t)
		require.Empty(t, p.victims(func() { p.gang(replicas("job", 3, 2)...) }))
	})
	t.Run("not after a host is lost", func(t *testing.T) {
		p := start(t)
		p.Save("borrows")
		p.pair("job", 2)
		require.NotNil(t, p.World("borrows").Record.Preemption)
		p.RemoveHost("c")
		require.Nil(t, p.World("borrows").Record.Preemption)
		require.Nil(t, p.World("job-0").Record.Claim)
	})
}

func TestGang_TakesHostsThatAreReservedForAMember(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 0, "a")
	own := fsmtest.GPUHost(2, 0)
	own.Worlds = []*musterv1.ReservedWorld{{World: "job-1"}}
	p.host("own", own)
	p.pair("job", 2)
	p.has("job-0", "a:2")
	p.has("job-1", "own:2")
}
