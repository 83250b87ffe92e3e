package fsm_test

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// TestPlacement_Ranks checks which ranks each place has, and that all have a host.
func TestPlacement_Ranks(t *testing.T) {
	for _, c := range []struct {
		procs, perHost uint32
		want           [][2]uint32 // [from, to) by place
	}{
		{31, 8, [][2]uint32{{0, 8}, {8, 16}, {16, 24}, {24, 31}}},
		{12, 8, [][2]uint32{{0, 8}, {8, 12}}},
		{6, 3, [][2]uint32{{0, 3}, {3, 6}}},
		{4, 8, [][2]uint32{{0, 4}}},
		{2, 1<<32 - 1, [][2]uint32{{0, 2}}},
	} {
		t.Run(fmt.Sprintf("%d procs, %d a host", c.procs, c.perHost), func(t *testing.T) {
			m := fsmtest.NewMachine()
			m.Start(nil)
			for i := range c.want {
				joinPool(t, m, fmt.Sprint("host-", i), 8)
			}
			createGang(t, m, c.procs, c.perHost)
			for place, want := range c.want {
				orders := m.State.Orders(m.State.HostOf(id.Worker("w", want[0]).Ref(0)))
				require.Len(t, orders, int(want[1]-want[0]), "place %d", place)
				m.Apply(m.Answers(startOf(orders[0]))) // the other places wait for rank 0
				for i, o := range orders {
					s := o.GetSpawn()
					require.Equal(t, want[0]+uint32(i), s.Proc.Rank)
					require.Equal(t, uint32(i), s.LocalRank)
					require.Equal(t, want[1]-want[0], s.LocalWorldSize)
					require.Equal(t, c.procs, s.WorldSize)
					require.Equal(t, uint32(place), s.Place)
					require.Equal(t, uint32(len(c.want)), s.Places)
				}
			}
		})
	}
}

// The ranks of a place are bounded, and so is the cost of a join.
func TestPlacement_BoundsRanksPerHost(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	for _, perHost := range []uint32{1 << 20, 1} {
		c := upsertGang(1<<20, perHost)
		c.GetUpsertWorld().Meta.Id = []byte(fmt.Sprintf("%16d", perHost))
		out := m.Apply(c)[0]
		require.Equal(t, musterv1.Reason_REASON_INVALID, out.GetRefusal().GetReason())
		require.Equal(t, "spec.procs_per_host", out.GetRefusal().GetField())
	}
}

// TestPlacement_LargeWorldsWait checks that worlds with very many places use little memory while
// they wait for hosts.
func TestPlacement_LargeWorldsWait(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	heap := func() int {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before := heap()
	for i := range 200 {
		c := upsertGang(1<<16, 1)
		c.GetUpsertWorld().Spec.World, c.GetUpsertWorld().Meta.Id = fmt.Sprint("w", i), []byte(fmt.Sprintf("%16d", i))
		require.NotNil(t, m.Apply(c)[0].GetUpsertWorld())
	}
	require.Less(t, heap()-before, 200*(16<<10), "a list of all places has 256 KiB")
	require.NoError(t, m.State.Check())
}

func hostJoin(name string, slots uint32) *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Key: name, Machine: name, Host: &musterv1.HostSpec{Slots: slots},
		Nonce: []byte(fmt.Sprintf("nonce-of-%-7s", name)), Issued: 1 << 60,
	}}}
}

func joinPool(t *testing.T, m *fsmtest.Machine, name string, slots uint32) *musterv1.JoinResponse {
	t.Helper()
	out := m.Apply(hostJoin(name, slots))[0]
	require.NotNil(t, out.GetJoin(), "%v", out)
	require.NoError(t, m.State.Check())
	return out.GetJoin()
}

func upsertGang(procs, perHost uint32) *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("0123456789abcdef"), Issued: 1 << 60},
		Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{procs}}, ProcsPerHost: perHost,
			Exec: &musterv1.Exec{Program: "train", MasterPort: 7000},
		},
	}}}
}

func createGang(t *testing.T, m *fsmtest.Machine, procs, perHost uint32) {
	t.Helper()
	out := m.Apply(upsertGang(procs, perHost))[0]
	require.NotNil(t, out.GetUpsertWorld(), "%v", out)
	require.NoError(t, m.State.Check())
}

