package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const all, failed = musterv1.RestartPolicy_RANKS_ALL, musterv1.RestartPolicy_RANKS_FAILED

func TestPlaces_InAnIdlePool(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		slots   []int // of the hosts a, b, c
		ranks   int
		options []option
		want    string
	}{
		{"equal places", []int{4, 4}, 6, nil, "a:3 b:3"},
		{"few hosts", []int{2, 2, 4}, 4, nil, "c:4"},
		{"equal places before few hosts", []int{4, 2, 2}, 6, nil, "a:2 b:2 c:2"},
		{"unequal places if no others fit", []int{4, 4}, 7, nil, "a:4 b:3"},
		{"unequal places differ as little as they can", []int{8, 8, 1}, 11, nil, "a:6 b:5"},
		{"given places on different hosts", []int{8, 8}, 4, []option{perHost(2)}, "a:2 b:2"},
		{"given places share hosts evenly", []int{8, 8}, 8, []option{perHost(2)}, "a:2 a:2 b:2 b:2"},
		{"a smaller last place", []int{1, 4}, 5, []option{perHost(4)}, "b:4 a:1"},
		{"distinct hosts are not shared", []int{8, 8}, 6, []option{perHost(2), distinct}, ""},
		{"distinct hosts", []int{8, 8, 2}, 6, []option{perHost(2), distinct}, "a:2 b:2 c:2"},
		{"the fullest host that fits", []int{8, 1, 3}, 2, nil, "c:2"},
		{"then by name", []int{4, 4, 4}, 2, nil, "a:2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPool(t)
			for i, slots := range c.slots {
				p.hosts(slots, 0, string(rune('a'+i)))
			}
			p.create("w", c.ranks, c.options...)
			p.has("w", c.want)
		})
	}
}

func TestPlaces_GPUHostsComeLast(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(3, 2, "a").hosts(8, 0, "b")
	p.create("first", 2, gpus(0))
	p.has("first", "b:2")
	p.create("second", 6)
	p.has("second", "b:6")
	p.create("third", 1, gpus(0))
	p.has("third", "a:1")
}

func TestPlaces_RankZeroPrefersAFreePort(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 0, "a", "b")
	p.create("first", 1, port(29500))
	p.create("other", 1, port(29501))
	p.has("other", "a:1")
	p.create("second", 2, perHost(1), port(29500))
	p.has("second", "b:1 a:1")
	p.create("third", 1, port(29500))
	p.has("third", "a:1")
}

func TestPlaces_RanksFollowTheNaturalOrderOfNames(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 0, "node10", "node2", "node1", "node09")
	p.create("w", 4)
	p.has("w", "node1:1 node2:1 node09:1 node10:1")
}

func TestPlaces_TakeTheFewestDomains(t *testing.T) {
	t.Parallel()
	for ranks, want := range map[int]string{
		4:  "b:2 e:2",                 // the smallest rack that fits
		6:  "a:2 d:2 g:2",             // one rack
		8:  "a:2 d:2 g:2 c:2",         // one zone
		12: "a:2 d:2 g:2 c:2 b:2 e:2", // contiguous in each domain
	} {
		p := newPool(t, topology("zone,rack")).hosts(2, 0,
			"a,rack=1,zone=x", "b,rack=1,zone=y", "c,rack=2,zone=x", "d,rack=1,zone=x", "e,rack=1,zone=y", "g,rack=1,zone=x")
		p.create("w", ranks, perHost(2))
		p.has("w", want)
	}
}

func TestPlaces_HostsWithoutTheLabelShareADomain(t *testing.T) {
	t.Parallel()
	p := newPool(t, topology("rack")).hosts(1, 0, "a,rack=1", "b", "c,rack=2", "d")
	p.create("two", 2)
	p.has("two", "b:1 d:1")
	p.Exit("two", 0)
	p.create("four", 4)
	p.has("four", "b:1 d:1 a:1 c:1")
}

func TestPlaces_ReservedHostsFollowTheirOrder(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(8, 0, "pool")
	p.create("w", 3, perHost(1), func(r *request) { r.ReservedOnly = true })
	p.waits("w", "too few of the hosts that are reserved for it have room")
	for _, host := range []string{"a,muster-order=10", "b,muster-order=0", "c,muster-order=2"} {
		offer := fsmtest.GPUHost(2, 0)
		offer.Worlds = []*musterv1.ReservedWorld{{World: "w"}}
		p.host(host, offer)
	}
	p.has("w", "b:1 c:1 a:1")
	p.create("other", 9)
	p.has("other", "")
}

func TestPlaces_StayThroughABackoff(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 0, "a")
	p.create("w", 2, restarts(all, time.Minute))
	p.create("urgent", 2, priority(1))
	p.Exit("w", 1)
	p.has("w", "a:2")
	p.Run(2 * time.Minute)
	require.True(t, p.Runs("w"))
}

func TestPlaces_TwoFailuresMoveAWorld(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 0, "a", "b")
	p.create("w", 2, restarts(all, time.Second))
	for _, want := range []string{"a:2", "b:2"} {
		p.Exit("w", 1)
		p.Run(time.Minute)
		p.has("w", want)
	}
}

func TestPlaces_AWorldThatLacksAHostReleasesAllAndKeepsItsTurn(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 0, "x", "y")
	p.create("w", 4, restarts(all, time.Second))
	p.create("later", 4)
	p.RemoveHost("y")
	p.Run(time.Minute)
	p.has("w", "")
	require.Equal(t, []string{"w", "later"}, p.queue())

	p.Manual = true
	p.hosts(2, 0, "a", "b").Settle()
	p.has("w", "a:2 x:2") // x is a former host
}

func TestPlaces_AreChosenAnewForOtherHosts(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 0, "a").hosts(2, 0, "b", "c")
	p.create("w", 4, restarts(all, time.Second))
	p.RemoveHost("a")
	p.Run(time.Minute)
	p.has("w", "b:2 c:2")
}

func TestPlaces_TheLaterOfTwoStuckWorldsGivesWay(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 0, "a", "b", "c", "d")
	p.create("early", 2, perHost(1), restarts(failed, time.Second))
	p.create("late", 2, perHost(1), restarts(failed, time.Second))
	p.RemoveHost("b")
	p.RemoveHost("d")
	p.Run(reserveAfter - time.Minute)
	p.has("late", "c:1")
	used := p.World("late").Record.Restarts
	p.Run(5 * time.Minute)
	p.has("early", "a:1 c:1")
	p.has("late", "")
	require.Equal(t, used, p.World("late").Record.Restarts)
}
