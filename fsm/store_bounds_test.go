package fsm_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// filled is a cluster whose clients send values of the greatest size.
type filled struct {
	*restoring
	t *testing.T
}

// apply applies a command and checks that the state can be written.
func (f filled) apply(c *musterv1.Command) *musterv1.Outcome {
	f.t.Helper()
	f.ClockNs += int64(time.Second)
	out := f.Apply(c)[0]
	require.NotEqual(f.t, musterv1.Reason_REASON_INTERNAL, out.GetRefusal().GetReason())
	require.NoError(f.t, f.State.Check())
	_, err := fsmtest.Encode(f.State)
	require.NoError(f.t, err)
	return out
}

func (f filled) upsert(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	u.Meta = f.meta()
	return f.apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: u}})
}

func (f filled) answer(a *musterv1.Answer) {
	f.apply(f.Answers(a))
}

func long(length int) string { return strings.Repeat("x", length) }

// unknown adds an unknown field to m.
func unknown[M proto.Message](m M, length int) M {
	Fields(m)[0].SetUnknown(length)
	return m
}

// TestBounds_LargestWorld checks that a world can be written whose parts have their greatest size
// and were replaced and extended many times.
func TestBounds_LargestWorld(t *testing.T) {
	f := filled{&restoring{Machine: fsmtest.NewMachine()}, t}
	f.Start(nil)
	name := long(63)
	spec := &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, OnFailure: musterv1.FailurePolicy_FAILURE_POLICY_KEEP,
		Exec: &musterv1.Exec{Program: "p", MasterPort: 1},
	}
	spec.Exec.Args = []string{long(fsm.MaxRequest)}
	require.Equal(t, musterv1.Reason_REASON_INVALID, f.upsert(&musterv1.UpsertWorldRequest{Spec: spec}).GetRefusal().GetReason(), "over 128 KiB")
	spec.Exec.Args = []string{long(fsm.MaxRequest - 200)}
	require.NotNil(t, f.upsert(&musterv1.UpsertWorldRequest{Spec: spec}).GetUpsertWorld())

	// Labels are added up to the limit, which includes unknown fields.
	label := func(i, unknownBytes int) *musterv1.Outcome {
		f.ClockNs += int64(time.Hour) // the table of requests drops the earlier ones
		l := unknown(&musterv1.Label{Key: fmt.Sprint(i), Value: long(100)}, unknownBytes)
		return f.upsert(&musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "labelled", Shape: &musterv1.Shape{Open: true}}, Labels: []*musterv1.Label{l}})
	}
	require.Equal(t, "labels", label(0, 100<<10).GetRefusal().GetField())
	require.Nil(t, f.State.History(fsm.AllRights(), "labelled"), "a refused creation creates nothing")
	added := 0
	for label(added, 1).GetUpsertWorld() != nil {
		added++
	}
	require.InDelta(t, id.MaxLabelBytes/100, added, 8)

	// A rank fails many times, with the longest texts.
	host := &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Host: &musterv1.HostSpec{Slots: 1}, Key: long(fsm.MaxName), Machine: long(fsm.MaxName), Nonce: []byte(long(16)),
		Address: "tcp:" + long(252), Issued: math.MaxUint64,
	}
	host.Machine += "x"
	join := &musterv1.Command{Body: &musterv1.Command_Join{Join: host}}
	require.Equal(t, musterv1.Reason_REASON_INVALID, f.apply(join).GetRefusal().GetReason())
	host.Machine = host.Machine[1:]
	agent := f.apply(join).GetJoin().GetProc()
	require.NotNil(t, agent)
	exit := unknown(&musterv1.Exit{Code: 1, Failure: long(2000), LastLines: long(64 << 10)}, 100<<10)
	for range 20 {
		order := f.State.Orders(agent)[0]
		rank := order.GetSpawn().GetProc()
		f.answer(&musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: &musterv1.Confirm{Proc: agent, HighestOrder: order.Id}}})
		f.answer(&musterv1.Answer{Body: &musterv1.Answer_Started{Started: &musterv1.Started{Proc: rank, Order: order.Id}}})
		f.answer(&musterv1.Answer{Body: &musterv1.Answer_Exited{Exited: &musterv1.Exited{Proc: rank, Order: order.Id, Exit: exit}}})
		restart := &musterv1.RestartRequest{Meta: f.meta(), World: name}
		require.EqualValues(t, 1, f.apply(&musterv1.Command{Body: &musterv1.Command_Restart{Restart: restart}}).GetRestart().GetRanks())
	}
	require.Len(t, f.State.History(fsm.AllRights(), name).Generations[0].World.EarlierCauses, 16)

	// The ended world has the same parts.
	f.apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: f.meta(), Everything: true, Reason: long(100 << 10)}}})
	require.Equal(t, musterv1.Phase_PHASE_STOPPED, f.State.Status().Phase)
}

