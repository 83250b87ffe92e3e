package scheduler_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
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

var seeds = flag.Int("seeds", 10, "number of random pools for each property")

var teams = []string{"audio", "vision", "robots"}

// random is a small pool with random hosts and worlds.
type random struct {
	*pool
	*rand.Rand
	offers []*musterv1.HostSpec // host i is in rack i%2
	worlds []string
}

// eachPool calls test with a pool for each seed. Its programs take their whole grace to stop.
func eachPool(t *testing.T, test func(t *testing.T, p *random)) {
	t.Parallel()
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := &random{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
			p.pool = newPool(t, topology([]string{"", "rack"}[p.IntN(2)]))
			p.StopTakes, p.Interval = 30*time.Second, 5*time.Minute
			for i := range 2 + p.IntN(4) {
				slots := 2 + p.IntN(5)
				offer := fsmtest.GPUHost(slots, []int{0, slots / 2, slots, slots}[p.IntN(4)])
				offer.MemoryBytes, p.offers = uint64(4+p.IntN(8))<<30, append(p.offers, offer)
				p.host(fmt.Sprintf("h%d,rack=%d", i, i%2), offer)
			}
			test(t, p)
		})
	}
}

// sometimes returns an option in one of n calls.
func (p *random) sometimes(n int, o option) option {
	if p.IntN(n) > 0 {
		return func(*request) {}
	}
	return o
}

func (p *random) minutes(most int) time.Duration { return time.Duration(1+p.IntN(most)) * time.Minute }

// setTeams gives the teams quotas that refuse no world at its creation.
func (p *random) setTeams() {
	for _, name := range teams {
		n := uint32(8 + p.IntN(3))
		p.SetTeam(name, &musterv1.TeamLimits{Slots: &n, MaxSlots: proto.Uint32(n + uint32(p.IntN(12)))})
	}
}

// arrive creates a world of up to eight ranks.
func (p *random) arrive(options ...option) request {
	r := newRequest(fmt.Sprint("w", len(p.worlds)), 1+p.IntN(1+p.IntN(8)), append([]option{
		team(teams[p.IntN(1+p.IntN(3))]), p.sometimes(3, gpus(p.IntN(3))), p.sometimes(4, gibibytes(1+p.IntN(3))),
		p.sometimes(3, perHost(1+p.IntN(3))), p.sometimes(4, distinct), p.sometimes(6, same("rack")), p.sometimes(6, on("rack=1")),
	}, options...)...)
	p.worlds = append(p.worlds, r.World)
	p.Create(r.team, r.user, r.WorldSpec)
	return r
}

// disturb lets a random world save, or fail if it restarts then.
func (p *random) disturb() {
	switch world := p.worlds[p.IntN(len(p.worlds))]; {
	case !p.Runs(world):
	case p.World(world).Record.Spec.Restart != nil:
		p.Exit(world, 1)
	default:
		p.Save(world)
	}
}

// choosesHosts returns an option that may take whole hosts, name a host, or avoid one.
func (p *random) choosesHosts() option {
	host := fmt.Sprint("h", p.IntN(len(p.offers)))
	options := []option{p.sometimes(4, whole), p.sometimes(4, []option{named(host), avoids(host)}[p.IntN(2)])}
	return func(r *request) {
		for _, o := range options {
			o(r)
		}
	}
}

// churn runs worlds of all kinds, while hosts come and go.
func (p *random) churn() {
	p.setTeams()
	for i := range 40 {
		p.arrive(p.sometimes(2, preemptible), priority(-p.IntN(3)), limit(p.minutes(90)), p.sometimes(8, limit(0)), p.choosesHosts(),
			p.sometimes(3, restarts([]musterv1.RestartPolicy_Ranks{all, failed}[p.IntN(2)], time.Minute)))
		p.Run(p.minutes(8))
		if p.disturb(); i%10 == 9 {
			host := p.IntN(len(p.offers))
			p.RemoveHost(fmt.Sprint("h", host))
			p.Run(p.minutes(15))
			p.host(fmt.Sprintf("h%d,rack=%d", host, host%2), p.offers[host])
		}
	}
}

