package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Queries block Apply, so each visits a limited number of members, worlds and orders, whatever the
// size of the state. These tests remove everything beyond the limit: a query that visits it panics.

// large returns a state with one world. The first of its members are unhealthy.
func large(t testing.TB, spec *musterv1.WorldSpec, members, unhealthy uint32) *State {
	s := New()
	apply := func(commands ...*musterv1.Command) []*musterv1.Outcome {
		a, err := s.Apply(1, 1, &musterv1.Entry{Format: EntryFormat, RaftTerm: 1, Epoch: s.Epoch(), StampNs: s.ClockNs() + 1e12, Commands: commands})
		require.NoError(t, err)
		return a.Outcomes
	}
	apply(&musterv1.Command{Body: &musterv1.Command_TermStart{TermStart: &musterv1.TermStart{
		ServerId: "n1", UnixMicros: 1000, ClusterId: "c1", ExecutionId: "x1", MachineVersion: MachineVersion,
	}}})
	if spec != nil {
		apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
			Meta: &musterv1.RequestMeta{Id: make([]byte, 16), Issued: s.Number()}, Spec: spec,
		}}})
	}
	var joins []*musterv1.Command
	for rank := range members {
		joins = append(joins, &musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
			World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Nonce: []byte(fmt.Sprintf("%16d", rank)), Issued: s.Number(),
		}}})
	}
	expire := &musterv1.Expire{}
	for rank, out := range apply(joins...) {
		require.NotNil(t, out.GetJoin())
		if rank < int(unhealthy) {
			expire.Procs = append(expire.Procs, out.GetJoin().Proc)
		}
	}
	apply(&musterv1.Command{Body: &musterv1.Command_Expire{Expire: expire}})
	require.Equal(t, unhealthy, s.unhealthy)
	return s
}

// keepFirst removes all records except those in the first slots.
func keepFirst(s *State, slots int) {
	clear(s.recs.list[(slots+pageSize-1)/pageSize:])
}

func TestQueries_VisitFewMembers(t *testing.T) {
	const members = 3 * MaxPage
	spec := &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{members + 1}}, ProcsPerHost: 1}
	nobody := []*musterv1.Label{{Key: "no", Value: "body"}}
	for _, c := range []struct {
		name      string
		unhealthy uint32
		visits    int
		query     func(*State)
	}{
		{"supervision of healthy members", 0, 0, func(s *State) { s.Supervision("w", false) }},
		{"supervision", members - 1, MaxPage, func(s *State) { s.Supervision("w", false) }},
		{"supervision of all", 0, MaxPage, func(s *State) { s.Supervision("w", true) }},
		{"a page", 0, MaxPage, func(s *State) { _, _ = s.View(&musterv1.ViewRequest{PageSize: MaxPage}) }},
		{"a page without a match", 0, pageCost / labelCost, func(s *State) { _, _ = s.View(&musterv1.ViewRequest{ProcLabels: nobody}) }},
		{"explain", members - 1, explainStep, func(s *State) { s.Explain(AllRights(), &musterv1.ExplainRequest{World: "w"}) }},
		{"stragglers", 0, explainStep, func(s *State) {
			s.worlds["w"].rec.StepNs = 1
			s.Stragglers("")
		}},
		{"roll", 0, rollStep, func(s *State) { s.Roll(AllRights(), &musterv1.RanksRequest{World: "w", Machines: true}) }},
		{"roll of healthy members", 0, 0, func(s *State) { s.Roll(AllRights(), &musterv1.RanksRequest{World: "w"}) }},
		{"programs", 0, explainStep, func(s *State) { s.Programs("w", 0) }},
		{"status", members - 1, 0, func(s *State) { s.Status() }},
		{"history", members - 1, 0, func(s *State) { s.History(AllRights(), "w") }},
		{"watch", members - 1, 0, func(s *State) { s.Watch(AllRights(), &musterv1.WatchRequest{From: s.Epoch()}) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := large(t, spec, members, c.unhealthy)
			keepFirst(s, c.visits)
			require.NotPanics(t, func() { c.query(s) })
		})
	}
}

func TestQueries_VisitFewWorlds(t *testing.T) {
	for name, q := range map[string]*musterv1.ViewRequest{
		"heads":      {OmitProcs: true},
		"no world":   {WorldLabels: []*musterv1.Label{{Key: "none", Value: "has"}}},
		"trouble":    {OmitProcs: true, Order: musterv1.ViewRequest_ORDER_TROUBLE},
		"no members": {OmitEmpty: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := large(t, nil, 1, 0)
			for i := range 2 * pageCost {
				name := fmt.Sprintf("x%06d", i)
				if s.names.Insert(name); i < pageCost {
					s.worlds[name] = &world{rec: &musterv1.WorldRecord{World: name, Condition: &musterv1.Condition{}}}
				}
			}
			v, err := s.View(q)
			require.NoError(t, err)
			require.NotEmpty(t, v.NextPageToken)
			require.LessOrEqual(t, len(v.Worlds), pageCost/worldCost)
		})
	}
}