// TestBounds_LargestMember checks the same for a member with the greatest number of failed actors.
func TestBounds_LargestMember(t *testing.T) {
	f := filled{&restoring{Machine: fsmtest.NewMachine()}, t}
	f.Start(nil)
	p := f.join(t, "w", 0)
	for pid := range uint64(66) {
		failed := unknown(&musterv1.FailedActor{Actor: long(1000), Pid: math.MaxUint64 - pid, Cause: long(64 << 10)}, 64<<10)
		f.apply(&musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{{Proc: p, FailedActors: []*musterv1.FailedActor{failed}}}}}})
	}
	require.Len(t, f.State.Supervision("w", true).Answer().Procs[0].FailedActors, 64)
	failed := &musterv1.ProcReport{Proc: p, Health: musterv1.Health_HEALTH_FAILED, Cause: long(100 << 10)}
	f.apply(&musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{failed}}}})
}

// TestBounds_StopOfAllWorlds checks that one operation can stop the greatest number of worlds, also
// if a restored file has raised their numbers as far as possible.
func TestBounds_StopOfAllWorlds(t *testing.T) {
	t.Parallel()
	f := filled{newRestoring(t), t}
	f.changeCore(t, func(c *musterv1.CoreRecord) { c.Number, c.Generation = 1<<53, 1<<53 })
	f.restore(t)
	f.Start(nil)
	const most = 1 << 15
	names := make([]string, most)
	for i := range names {
		names[i] = fmt.Sprint("w", i)
		f.create(names[i], 1)
	}
	stop := &musterv1.StopRequest{Meta: f.meta(), Worlds: names[:fsm.MaxNamedWorlds+1]}
	require.Equal(t, "worlds", f.apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: stop}}).GetRefusal().GetField())
	f.join(t, names[0], 0) // without a member the stop would end at once
	stop = &musterv1.StopRequest{Meta: f.meta(), Everything: true}
	require.NotZero(t, f.apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: stop}}).GetStop().GetOperation())
}

// TestEvents_ManyRanks checks that an event lists the lowest ranks and counts the others.
func TestEvents_ManyRanks(t *testing.T) {
	f := filled{&restoring{Machine: fsmtest.NewMachine()}, t}
	f.Start(nil)
	const hosts, perHost = 10, 4096
	createGang(t, f.Machine, hosts*perHost, perHost)
	for i := range hosts {
		joinPool(t, f.Machine, fmt.Sprint("agent", i), perHost)
	}
	var odd []uint32
	for rank := uint32(1); rank < hosts*perHost; rank += 2 {
		odd = append(odd, rank)
	}
	out := f.apply(&musterv1.Command{Body: &musterv1.Command_Restart{Restart: &musterv1.RestartRequest{Meta: f.meta(), World: "w", Ranks: odd}}})
	require.EqualValues(t, len(odd), out.GetRestart().GetRanks(), "%v", out)
	for _, e := range f.State.Events(0, 0) {
		if e.Kind == musterv1.Event_KIND_RESTARTED {
			require.LessOrEqual(t, len(e.Ranks), 16<<10)
			held := 0
			for rank := range id.Ranks(e.Ranks) {
				require.Equal(t, odd[held], rank)
				held++
			}
			require.EqualValues(t, len(odd)-held, e.MoreRanks)
			require.NotZero(t, e.MoreRanks)
			return
		}
	}
	require.Fail(t, "no event about the restart")
}

// TestRestore_Extremes sets every field of a state file to extreme values. The file must be refused
// or leave a cluster that serves clients, and the original file must repair it.
func TestRestore_Extremes(t *testing.T) {
	t.Parallel()
	accepted, seen := 0, map[string]bool{}
	for seed := range uint64(4) { // a single state lacks some fields
		g := newGenerator(seed)
		for range 150 {
			g.Step()
		}
		g.Start(nil)
		good := &restoring{Machine: g.Machine}
		good.save(t)
		accepted += good.restoreExtremes(t, seen)
	}
	require.Greater(t, len(seen), 100)
	require.NotZero(t, accepted)
}

// fixed are the parts of a file that are replaced as a whole, or lose their unknown fields when
// they are read.
var fixed = []string{"Assignment", "NodeRecord", "PlaceRecord", "ProcRecord", "Progress", "ProcRef", "RequestRecord"}

