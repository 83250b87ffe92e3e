package scheduler_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// arriveTogether creates a gang of two or three worlds with up to three ranks each. Some are equal.
func (p *random) arriveTogether(options func() []option) (members []request) {
	owner := team(teams[p.IntN(3)])
	var ranks int
	var shape []option
	for i := range 2 + p.IntN(2) {
		if i == 0 || p.IntN(3) > 0 {
			ranks, shape = 1+p.IntN(3), append([]option{
				owner, p.sometimes(2, gpus(p.IntN(3))), p.sometimes(4, gibibytes(1+p.IntN(3))), p.sometimes(2, perHost(1+p.IntN(3))),
				p.sometimes(4, distinct), p.sometimes(6, same("rack")), p.sometimes(6, on("rack=1")),
			}, options()...)
		}
		members = append(members, newRequest(fmt.Sprint("w", len(p.worlds)), ranks, shape...))
		p.worlds = append(p.worlds, members[i].World)
	}
	p.gang(members...)
	return members
}

// The pool also panics if the state refuses a plan, as it does one that gives room twice.
func TestGangs_GetAllTheirHostsOrNone(t *testing.T) {
	placed, preemptions := 0, 0
	t.Cleanup(func() { require.Positive(t, min(placed, preemptions)) })
	eachPool(t, func(t *testing.T, p *random) {
		var waiting [][]request
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			for _, c := range r.Commands {
				placed, preemptions = placed+len(c.GetPlaceGang().GetPlaces()), preemptions+len(c.GetPreempt().GetOthers())
			}
			waiting = slices.DeleteFunc(waiting, func(members []request) bool {
				hasHosts := func(r request) bool { return len(p.World(r.World).Places) > 0 }
				isPlaced := slices.ContainsFunc(members, hasHosts)
				for _, m := range members {
					require.Equal(t, isPlaced, hasHosts(m), m.World)
				}
				return isPlaced
			})
		}
		options := func() []option {
			return []option{p.sometimes(2, preemptible), priority(-p.IntN(3)), limit(p.minutes(90)), p.sometimes(8, limit(0)), p.choosesHosts()}
		}
		p.setTeams()
		for i := range 10 {
			p.arrive(preemptible, priority(-3), limit(p.minutes(90)), p.sometimes(3, restarts(all, time.Minute)))
			p.Run(p.minutes(20))
			members := p.arriveTogether(options)
			waiting = append(waiting, members)
			p.OnPlan(&scheduler.Result{}, 0) // a gang that has started at once may lose a host before the next plan
			p.Run(p.minutes(20))
			if p.disturb(); i%5 == 4 {
				host := p.IntN(len(p.offers))
				p.RemoveHost(fmt.Sprint("h", host))
				p.Run(p.minutes(15))
				p.host(fmt.Sprintf("h%d,rack=%d", host, host%2), p.offers[host])
			}
		}
		require.NoError(t, p.State.Check())
	})
}

func TestGangs_RunIfTheyCouldEverFit(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.Interval = 20 * time.Minute
		var hopeless []string
		for range 8 {
			members := p.arriveTogether(func() []option { return []option{limit(p.minutes(30)), priority(-p.IntN(3))} })
			if !p.couldFitTogether(members, make([]fsm.Room, len(p.offers))) {
				for _, m := range members {
					hopeless = append(hopeless, m.World)
				}
			}
			p.Run(p.minutes(3))
		}
		p.Run(day / 2)
		require.ElementsMatch(t, hopeless, p.queue())
		for i := range hopeless {
			require.Regexp(t, "could never fit together|cannot run", p.Result.Why(i))
		}
	})
}

