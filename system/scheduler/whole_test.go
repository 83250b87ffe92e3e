package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func whole(r *request) { r.WholeHosts = true }

func TestWholeHosts_AreIdleAndStayClosedToOthers(t *testing.T) {
	p := newPool(t).hosts(4, 4, "a", "b")
	p.create("small", 1)
	p.create("alone", 1, gpus(1), whole)
	p.has("alone", "b:4")
	require.Equal(t, fsm.Room{Slots: 4, GPUs: 4}, p.World("alone").Held)

	p.create("second", 1, gpus(1), whole)
	p.waits("second", "it needs 1 whole host, and none is idle")
	p.create("shares", 1, gpus(1)) // it differs only in whole hosts, and must get its own verdict
	p.has("shares", "a:1")
	p.create("wide", 3, gpus(0))
	p.has("wide", "")
}

func TestWholeHosts_AreAsFewAsPossible(t *testing.T) {
	p := newPool(t).hosts(4, 0, "a", "b", "c", "d", "e")
	p.create("five", 5, whole) // equal places would take all five hosts
	require.Equal(t, int64(8), int64(p.World("five").Held.Slots))
}

func TestWholeHosts_AreReservedAndBackfilled(t *testing.T) {
	p := newPool(t).hosts(4, 4, "a")
	p.create("first", 1, limit(time.Hour))
	p.create("alone", 1, whole)
	require.Equal(t, time.Hour+stopTime, p.startsIn("alone"))
	p.create("long", 1, limit(2*time.Hour))
	p.create("short", 1, limit(time.Minute))
	p.has("long", "")
	p.has("short", "a:1")
	p.Run(time.Hour + stopTime)
	p.has("alone", "a:4")
}

func TestWholeHosts_DoNotStarveBehindWorldsWithoutLimits(t *testing.T) {
	p := newPool(t).hosts(4, 0, "a", "b")
	created := 0
	small := func() {
		created++
		p.create(fmt.Sprint("small-", created), 1)
	}
	p.OnStart = func(world string) {
		if world != "alone" {
			p.After(time.Duration(5+created%7)*time.Minute, func() {
				p.Exit(world, 0)
				small()
			})
		}
	}
	for range 10 {
		small()
	}
	p.create("alone", 1, whole)
	p.Run(time.Hour)
	require.True(t, p.Runs("alone"))
}

func TestWholeHosts_PreemptAndArePreempted(t *testing.T) {
	p := newPool(t).hosts(4, 4, "a")
	p.SetTeam("audio", quota(4))
	p.create("one", 1, preemptible, priority(-2))
	p.create("two", 1, preemptible, priority(-2))
	p.Run(minRun)
	require.Equal(t, []string{"one", "two"}, p.victims(func() {
		p.create("alone", 1, gpus(0), whole, preemptible, priority(-1), team("audio"))
		p.Run(minRun + time.Minute)
	}))
	p.has("alone", "a:4")
	require.Equal(t, []string{"alone"}, p.victims(func() {
		p.create("urgent", 1)
		p.Run(minRun)
	}))
	p.has("urgent", "a:1")
}

func TestWholeHosts_CountInFullTowardLimits(t *testing.T) {
	p := newPool(t).hosts(8, 8, "large").hosts(4, 4, "small")
	p.SetTeam("audio", quota(4))
	p.SetTeam("vision", &musterv1.TeamLimits{MaxGpusPerUser: proto.Uint32(2)})
	p.create("other", 1, limit(time.Hour))
	p.has("other", "small:1")

	p.create("alone", 1, gpus(1), whole, team("audio"))
	require.Equal(t, time.Hour+stopTime, p.startsIn("alone"), "it awaits the host that its quota allows")
	p.Stop("other")
	p.has("alone", "small:4")

	p.create("never", 1, gpus(1), whole, team("vision"))
	p.waits("never", "with whole hosts it needs 4 GPUs, and each user of team vision may hold 2 (max-gpus-per-user)")
}

func TestWholeHosts_OfDifferentSizesHaveAStartTimeIfTheQuotaFitsAny(t *testing.T) {
	p := newPool(t).hosts(8, 8, "large").hosts(4, 4, "small")
	p.SetTeam("audio", quota(10))
	p.create("short", 4, limit(time.Hour))
	p.create("long", 1, limit(2*time.Hour))
	p.has("short", "small:4")

	p.create("alone", 1, gpus(1), whole, team("audio"))
	require.Equal(t, time.Hour+stopTime, p.startsIn("alone"))
	p.create("later", 3, gpus(1), team("audio"))
	p.has("later", "") // the team would have no room left for the large host
}

func TestWholeHosts_WithoutGPUsAwaitAHostWithoutGPUs(t *testing.T) {
	p := newPool(t).hosts(4, 0, "cpu").hosts(4, 4, "gpu")
	p.create("other", 1, gpus(0))
	p.create("alone", 1, gpus(0), whole)
	p.has("alone", "")
	p.Stop("other")
	p.has("alone", "cpu:4")
}

func TestWholeHosts_InAGang(t *testing.T) {
	p := newPool(t).hosts(4, 4, "a", "b")
	p.SetTeam("audio", quota(8))
	create := func() {
		p.create("worker", 2, gpus(1), whole, team("audio"))
		p.create("second", 1, gpus(1), whole, team("audio"))
		p.create("helper", 2, gpus(1), team("audio"))
	}
	p.Gang(create)
	require.Len(t, p.queue(), 3, "the members need three hosts")
	p.hosts(4, 4, "c")
	require.Len(t, p.queue(), 3, "the members need 10 GPUs")
	p.SetTeam("audio", quota(10))
	require.Empty(t, p.queue())
	require.NoError(t, p.State.Check())
}

// A reason is composed after the plan, which has not looked at the team of a gang that rests.
func TestWholeHosts_AGangThatRestsIsExplained(t *testing.T) {
	p := newPool(t, serverMaxGrace).hosts(4, 0, "a", "b")
	p.Gang(func() {
		p.Manual = false // the members must have run before they can rest
		for _, name := range []string{"first", "second"} {
			p.create(name, 1, whole, restarts(musterv1.RestartPolicy_RANKS_ALL, time.Hour))
			p.Exit(name, 1)
		}
	})
	p.waits("first", "2 replicas start together: pauses before its next attempt")
}
