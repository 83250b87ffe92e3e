package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// populated returns a cluster with worlds a and b of n members each. Every tenth has the label
// zone=x, and all have a label of the given length.
func populated(t *testing.T, n uint32, labelBytes int) *fsmtest.Machine {
	m := fsmtest.NewMachine()
	m.Start(nil)
	for _, world := range []string{"b", "a"} {
		for rank := range n {
			labels := []*musterv1.Label{{Key: "long", Value: strings.Repeat("v", labelBytes)}}
			if rank%10 == 9 {
				labels = append(labels, &musterv1.Label{Key: "zone", Value: "x"})
			}
			out := m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
				World: world, Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Nonce: []byte(fmt.Sprintf("%8s%8d", world, rank)),
				Issued: m.State.Number(), Labels: labels,
			}}})
			require.NotNil(t, out[0].GetJoin())
		}
	}
	return m
}

// pages reads all pages of a view and returns their number and the worlds and procs on them.
func pages(t *testing.T, m *fsmtest.Machine, q *musterv1.ViewRequest) (n int, seen []string) {
	t.Helper()
	for {
		v, err := m.State.View(q)
		require.NoError(t, err)
		require.Less(t, proto.Size(v), 4<<20, "a page exceeds the size of a message")
		n++
		for _, w := range v.Worlds {
			seen = append(seen, w.World)
			for _, p := range w.Procs {
				seen = append(seen, fmt.Sprint(p.Proc.World, p.Proc.Rank))
			}
		}
		if q.PageToken = v.NextPageToken; q.PageToken == "" {
			return n, seen
		}
		require.Less(t, n, 1000, "too many pages")
	}
}

// TestView_Pages checks that pages of any size list every member once, in order.
func TestView_Pages(t *testing.T) {
	m := populated(t, 25, 1)
	for _, size := range []uint32{1, 2, 3, 7, 26, 1000} {
		_, seen := pages(t, m, &musterv1.ViewRequest{PageSize: size})
		var procs []string
		for _, s := range seen {
			if len(s) > 1 {
				procs = append(procs, s)
			}
		}
		require.Len(t, procs, 50, "size %d", size)
		require.Equal(t, "a0", procs[0])
		require.Equal(t, "b24", procs[49])
	}
}

// TestPage_OfOneNumber checks that later entries do not change the answer of a page.
func TestPage_OfOneNumber(t *testing.T) {
	m := populated(t, 25, 1)
	q := &musterv1.ViewRequest{PageSize: 40}
	want, err := m.State.View(q)
	require.NoError(t, err)
	page, err := m.State.Page(fsm.AllRights(), q)
	require.NoError(t, err)

	m.ClockNs += int64(time.Minute)
	for _, p := range want.Worlds[0].Procs[:10] {
		require.True(t, m.Apply(m.Leave(p.Proc))[0].GetLeave().GetRemoved())
	}
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: "b", Rank: 7, Key: "k", Nonce: []byte("another"), Issued: m.State.Number(),
	}}})
	now, err := m.State.View(q)
	require.NoError(t, err)
	require.False(t, proto.Equal(want, now))
	require.True(t, proto.Equal(want, page.Answer()))
}

// TestView_SparseRanks checks the order of ranks with large gaps between them.
func TestView_SparseRanks(t *testing.T) {
	m := populated(t, 3, 1)
	for _, rank := range []uint32{900_000, 5000, 70_000, 4999} {
		out := m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
			World: "a", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Nonce: []byte(fmt.Sprintf("%16d", rank)), Issued: m.State.Number(),
		}}})
		require.NotNil(t, out[0].GetJoin())
		if rank == 70_000 {
			m.Apply(m.Leave(out[0].GetJoin().Proc))
		}
	}
	for _, size := range []uint32{1, 2, 5, 1000} {
		_, seen := pages(t, m, &musterv1.ViewRequest{PageSize: size, Worlds: []string{"a"}})
		seen = slices.DeleteFunc(seen, func(s string) bool { return s == "a" })
		require.Equal(t, []string{"a0", "a1", "a2", "a4999", "a5000", "a900000"}, seen, "size %d", size)
	}
}

func TestView_Filters(t *testing.T) {
	m := populated(t, 25, 1)
	zone := []*musterv1.Label{{Key: "zone", Value: "x"}}
	_, seen := pages(t, m, &musterv1.ViewRequest{ProcLabels: zone})
	require.Equal(t, []string{"a", "a9", "a19", "b", "b9", "b19"}, seen)
	_, seen = pages(t, m, &musterv1.ViewRequest{ProcLabels: zone, Worlds: []string{"b", "nobody"}, PageSize: 2})
	require.Equal(t, []string{"b", "b9", "b19"}, seen, "a world is repeated only if more of its members follow")
	_, seen = pages(t, m, &musterv1.ViewRequest{ProcLabels: []*musterv1.Label{{Key: "zone", Value: "y"}}, OmitEmpty: true})
	require.Empty(t, seen)
	_, seen = pages(t, m, &musterv1.ViewRequest{ProcLabels: []*musterv1.Label{{Key: "zone", Value: "y"}}})
	require.Equal(t, []string{"a", "b"}, seen, "worlds without a match are listed")
	_, seen = pages(t, m, &musterv1.ViewRequest{ProcLabels: []*musterv1.Label{{Key: "long", Value: "v"}, zone[0]}, PageSize: 1})
	require.Equal(t, []string{"a9", "a19", "b9", "b19"}, slices.DeleteFunc(seen, func(s string) bool { return len(s) == 1 }))
	_, seen = pages(t, m, &musterv1.ViewRequest{OmitProcs: true})
	require.Equal(t, []string{"a", "b"}, seen)
	_, seen = pages(t, m, &musterv1.ViewRequest{OmitProcs: true, OmitEmpty: true, ProcLabels: zone})
	require.Equal(t, []string{"a", "b"}, seen)
	count, seen := pages(t, m, &musterv1.ViewRequest{OmitProcs: true, PageSize: 1})
	require.Len(t, seen, count, "without procs, the size counts worlds")
	_, err := m.State.View(&musterv1.ViewRequest{PageToken: "made up"})
	require.ErrorContains(t, err, "page_token")
}