// couldFitTogether tries every way to put some worlds on the hosts, beside the room that is used.
func (p *random) couldFitTogether(members []request, used []fsm.Room) bool {
	if len(members) == 0 {
		return true
	}
	r, places := members[0], make([]int, len(p.offers))
	var try func(ranks, rack int) bool
	try = func(ranks, rack int) bool {
		if ranks == 0 {
			return p.couldFitTogether(members[1:], used)
		}
		size := min(max(int(r.ProcsPerHost), 1), ranks) // single ranks make up any places
		for i, offer := range p.offers {
			each := fsm.Room{Slots: 1, GPUs: int64(r.Resources.GetGpus()), Memory: int64(r.Resources.MemoryBytes)}
			if r.Resources.Gpus == nil && len(offer.Devices) == int(offer.Slots) {
				each.GPUs = 1
			}
			before, next := used[i], rack
			if r.Same != "" {
				next = i % 2
			}
			isShared := r.DistinctHosts && r.ProcsPerHost > 0 && places[i] > 0
			if isShared || rack >= 0 && i%2 != rack || !fsm.RoomOf(offer).Minus(before).Covers(each.Times(size)) {
				continue
			}
			if used[i], places[i] = before.Plus(each.Times(size)), places[i]+1; try(ranks-size, next) {
				return true
			}
			used[i], places[i] = before, places[i]-1
		}
		return false
	}
	if len(r.On) > 0 {
		return try(int(fsm.Size(r.WorldSpec)), 1)
	}
	return try(int(fsm.Size(r.WorldSpec)), -1)
}

// Each entry has a lower priority than those before it, so the order never changes.
func TestGangs_StartByTheirReservation(t *testing.T) {
	kept := 0
	t.Cleanup(func() { require.Positive(t, kept) })
	eachPool(t, func(t *testing.T, p *random) {
		promised := map[string]int64{}
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			if len(r.Commands) == 0 && len(r.Queue) > 0 && promised[r.Queue[0].Record().World] == 0 {
				promised[r.Queue[0].Record().World], _ = r.Queue[0].Reservation()
			}
		}
		p.OnStart = func(world string) {
			if promised[world] != 0 {
				require.LessOrEqual(t, p.ClockNs, promised[world], "the start of %s", world)
				kept++
			}
		}
		for i := range 8 {
			members := p.arriveTogether(func() []option { return []option{priority(-2 * i), limit(p.minutes(90))} })
			if !p.couldFitTogether(members, make([]fsm.Room, len(p.offers))) {
				stop := &musterv1.StopRequest{Meta: p.Meta(), Worlds: p.worlds[len(p.worlds)-len(members):]}
				p.Do(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: stop}})
			}
			if r := p.arrive(priority(-2*i-1), limit(p.minutes(30))); !p.couldFit(r) {
				p.Stop(r.World)
			}
			p.Run(p.minutes(10))
		}
		p.Run(2 * day)
		require.Empty(t, p.queue())
	})
}

// Small worlds keep both kinds of hosts full, and each ends within half an hour.
func TestGangs_AreNotStarvedBySmallWorlds(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.hosts(4, 4, "u,kind=gpu", "v,kind=gpu", "w,kind=gpu").hosts(4, 0, "x,kind=cpu", "y,kind=cpu")
		kinds, length := map[string]string{}, time.Duration(p.IntN(2))*time.Hour
		small := func(kind string) {
			name := fmt.Sprint("small-", len(kinds))
			kinds[name] = kind
			p.create(name, 1, on(kind), limit(length))
		}
		p.OnStart = func(world string) {
			if kind := kinds[world]; kind != "" {
				p.After(p.minutes(30), func() {
					p.Exit(world, 0)
					small(kind)
				})
			}
		}
		for range 14 {
			small("kind=gpu")
			small("kind=cpu")
		}
		p.Run(p.minutes(20))
		p.gang(append(replicas("rollout", 3, 2, on("kind=cpu")), newRequest("trainer", 8, perHost(4), gpus(1), on("kind=gpu")))...)
		for began := p.ClockNs; !p.Runs("trainer"); p.Run(time.Minute) {
			require.Less(t, time.Duration(p.ClockNs-began), 3*time.Hour)
		}
	})
}

// BenchmarkPlan_Gang plans for 301 worlds that wait for half of 2,000 full hosts.
func BenchmarkPlan_Gang(b *testing.B) {
	p := newPool(nil)
	p.Deaf, p.Manual = true, true
	for i := range 2000 {
		p.hosts(8, 8, fmt.Sprint("h", i))
		p.create(fmt.Sprint("w", i), 8, limit(time.Duration(1+i)*time.Minute))
	}
	p.Settle()
	p.gang(append(replicas("rollout", 300, 16, gpus(1)), newRequest("trainer", 3200, perHost(8), gpus(1)))...)
	p.Settle()
	for b.Loop() {
		_, isReserved := scheduler.Plan(p.Copy, p.ClockNs).Queue[0].Reservation()
		require.True(b, isReserved)
	}
}
