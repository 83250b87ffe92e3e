package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

var asAnn, asBob = user("vision", "ann"), user("vision", "bob")

func poolWithUserLimit(t *testing.T, gpus uint32) *pool {
	p := newPool(t).hosts(4, 4, "a", "b", "c", "d")
	p.SetTeam("vision", &musterv1.TeamLimits{Gpus: new(2 * gpus), MaxGpusPerUser: &gpus})
	return p
}

func TestPlan_NoUserExceedsTheLimit(t *testing.T) {
	reached := 0
	t.Cleanup(func() { require.Positive(t, reached) })
	eachPool(t, func(t *testing.T, p *random) {
		const mostGPUs, mostSlots = 4, 6
		p.host("default", defaultSlots(4, 4))
		p.SetTeam("vision", &musterv1.TeamLimits{MaxGpusPerUser: new(uint32(mostGPUs)), MaxSlotsPerUser: new(uint32(mostSlots))})
		p.OnPlan = func(*scheduler.Result, time.Duration) {
			held := map[string]fsm.Room{}
			for _, name := range p.worlds {
				w := p.World(name)
				held[w.Record.GetOwner()] = held[w.Record.GetOwner()].Plus(w.Held)
			}
			for owner, room := range held {
				require.True(t, room.GPUs <= mostGPUs && room.Slots <= mostSlots, "%s holds %v", owner, room)
				reached += int(room.GPUs / mostGPUs)
			}
		}
		for i := range 25 {
			name, ranks := fmt.Sprint("w", i), 1+p.IntN(2)
			options := []option{
				asAnn, p.sometimes(3, asBob), p.sometimes(2, gpus(p.IntN(2))), p.sometimes(2, preemptible), priority(-p.IntN(3)), limit(p.minutes(40)),
			}
			switch p.worlds = append(p.worlds, name, name+"-0", name+"-1"); p.IntN(4) {
			case 0:
				p.pair(name, ranks, options...)
			case 1:
				p.elastic(name, ranks, 8, append(options, perHost(1))...)
			default:
				p.create(name, ranks, options...)
			}
			p.Run(p.minutes(8))
		}
		p.Run(day)
		require.Empty(t, p.queue())
	})
}

func TestUserLimit_KeepsRoomOnlyFromThatUser(t *testing.T) {
	t.Parallel()
	p := poolWithUserLimit(t, 4)
	p.create("first", 3, gpus(1), asAnn)
	p.create("large", 4, gpus(1), asAnn)
	p.waits("large", "ann holds 3 GPUs, it needs 4 more, and each user of team vision may hold 4 (max-gpus-per-user)")
	p.Run(2 * reserveAfter)
	p.create("small", 1, gpus(1), asAnn)
	p.waits("small", "the capacity within the limit per user is kept for an earlier job of ann")
	p.create("other", 4, gpus(1), asBob, priority(-1))
	require.True(t, p.Runs("other"))
	p.Exit("first", 0)
	require.True(t, p.Runs("large"))
}

func TestUserLimit_CountsAGangAsAWhole(t *testing.T) {
	t.Parallel()
	p := poolWithUserLimit(t, 4)
	p.create("first", 1, gpus(1), asAnn)
	p.pair("gang", 2, gpus(1), asAnn)
	p.waits("gang-0", "2 replicas start together: ann holds 1 GPU, they need 4 more, and each user of team vision may hold 4 (max-gpus-per-user)")
}

func TestUserLimit_BoundsGrowth(t *testing.T) {
	t.Parallel()
	p := poolWithUserLimit(t, 8)
	p.create("first", 4, gpus(1), asAnn)
	p.elastic("w", 4, 16, asAnn)
	require.EqualValues(t, 4, p.World("w").Held.GPUs)
	p.Exit("first", 0)
	p.Run(3 * growAfter)
	require.EqualValues(t, 8, p.World("w").Held.GPUs)
}

func TestUserLimit_PreemptsOnlyThatUser(t *testing.T) {
	t.Parallel()
	p := poolWithUserLimit(t, 4)
	p.create("other", 2, gpus(1), asBob, preemptible, priority(-2))
	p.create("own", 4, gpus(1), asAnn, preemptible, priority(-1))
	p.Run(minRun)
	require.Equal(t, []string{"own"}, p.victims(func() {
		p.create("urgent", 4, gpus(1), asAnn)
		p.create("next", 4, gpus(1), asAnn)
		p.Run(time.Hour)
	}))
	require.True(t, p.Runs("urgent"))
}