// TestView_NamedWorlds checks that a view which names worlds lists each of them once, and visits no
// others.
func TestView_NamedWorlds(t *testing.T) {
	s := large(t, nil, 1, 0)
	for i := range 2 * pageCost {
		s.names.Insert(fmt.Sprintf("x%06d", i)) // a name without a world: a visit panics
	}
	v, err := s.View(&musterv1.ViewRequest{Worlds: []string{"w", "nobody", "a", "w"}})
	require.NoError(t, err)
	require.Empty(t, v.NextPageToken)
	require.Len(t, v.Worlds, 1)
	require.Equal(t, "w", v.Worlds[0].World)
}

func TestExplain_VisitsFewOrders(t *testing.T) {
	s := large(t, nil, 2*explainStep, 0)
	all := 0
	for rank := range uint32(2 * explainStep) {
		m := id.Worker("w", rank)
		s.setPending(m, []pendingOrder{{id: uint64(2 * (1e6 - rank))}, {id: uint64(2*(1e6-rank) + 1)}})
		all += 2
	}
	r, _ := s.Explain(AllRights(), &musterv1.ExplainRequest{World: "w"})
	require.Equal(t, all, s.PendingOrders())
	require.EqualValues(t, 2*explainStep, r.OrderCount)
	require.Len(t, r.Orders, maxExplained)
	for i, o := range r.Orders {
		require.EqualValues(t, 2*(1e6-explainStep+1)+i, o.Id, "the oldest of the visited ones")
	}
	require.Contains(t, fmt.Sprint(r.Notes), "the job is large")
}

// TestExplainMore checks that all missing ranks of a large world are listed, but never more than
// were counted.
func TestExplainMore(t *testing.T) {
	const ranks = 3*explainStep + 10
	spec := &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{ranks}}, ProcsPerHost: 2}
	for _, gone := range [][]uint32{{}, {0}, {ranks - 1}, {5, explainStep - 1, explainStep, 3 * explainStep}} {
		t.Run(fmt.Sprint(gone), func(t *testing.T) {
			s := large(t, spec, ranks, 0)
			w := s.worlds["w"]
			leave := func(rank uint32) {
				slot, _ := w.members.at(rank)
				s.dropMember(w, slot)
			}
			for _, rank := range gone {
				leave(rank)
			}
			r, next := s.Explain(AllRights(), &musterv1.ExplainRequest{World: "w"})
			leave(ranks - 2) // after the count
			for parts := 0; next != 0; parts++ {
				require.Less(t, parts, 4)
				next = s.ExplainMore(r, next)
			}
			require.EqualValues(t, len(gone), r.MissingCount)
			named := slices.Collect(id.Ranks(r.Missing))
			require.Subset(t, append(gone, ranks-2), named)
			require.Len(t, named, len(gone))
		})
	}
}

// TestWatch_Parts checks that a watcher which is far behind receives every matching event once, in
// answers of limited size.
func TestWatch_Parts(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	s := large(t, nil, 1, 0)
	from := s.Number()
	var all []*musterv1.Event
	for i := range 3 * maxScanned {
		e := &musterv1.Event{
			Number: s.draw(), World: fmt.Sprint("w-", rng.IntN(2000)), Kind: musterv1.Event_Kind(rng.IntN(4) + 1), Ranks: make([]byte, rng.IntN(100)),
		}
		if i%100 == 0 {
			e.Ranks = make([]byte, maxWatchedBytes/3)
		}
		if i == 1000 {
			e.Ranks = make([]byte, 2*maxWatchedBytes)
		}
		all = append(all, e)
	}
	s.events.cluster = append(s.events.cluster, all...)
	var many []string
	for i := range 1000 {
		many = append(many, fmt.Sprint("w-", 2*i))
	}
	for name, q := range map[string]*musterv1.WatchRequest{
		"everything": {},
		"a kind":     {Kinds: []musterv1.Event_Kind{2}},
		"many":       {Worlds: many, Kinds: []musterv1.Event_Kind{1, 3}},
		"one world":  {Worlds: []string{"w-7"}},
		"no match":   {Worlds: []string{"nobody"}},
	} {
		t.Run(name, func(t *testing.T) {
			want := slices.DeleteFunc(slices.Clone(all), func(e *musterv1.Event) bool {
				return len(q.Worlds) > 0 && !slices.Contains(q.Worlds, e.World) || len(q.Kinds) > 0 && !slices.Contains(q.Kinds, e.Kind)
			})
			var received []*musterv1.Event
			for q.From = from; q.From < s.Number(); {
				r := s.Watch(AllRights(), q)
				require.Greater(t, r.Number, q.From)
				require.LessOrEqual(t, len(r.Events), maxWatched)
				if len(r.Events) > 1 {
					require.Less(t, proto.Size(r), maxWatchedBytes+maxWatched*8)
				}
				received, q.From = append(received, r.Events...), r.Number
			}
			require.Len(t, received, len(want))
			for i, e := range want {
				require.Same(t, e, received[i])
			}
		})
	}
}