// Under rules of version 1, hosts are kept for a large world, and so many later worlds search in
// vain that one pass cannot reach the last one, which fits.
func TestPlacement_ResumesInALaterEntry(t *testing.T) {
	m, start := fsmtest.NewMachine(), fsmtest.TermStart(nil)
	start.MachineVersion = 1
	m.StartTerm(start)
	join := func(name, kind string) {
		c := hostJoin(name, 64)
		c.GetJoin().Labels = []*musterv1.Label{{Key: "kind", Value: kind}, {Key: "name", Value: name}}
		require.NotNil(t, m.Apply(c)[0].GetJoin())
	}
	create := func(name, kind string, procs, perHost uint32) {
		c := upsertGang(procs, perHost)
		u := c.GetUpsertWorld()
		u.Spec.World, u.Spec.On, u.Meta.Id = name, []*musterv1.Label{{Key: "kind", Value: kind}}, fmt.Appendf(nil, "%16s", name)
		require.NotNil(t, m.Apply(c)[0].GetUpsertWorld())
	}
	const hosts = 200
	for i := range hosts {
		join(fmt.Sprint("host-", i), "gpu")
	}
	create("busy", "gpu", 1, 1)
	create("large", "gpu", hosts*64, 64)
	m.ClockNs += fsm.DefaultSettings().ReserveAfterNs
	for n := range uint32(30) {
		create(fmt.Sprint("small-", n), "gpu", n+1, n+1)
		create(fmt.Sprint("never-", n), "tpu", 1, 1)
	}
	create("last", "cpu", 1, 1)
	join("other", "cpu")

	entries := 0
	for ; m.State.HostOf(id.Worker("last", 0).Ref(0)) == nil; entries++ {
		require.Less(t, entries, 10)
		file, err := fsmtest.Encode(m.State)
		require.NoError(t, err)
		loaded, err := fsm.Decode(bytes.NewReader(file))
		require.NoError(t, err)
		logged := len(m.Log)

		join(fmt.Sprint("idle-", entries), "none") // the pool changes before each step
		timers := slices.DeleteFunc(slices.Collect(m.State.Timers()), func(t fsm.Timer) bool { return t.Kind != fsm.TimerPlacement })
		require.Len(t, timers, 1)
		_, due, _ := m.State.Observe(timers)
		m.Apply(&musterv1.Command{Body: &musterv1.Command_Due{Due: due}})

		for _, l := range m.Log[logged:] {
			e := &musterv1.Entry{}
			require.NoError(t, proto.Unmarshal(l.Entry, e))
			_, err := loaded.Apply(l.Index, l.Term, e)
			require.NoError(t, err)
		}
		require.Equal(t, m.State.Digest(), loaded.Digest(), "a replica that was loaded meanwhile")
	}
	require.Greater(t, entries, 1)
	require.Nil(t, m.State.HostOf(id.Worker("small-0", 0).Ref(0)), "the hosts are kept")
	require.NoError(t, m.State.Check())
}

// A rank restarts elsewhere, since its host no longer offers its device. No order for a next run
// reaches that host, so a verdict must end the old run. Newer rules stop the rank first.
func TestPlace_ThatIsTakenBackEndsItsRuns(t *testing.T) {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual = true
	for _, line := range []string{
		"term version=5", "set max-grace:-1", "join host:a slots=2 devices=0,1", "upsert w shape=2 per=1 exec port=7000 devices=1 keep",
		"obey", "join host:a slots=2 devices=0 resumes", "hello host:a held=w/0,w/1",
	} {
		_, err := s.line("quiet " + line)
		require.NoError(t, err, line)
	}
	restart := &musterv1.RestartRequest{Meta: s.meta(options{}), World: "w", Ranks: []uint32{1}}
	var vacated []uint32
	for _, v := range s.Append(s.Seal(commandOf(nil, restart))).Effects.Verdicts {
		if v.Kind == musterv1.Verdict_KIND_VACATED {
			vacated = append(vacated, v.Vacated.FirstRank)
		}
	}
	require.Equal(t, []uint32{1}, vacated)
}