// The pool also panics if the state refuses a plan.
func TestPlan_GivesNothingTwice(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.OnPlan = func(*scheduler.Result, time.Duration) {
			used := map[uint32]fsm.Room{}
			for _, world := range p.worlds {
				for _, place := range p.World(world).Places {
					used[place.Host] = used[place.Host].Plus(place.Room)
				}
			}
			for number, room := range used {
				host, _ := p.State.PoolHost(number)
				require.True(t, fsm.RoomOf(host.Record.Spec).Covers(room), "%s has given %v", host.Name, room)
			}
		}
		p.churn()
		require.NoError(t, p.State.Check()) // it knows the names of the devices
	})
}

// A second plan shows that the first has not changed the pool. A new copy is what a new leader has.
func TestPlan_IsAFunctionOfTheState(t *testing.T) {
	describe := func(r *scheduler.Result) (lines []string) {
		for _, c := range r.Commands {
			lines = append(lines, c.String())
		}
		for i := range r.Queue {
			lines = append(lines, r.View(i, r.NowNs, 0).String())
		}
		return lines
	}
	eachPool(t, func(t *testing.T, p *random) {
		earlier := p.Result
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			defer func() { earlier = r }()
			if p.IntN(8) > 0 {
				return
			}
			fresh, changes := scheduler.NewPool(), scheduler.Everything(p.State)
			for fresh.Number = p.State.Number(); fresh.Update(p.State, &changes); {
			}
			fresh.AddUsage(changes.Usage, p.ClockNs/1e6)
			want := describe(r)
			require.Equal(t, want, describe(scheduler.Replan(p.Copy, r.NowNs, earlier)))
			require.Equal(t, want, describe(scheduler.Replan(fresh, r.NowNs, earlier)))
		}
		p.churn()
	})
}

// Each world has a lower priority than those before it, so the order never changes. Only an earlier
// world that waits may delay a reservation.
func TestPlan_BackfillNeverDelaysTheReservation(t *testing.T) {
	kept := 0
	t.Cleanup(func() { require.Positive(t, kept) })
	eachPool(t, func(t *testing.T, p *random) {
		if p.IntN(3) > 0 {
			p.setTeams()
		}
		var first string
		var promisedNs int64
		p.OnStart = func(world string) {
			if world == first && promisedNs != 0 {
				require.LessOrEqual(t, p.ClockNs, promisedNs, "the start of %s", world)
				first, kept = "", kept+1
			}
			if slices.Index(p.worlds, world) < slices.Index(p.worlds, first) { // a victim that has kept its turn
				first = ""
			}
		}
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			if len(r.Commands) > 0 || len(r.Queue) == 0 {
				return
			}
			if world := r.Queue[0].Record().World; world != first {
				first, promisedNs = world, 0
			}
			mayBeSpared := func(world string) bool { // a victim of another world, on whose end the reservation counts
				by := p.World(world).Record.GetPreemption()
				return by != nil && by.ForGeneration != r.Queue[0].Record().Generation
			}
			atNs, _ := r.Queue[0].Reservation()
			if atNs != 0 && (promisedNs == 0 || atNs < promisedNs) && !slices.ContainsFunc(p.worlds, mayBeSpared) {
				promisedNs = atNs
			}
		}
		for i := range 40 {
			r := p.arrive(priority(-i), limit(p.minutes(90)), p.sometimes(2, preemptible), p.sometimes(4, restarts(all, time.Minute)), p.sometimes(5, whole))
			if !p.couldFit(r) {
				p.Stop(r.World)
			}
			p.Run(p.minutes(6))
			p.disturb()
		}
		p.Run(day)
	})
}

// No world ends by itself, so only a circle could keep the pool from coming to rest.
func TestPlan_PreemptsNeitherInVainNorInACircle(t *testing.T) {
	preemptions := 0
	t.Cleanup(func() { require.Positive(t, preemptions) })
	eachPool(t, func(t *testing.T, p *random) {
		for _, name := range teams {
			p.SetTeam(name, quota(16))
		}
		awaited := map[uint64]bool{}
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			for _, c := range r.Commands {
				if delete(awaited, c.GetPlace().GetGeneration()); c.GetPreempt() != nil {
					p.checkVictims(c.GetPreempt())
					awaited[c.GetPreempt().Place.Generation], preemptions = true, preemptions+1
				}
			}
		}
		for range 20 {
			p.arrive(preemptible, priority(-p.IntN(3)), p.sometimes(5, whole))
			p.Run(p.minutes(15))
			p.disturb()
		}
		for _, name := range teams {
			p.SetTeam(name, quota(p.IntN(6)))
		}
		p.Run(5 * time.Hour)
		require.Empty(t, awaited, "worlds have preempted others, and have not started")
		require.Empty(t, p.victims(func() { p.Run(time.Hour) }))
	})
}

