package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// gangPool has the hosts 0 and 1 with two slots each, and a scheduler that only acts on request.
type gangPool struct {
	*fsmtest.Pool
	t *testing.T
}

func newGangPool(t *testing.T) gangPool {
	p := gangPool{fsmtest.NewPool(fsm.DefaultSettings()), t}
	p.AddHost("a", fsmtest.GPUHost(2, 0))
	p.AddHost("b", fsmtest.GPUHost(2, 0))
	p.Manual = true
	return p
}

func (p gangPool) create(preemptible bool, names ...string) {
	for _, name := range names {
		p.Create("red", "ann", &musterv1.WorldSpec{
			World: name, Shape: &musterv1.Shape{Dims: []uint32{2}}, Exec: &musterv1.Exec{Program: "train"}, Preemptible: preemptible,
		})
	}
}

func (p gangPool) place(world string, host uint32) *musterv1.Place {
	return &musterv1.Place{
		Generation: p.State.Generation(world), Attempt: p.World(world).Record.Attempt, Number: p.State.Number(),
		FirstRanks: []uint32{0}, Hosts: []uint32{host}, Anew: true,
	}
}

func together(places ...*musterv1.Place) *musterv1.PlaceGang {
	return &musterv1.PlaceGang{Places: places}
}

// refuses fails unless a command is refused for a reason, and changes no world.
func (p gangPool) refuses(why string, m proto.Message) {
	p.t.Helper()
	before := poolWorlds(p.State)
	require.Contains(p.t, p.Apply(commandOf(nil, m))[0].GetRefusal().GetMessage(), why)
	require.Equal(p.t, before, poolWorlds(p.State))
}

func TestGang_IsPlacedWhollyOrNotAtAll(t *testing.T) {
	t.Parallel()
	p := newGangPool(t)
	p.Gang(func() { p.create(false, "x", "y") })
	p.create(false, "other")
	x, y := p.place("x", 0), p.place("y", 1)

	const isPart = "it must name exactly the gang of world"
	p.refuses(isPart+" x, which has 2 worlds", x)
	p.refuses(isPart, y)
	p.refuses(isPart, together(x))
	p.refuses(isPart, together(x, x))
	p.refuses(isPart, together(y, x))
	p.refuses(isPart, together(x, p.place("other", 1)))
	p.refuses(isPart, together(x, y, p.place("other", 1)))
	p.refuses("it names no world", together())
	p.refuses("host a has no room for 2 ranks", together(x, p.place("y", 0)))
	p.refuses("host 7 has changed", together(x, p.place("y", 7)))
	p.SetTeam("red", &musterv1.TeamLimits{Slots: proto.Uint32(3)})
	p.refuses("would exceed a limit of team red", together(x, y))

	p.SetTeam("red", &musterv1.TeamLimits{Slots: proto.Uint32(4)})
	p.Do(commandOf(nil, together(x, y)))
	for _, name := range []string{"x", "y"} {
		require.Len(t, p.World(name).Places, 1)
		require.Zero(t, p.World(name).Record.Gang)
	}
	p.refuses("does not wait for hosts", together(x, y))
	require.NoError(t, p.State.Check())
}

func TestGang_StalePlansAreRefused(t *testing.T) {
	t.Parallel()
	p := newGangPool(t)
	p.Gang(func() { p.create(false, "x", "y") })
	plan := func() proto.Message { return p.Plan().Commands[0].GetPlaceGang() }

	stale := plan()
	p.AddHost("b", fsmtest.GPUHost(2, 0))
	p.refuses("host 1 has changed", stale)

	p.Do(commandOf(nil, &musterv1.RestartRequest{Meta: p.Meta(), World: "y"}))
	p.refuses("which has 2 worlds", p.place("x", 0)) // a restart does not take y out of the gang

	stale = plan()
	p.Stop("y")
	p.refuses("does not wait for hosts", stale)
	p.Do(commandOf(nil, p.place("x", 0)))
	require.Zero(t, p.World("x").Record.Gang)
	require.NoError(t, p.State.Check())
}

func TestGang_HasAllClaimsOrNone(t *testing.T) {
	t.Parallel()
	p := newGangPool(t)
	p.create(true, "v", "w")
	p.Settle()
	p.Save("v")
	p.Save("w")
	p.Run(time.Second)
	p.Gang(func() { p.create(false, "x", "y") })
	victims := []uint64{p.State.Generation("v"), p.State.Generation("w")}
	x, y := p.place("x", 0), []*musterv1.Place{p.place("y", 1)}
	claims := func() (has []bool) {
		for _, name := range []string{"x", "v", "w"} {
			rec := p.World(name).Record
			has = append(has, rec.Claim != nil || rec.Preemption != nil)
		}
		return append(has, p.World("y").Record.GetClaim() != nil)
	}

	p.refuses("it must name exactly the gang", &musterv1.Preempt{Place: x, Victims: victims})
	p.refuses("host b has no room", &musterv1.Preempt{Place: x, Others: y, Victims: victims[:1]})
	whole := commandOf(nil, &musterv1.Preempt{Place: x, Others: y, Victims: victims})
	for _, withdraw := range []func(){
		func() {
			p.Do(commandOf(nil, &musterv1.Preempt{Place: &musterv1.Place{Generation: y[0].Generation, Attempt: 1}}))
		},
		func() { p.Stop("y") },
	} {
		p.Do(whole)
		require.NotContains(t, claims(), false)
		withdraw()
		require.NotContains(t, claims(), true)
	}
	require.NoError(t, p.State.Check())
}