// TestHosts_Pages checks that all hosts are listed once, whatever the size of the pages.
func TestHosts_Pages(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	var want []string
	for i := range 7 {
		want = append(want, fmt.Sprint("h", i))
		joinPool(t, m, want[i], 2)
	}
	for _, size := range []uint32{0, 1, 3, 7} {
		var seen []string
		for q := (&musterv1.HostsRequest{PageSize: size}); ; {
			page, err := m.State.Hosts(fsm.AllRights(), q)
			require.NoError(t, err)
			for _, h := range page.Hosts {
				seen = append(seen, h.Name)
			}
			if q.PageToken = page.NextPageToken; q.PageToken == "" {
				break
			}
		}
		require.Equal(t, want, seen, "size %d", size)
	}
	named, err := m.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{Hosts: []string{"h3", "nobody", "h1"}})
	require.NoError(t, err)
	require.Len(t, named.Hosts, 2)
	_, err = m.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{PageToken: "made up"})
	require.ErrorContains(t, err, "page_token")
}

func TestHosts_Filters(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	joinPool(t, m, "plain", 1)
	joinPool(t, m, "cordoned", 1)
	rack, labelled := []*musterv1.Label{{Key: "rack", Value: "1"}}, hostJoin("labelled", 1)
	labelled.GetJoin().Labels = rack
	m.Apply(labelled, &musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: &musterv1.ScheduleHostRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("0123456789abcdef")}, Host: "cordoned", State: musterv1.Scheduling_STATE_CORDONED,
	}}})
	for want, q := range map[string]*musterv1.HostsRequest{"labelled": {Labels: rack}, "cordoned": {InTrouble: true}} {
		page, err := m.State.Hosts(fsm.AllRights(), q)
		require.NoError(t, err)
		require.Len(t, page.Hosts, 1, want)
		require.Equal(t, want, page.Hosts[0].Name)
	}
}

// TestView_LargeMembers checks the size limit of a page.
func TestView_LargeMembers(t *testing.T) {
	m := populated(t, 1000, 4000)
	n, seen := pages(t, m, &musterv1.ViewRequest{PageSize: 10000})
	require.Greater(t, n, 2)
	require.GreaterOrEqual(t, len(seen), 2002)
}

// TestView_WorldLabelsAndEnded checks that a world must have all requested labels, and that ended
// worlds follow living ones.
func TestView_WorldLabelsAndEnded(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	meta := func() *musterv1.RequestMeta {
		return &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16d", m.State.Number())), Issued: m.State.Number()}
	}
	for _, w := range []struct{ name, team, stage string }{{"d", "a", "x"}, {"c", "a", "y"}, {"b", "b", "x"}, {"a", "a", "x"}} {
		m.Apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
			Meta: meta(), Spec: &musterv1.WorldSpec{World: w.name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1},
			Labels: []*musterv1.Label{{Key: "stage", Value: w.stage}, {Key: "team", Value: w.team}},
		}}})
	}
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: meta(), Worlds: []string{"a", "b"}}}})
	label := func(pairs ...string) (out []*musterv1.Label) {
		for i := 0; i < len(pairs); i += 2 {
			out = append(out, &musterv1.Label{Key: pairs[i], Value: pairs[i+1]})
		}
		return out
	}
	for _, c := range []struct {
		q    *musterv1.ViewRequest
		want []string
	}{
		{&musterv1.ViewRequest{}, []string{"c", "d"}},
		{&musterv1.ViewRequest{IncludeEnded: true}, []string{"c", "d", "a", "b"}},
		{&musterv1.ViewRequest{IncludeEnded: true, WorldLabels: label("team", "a")}, []string{"c", "d", "a"}},
		{&musterv1.ViewRequest{IncludeEnded: true, WorldLabels: label("stage", "x", "team", "a")}, []string{"d", "a"}},
		{&musterv1.ViewRequest{WorldLabels: label("team", "")}, nil},
		{&musterv1.ViewRequest{Worlds: []string{"c"}, WorldLabels: label("team", "a")}, []string{"c"}},
		{&musterv1.ViewRequest{Worlds: []string{"c"}, WorldLabels: label("stage", "x")}, nil},
	} {
		_, seen := pages(t, m, c.q)
		require.Equal(t, c.want, seen)
	}
}