// checkVictims fails if a victim is too young, or has no place on a host of the claim.
func (p *random) checkVictims(m *musterv1.Preempt) {
	require.NotEmpty(p.t, m.Victims, "a claim was withdrawn")
	for _, generation := range m.Victims {
		v, _ := p.State.PoolWorld(generation)
		require.GreaterOrEqual(p.t, time.Duration(p.ClockNs-v.Record.PlacedNs), minRun)
		if m.Recall { // it has no claim
			require.Contains(p.t, v.Record.Lenders, m.Place.Generation)
			continue
		}
		require.True(p.t, slices.ContainsFunc(v.Places, func(place fsm.PoolPlace) bool { return slices.Contains(m.Place.Hosts, place.Host) }))
	}
}

func TestPlan_RunsEveryWorldThatCouldEverFit(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.setTeams()
		p.Interval = 20 * time.Minute
		attempts := map[string]int{}
		p.OnStart = func(world string) {
			attempts[world]++
			attempt := attempts[world]
			p.After(p.minutes(30), func() {
				if attempts[world] == attempt && p.Runs(world) {
					p.Exit(world, 0)
				}
			})
		}
		var hopeless []string
		for range 40 {
			if r := p.arrive(p.sometimes(2, preemptible), priority(-p.IntN(3)), p.sometimes(2, limit(time.Hour))); !p.couldFit(r) {
				hopeless = append(hopeless, r.World)
			}
			p.Run(p.minutes(3))
		}
		p.Run(day)
		require.ElementsMatch(t, hopeless, p.queue())
	})
}

// couldFit tries every way to put the places of a world on the idle hosts.
func (p *random) couldFit(r request) bool {
	used := make([]int64, len(p.offers))
	var try func(ranks int64, rack int) bool
	try = func(ranks int64, rack int) bool {
		size := min(max(int64(r.ProcsPerHost), 1), ranks) // single ranks make up any places
		for i, offer := range p.offers {
			n := used[i] + size
			hasRoom := n <= int64(offer.Slots) && n*int64(r.Resources.GetGpus()) <= int64(len(offer.Devices)) &&
				uint64(n)*r.Resources.MemoryBytes <= offer.MemoryBytes
			if !hasRoom || rack >= 0 && i%2 != rack || r.DistinctHosts && r.ProcsPerHost > 0 && used[i] > 0 {
				continue
			}
			if used[i] = n; ranks == size || try(ranks-size, rack) {
				return true
			}
			used[i] -= size
		}
		return false
	}
	switch ranks := int64(fsm.Size(r.WorldSpec)); {
	case len(r.On) > 0:
		return try(ranks, 1)
	case r.Same != "":
		return try(ranks, 0) || try(ranks, 1)
	default:
		return try(ranks, -1)
	}
}

// Small worlds without limits keep the pool full, and each ends within half an hour.
func TestPlan_SmallWorldsDoNotStarveALargeOne(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		size, slots := 4, 0
		p.hosts(size, 0, "x,kind=even", "y,kind=even", "z,kind=even")
		hasService := p.IntN(2) == 0
		small := func() {
			slots++
			p.create(fmt.Sprint("small-", slots), 1, on("kind=even"))
		}
		p.OnStart = func(world string) {
			if world != "service" && world != "large" {
				p.After(p.minutes(30), func() {
					p.Exit(world, 0)
					small()
				})
			}
		}
		for i := range 4 * size {
			if small(); hasService && i == 5 {
				p.create("service", 1, on("kind=even"))
			}
		}
		p.Run(p.minutes(20))
		p.create("large", 2*size, perHost(size), on("kind=even"))
		for began := p.ClockNs; !p.Runs("large"); p.Run(time.Minute) {
			require.Less(t, time.Duration(p.ClockNs-began), 3*time.Hour)
		}
	})
}