// restoreExtremes changes each field that is not in seen, restores the changed file, and then the
// original. It returns how many changed files were accepted.
func (r *restoring) restoreExtremes(t *testing.T, seen map[string]bool) (accepted int) {
	for i, body := range r.records {
		read := func() (*musterv1.Record, []Field) {
			record := &musterv1.Record{}
			require.NoError(t, proto.Unmarshal(body, record))
			return record, Fields(record)
		}
		_, fields := read()
		for n, f := range fields {
			if seen[f.Name()] {
				continue
			}
			seen[f.Name()] = true
			changes := []func(Field){func(f Field) { f.SetUnknown(200 << 10) }}
			if f.IsNumber() {
				for _, extreme := range extremes[4:] {
					changes = append(changes, func(f Field) { f.SetNumber(extreme) })
				}
			} else {
				changes = append(changes, func(f Field) { f.SetLong(200 << 10) })
			}
			for c, change := range changes {
				record, fields := read()
				change(fields[n])
				bad := &restoring{Machine: fsmtest.NewMachine()}
				bad.Start(nil)
				bad.join(t, "w", 0)
				bad.records = slices.Clone(r.records)
				bad.records[i] = marshal(record)
				bad.records, bad.header, bad.trailer = fsmtest.Records(fsmtest.File(bad.records))
				if bad.tryRestore() {
					accepted++
					part := strings.Split(f.Name(), ".")[2]
					require.True(t, c != 0 || slices.Contains(fixed, part), "200 KiB of unknown fields in %s leave no room for what it may become", part)
				}
				require.NoError(t, servesTheHonest(bad.State), "%s, change %d", f.Name(), c)
				bad.Apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: bad.meta(), Everything: true, Reason: long(1024)}}})
				require.NoError(t, bad.State.Check(), "%s, change %d", f.Name(), c)
				_, err := fsmtest.Encode(bad.State)
				require.NoError(t, err, "%s, change %d", f.Name(), c)
				bad.records, bad.header, bad.trailer = r.records, r.header, r.trailer
				require.True(t, bad.tryRestore(), "%s, change %d", f.Name(), c)
				require.NoError(t, servesTheHonest(bad.State), "%s, change %d, then the original file", f.Name(), c)
			}
		}
	}
	return accepted
}

// tryRestore restores the file and, if that succeeds, begins the next term.
func (r *restoring) tryRestore() bool {
	r.ids++
	name := fmt.Sprint("restore ", r.ids)
	r.begin(name, true)
	r.chunk(name, 1, r.records)
	if r.commit(name).GetRestore() == nil {
		return false
	}
	r.Start(nil)
	return true
}

// changeCore changes the core record of the file.
func (r *restoring) changeCore(t *testing.T, change func(*musterv1.CoreRecord)) {
	core := &musterv1.Record{}
	require.NoError(t, proto.Unmarshal(r.records[0], core))
	change(core.GetCore())
	r.records[0] = marshal(core)
	r.records, r.header, r.trailer = fsmtest.Records(fsmtest.File(r.records))
}

// TestRestore_GreatestNumber restores several files with the greatest number that is accepted. Only
// the first may raise the number of the state, and the state must still be restorable on another
// cluster.
func TestRestore_GreatestNumber(t *testing.T) {
	const now = 1_800_000_000_000_000 // the wall clock, in Unix microseconds
	begin := func(r *restoring, at uint64) *musterv1.Outcome {
		return r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{
			Meta: r.meta(), RestoreId: []byte("r"), Header: r.header, UnixMicros: at, Adopt: true,
		}}})[0]
	}
	restore := func(r *restoring, at uint64) {
		require.Nil(t, begin(r, at).Body)
		require.Nil(t, r.chunk("r", 1, r.records).Body)
		require.NotNil(t, r.commit("r").GetRestore())
		r.Start(nil)
	}
	r := newRestoring(t)
	setNumber := func(n uint64) { r.changeCore(t, func(c *musterv1.CoreRecord) { c.Number = n }) }
	const most = now + 1<<53
	setNumber(most + 1)
	require.Equal(t, musterv1.Reason_REASON_BAD_STATE_FILE, begin(r, now).GetRefusal().GetReason())
	for range 3 {
		setNumber(most)
		restore(r, now)
		require.Less(t, r.State.Number(), uint64(most+100))
	}
	r.save(t)
	other := &restoring{Machine: fsmtest.NewMachine(), records: r.records, header: r.header, trailer: r.trailer}
	other.Start(nil)
	restore(other, now+1000)
	require.NoError(t, servesTheHonest(other.State))
}

// TestApply_ExtremeClocks checks that the state can be written, and that members can join, after a
// leader's clocks were far out of range.
func TestApply_ExtremeClocks(t *testing.T) {
	for _, micros := range []uint64{0, 1 << 53, math.MaxInt64, math.MaxUint64} {
		m := fsmtest.NewMachine()
		m.StartTerm(&musterv1.TermStart{UnixMicros: micros, ClusterId: "c", ExecutionId: "x", MachineVersion: fsm.MachineVersion})
		require.NoError(t, servesTheHonest(m.State), "%d", micros)
	}
	for _, stamp := range []int64{math.MinInt64, -1, math.MaxInt64} {
		r := newRestoring(t)
		r.ClockNs = stamp
		r.join(t, "w", 7)
		require.NoError(t, r.State.Check(), "%d", stamp)
		_, err := fsmtest.Encode(r.State)
		require.NoError(t, err)
		r.join(t, "w", 8)
	}
}
