package fsm_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// restoring is a cluster and a state file, which is initially its own.
type restoring struct {
	*fsmtest.Machine
	records [][]byte
	header  *musterv1.SnapshotHeader
	trailer *musterv1.SnapshotTrailer
	ids     int
}

func (r *restoring) join(t *testing.T, world string, rank uint32) *musterv1.ProcRef {
	t.Helper()
	r.ids++
	out := r.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: world, Role: musterv1.Role_ROLE_WORKER, Rank: rank, Key: "k", Nonce: []byte(fmt.Sprintf("%16d", r.ids)), Issued: r.State.Number(),
	}}})
	require.NotNil(t, out[0].GetJoin(), "%v", out[0])
	return out[0].GetJoin().Proc
}

// newRestoring returns a cluster with w[0] and w[1]. Only w[0] is in the file, where its last
// report is 8 s old.
func newRestoring(t *testing.T) *restoring {
	r := &restoring{Machine: fsmtest.NewMachine()}
	r.Start(nil)
	r.join(t, "w", 0)
	r.ClockNs = int64(8 * time.Second)
	r.Apply(&musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
	r.save(t)
	r.join(t, "w", 1)
	return r
}

func (r *restoring) begin(id string, adopt bool) *musterv1.Outcome {
	return r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{
		Meta: &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16s", id)), Issued: r.State.Number()}, RestoreId: []byte(id), Header: r.header,
		UnixMicros: 1, Adopt: adopt,
	}}})[0]
}

func (r *restoring) chunk(id string, seq uint64, records [][]byte) *musterv1.Outcome {
	return r.packedChunk(id, seq, fsmtest.Pack(records))
}

func (r *restoring) commit(id string) *musterv1.Outcome {
	return r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{
		RestoreId: []byte(id), Trailer: r.trailer,
	}}})[0]
}

func (r *restoring) procs() int {
	return int(r.State.Status().Procs)
}

// TestRestore checks the state after a restore: the members of the file, a number and epoch greater
// than all before, a clock that did not go back, a new lease for every member, and the remembered
// answer.
func TestRestore(t *testing.T) {
	r := newRestoring(t)
	r.ClockNs = int64(20 * time.Second)
	before := r.State.Number()
	require.Nil(t, r.begin("a", false).Body)
	require.Nil(t, r.chunk("a", 1, r.records).Body)
	out := r.commit("a").GetRestore()
	require.NotNil(t, out)
	require.Equal(t, uint32(1), out.Procs)
	require.Equal(t, 1, r.procs())
	require.Greater(t, r.State.Epoch(), before)
	require.Equal(t, out.Number, r.State.Epoch())
	require.NoError(t, r.State.Check())

	require.GreaterOrEqual(t, r.State.ClockNs(), int64(20*time.Second))
	proc := r.State.Supervision("w", true).Answer().Procs[0]
	require.Zero(t, proc.ReportAgeNs, "a new lease, although its last report was 8 s old in the file")

	r.Start(nil)
	require.Equal(t, out.Number, r.begin("a", false).GetRestore().GetNumber(), "a retry gets the same answer")
	require.False(t, r.State.Restoring())
	require.Equal(t, musterv1.Reason_REASON_REQUEST_TOO_OLD, r.Apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("an old request"), Issued: before}, Worlds: []string{"w"},
	}}})[0].GetRefusal().GetReason(), "requests from before the restore are too old")
}

// TestRestore_Abandoned checks that a pause or the next term ends an incomplete restore, and that
// other requests are accepted again.
func TestRestore_Abandoned(t *testing.T) {
	pause := func(r *restoring) { r.ClockNs += int64(11 * time.Second) }
	nextTerm := func(r *restoring) { r.Start(nil) }
	steps := []func(r *restoring) *musterv1.Outcome{
		func(r *restoring) *musterv1.Outcome { return r.begin("a", false) },
		func(r *restoring) *musterv1.Outcome { return r.chunk("a", 1, r.records[:1]) },
		func(r *restoring) *musterv1.Outcome { return r.chunk("a", 2, r.records[1:]) },
		func(r *restoring) *musterv1.Outcome { return r.chunk("a", 3, nil) },
		func(r *restoring) *musterv1.Outcome { return r.chunk("a", 4, nil) },
	}
	for how, abandon := range map[string]func(*restoring){"a pause": pause, "a term": nextTerm} {
		for n := range steps {
			t.Run(fmt.Sprintf("%d steps, then %s", n+1, how), func(t *testing.T) {
				r := newRestoring(t)
				for _, step := range steps[:n+1] {
					require.Nil(t, step(r).Body)
				}
				require.True(t, r.State.Restoring())
				abandon(r)
				r.join(t, "w", 2)
				require.Equal(t, 3, r.procs())
				require.NotNil(t, r.commit("a").GetRefusal(), "the restore has ended")
				require.NoError(t, r.State.Check())
			})
		}
	}
}

// TestRestore_Refused checks that a refused restore changes nothing.
func TestRestore_Refused(t *testing.T) {
	for name, attempt := range map[string]func(r *restoring) *musterv1.Outcome{
		"a missing chunk": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			r.chunk("a", 1, r.records[:1])
			return r.commit("a")
		},
		"a chunk out of order": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			return r.chunk("a", 2, r.records)
		},
		"records out of order": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			return r.chunk("a", 1, [][]byte{r.records[1], r.records[0]})
		},
		"a chunk of another restore": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			return r.chunk("b", 1, r.records)
		},
		"a leader change": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			r.chunk("a", 1, r.records)
			r.Start(nil)
			return r.commit("a")
		},
		"a pause": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			r.chunk("a", 1, r.records)
			r.ClockNs += int64(11 * time.Second)
			return r.commit("a")
		},
		"aborted": func(r *restoring) *musterv1.Outcome {
			r.begin("a", false)
			r.chunk("a", 1, r.records)
			r.Apply(&musterv1.Command{Body: &musterv1.Command_RestoreAbort{RestoreAbort: &musterv1.RestoreAbort{RestoreId: []byte("a")}}})
			return r.commit("a")
		},
		"a file of another cluster": func(r *restoring) *musterv1.Outcome {
			r.header.ClusterId = "another"
			return r.begin("a", false)
		},
		"a header of another cluster": func(r *restoring) *musterv1.Outcome {
			r.header.ClusterId = "another"
			r.begin("a", true)
			r.chunk("a", 1, r.records)
			return r.commit("a")
		},
		"a header with another number": func(r *restoring) *musterv1.Outcome {
			r.header.Number++
			r.begin("a", false)
			r.chunk("a", 1, r.records)
			return r.commit("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRestoring(t)
			epoch := r.State.Epoch()
			require.Equal(t, musterv1.Reason_REASON_BAD_STATE_FILE, attempt(r).GetRefusal().GetReason())
			require.Equal(t, 2, r.procs())
			require.Equal(t, epoch, r.State.Epoch())
			require.False(t, r.State.Restoring() && name != "a chunk of another restore")
		})
	}
}

// TestRestore_Adopt checks that a file of another cluster can be adopted, and that the cluster
// keeps its id.
func TestRestore_Adopt(t *testing.T) {
	r := newRestoring(t)
	r.changeCore(t, func(c *musterv1.CoreRecord) { c.ClusterId = "another" })
	require.Nil(t, r.begin("a", true).Body)
	require.Nil(t, r.chunk("a", 1, r.records).Body)
	require.NotNil(t, r.commit("a").GetRestore())
	require.Equal(t, "c1", r.State.ClusterID())
}

// TestRestore_WhileStaged checks that during a restore no member expires, requests are refused and
// no snapshot is taken.
func TestRestore_WhileStaged(t *testing.T) {
	r := newRestoring(t)
	r.begin("a", false)
	out := r.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{World: "w", Rank: 3, Key: "k"}}})
	require.Equal(t, musterv1.Reason_REASON_RESTORING, out[0].GetRefusal().GetReason())
	_, err := r.State.Freeze()
	require.ErrorIs(t, err, fsm.ErrRestoreStaged)
	r.ClockNs += int64(9 * time.Second)
	expire, _, _ := r.State.Observe(collect(r.State, r.ClockNs))
	require.NotEmpty(t, expire.Procs)
	r.Apply(&musterv1.Command{Body: &musterv1.Command_Expire{Expire: expire}})
	require.Zero(t, r.State.Status().Unhealthy)
}

func collect(s *fsm.State, now int64) []fsm.Timer {
	var out []fsm.Timer
	for t := range s.Timers() {
		if t.AtNs < now {
			out = append(out, t)
		}
	}
	return out
}

// TestRestore_DropsFollowingCommands checks that commands which follow a restore in its entry are
// dropped: they were meant for the old state.
func TestRestore_DropsFollowingCommands(t *testing.T) {
	r := newRestoring(t)
	r.begin("a", false)
	r.chunk("a", 1, r.records)
	out := r.Apply(
		&musterv1.Command{Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{RestoreId: []byte("a"), Trailer: r.trailer}}},
		&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{World: "ghost", Role: musterv1.Role_ROLE_WORKER, Issued: 1 << 62}}},
	)
	require.NotNil(t, out[0].GetRestore())
	require.Equal(t, musterv1.Reason_REASON_DROPPED, out[1].GetRefusal().GetReason())
	require.Equal(t, 1, r.procs())
}

// TestRestore_EarlierJoinIsStale checks that a join which was issued before the restore is refused
// after it.
func TestRestore_EarlierJoinIsStale(t *testing.T) {
	r := newRestoring(t)
	before := r.State.Number()
	r.begin("a", false)
	r.chunk("a", 1, r.records)
	require.NotNil(t, r.commit("a").GetRestore())
	r.Start(nil)
	for _, mode := range []musterv1.Mode{musterv1.Mode_MODE_MANAGED_BY_SYSTEM, musterv1.Mode_MODE_DETACHED} {
		late := &musterv1.JoinRequest{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: 2, Mode: mode, Nonce: make([]byte, 16), Issued: before}
		out := r.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: late}})
		require.Equal(t, musterv1.Reason_REASON_STALE, out[0].GetRefusal().GetReason())
	}
}

// TestRestore_CheckedInSteps checks that empty chunks after the last one check the whole file
// before the commit. The commit reports what they find. If more records follow, the check starts
// again.
func TestRestore_CheckedInSteps(t *testing.T) {
	t.Parallel()
	for _, stopping := range []bool{false, true} {
		t.Run(fmt.Sprintf("stopping %t", stopping), func(t *testing.T) { restoreCheckedInSteps(t, stopping) })
	}
}

// TestRestoreSteps checks that the number of steps suffices for a small file, in which every stage
// still takes one.
func TestRestoreSteps(t *testing.T) {
	r := newRestoring(t)
	require.Nil(t, r.begin("a", false).Body)
	require.Nil(t, r.chunk("a", 1, r.records).Body)
	for i := range fsm.RestoreSteps(r.trailer.Count) {
		require.Nil(t, r.chunk("a", uint64(2+i), nil).Body)
	}
	require.Zero(t, r.State.UncheckedStages())
}

func restoreCheckedInSteps(t *testing.T, stopping bool) {
	const procs = 25_000 // more than two steps
	r := &restoring{Machine: fsmtest.NewMachine()}
	joinMany(r.Machine, procs)
	if stopping {
		var worlds []string
		for i := range manyWorlds {
			worlds = append(worlds, fmt.Sprintf("world-%02d", i))
		}
		out := r.Apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: r.meta(), Worlds: worlds}}})
		require.Nil(t, out[0].GetRefusal())
		require.Equal(t, procs, r.State.PendingOrders())
	}
	r.save(t)
	stage := func(name string, empty int) {
		require.Nil(t, r.begin(name, false).Body)
		chunks := slices.Insert(slices.Collect(slices.Chunk(r.records, 1000)), 1, nil, nil)
		for i, records := range chunks {
			require.Nil(t, r.chunk(name, uint64(1+i), records).Body)
		}
		require.Equal(t, -1, r.State.UncheckedStages(), "more records have followed")
		for i := range empty {
			require.Nil(t, r.chunk(name, uint64(1+len(chunks)+i), nil).Body)
		}
	}
	enough := fsm.RestoreSteps(r.trailer.Count)
	for _, empty := range []int{0, 2, enough} {
		name := fmt.Sprintf("with %d", empty)
		stage(name, empty)
		require.Equal(t, empty == enough, r.State.UncheckedStages() == 0)
		out := r.commit(name)
		require.EqualValues(t, procs, out.GetRestore().GetProcs(), "%v", out)
		require.NoError(t, r.State.Check())
	}

	last := &musterv1.Record{}
	for i := len(r.records) - 1; last.GetProc() == nil; i-- {
		require.NoError(t, proto.Unmarshal(r.records[i], last))
		if last.GetProc() != nil {
			last.GetProc().Proc.Incarnation = 1
			r.records[i] = marshal(last)
		}
	}
	_, _, r.trailer = fsmtest.Records(fsmtest.File(r.records))
	for _, empty := range []int{0, enough} {
		name := fmt.Sprintf("wrong, with %d", empty)
		stage(name, empty)
		refusal := r.commit(name).GetRefusal()
		require.Equal(t, musterv1.Reason_REASON_BAD_STATE_FILE, refusal.GetReason())
		require.Contains(t, refusal.GetMessage(), "has incarnation 1, but its world was created at")
	}
}

// TestRestore_NewerRules checks that a file with newer rules than the cluster's is refused, also by
// a binary that knows them.
func TestRestore_NewerRules(t *testing.T) {
	r := newRestoring(t)
	core := &musterv1.Record{}
	require.NoError(t, proto.Unmarshal(r.records[0], core))
	core.GetCore().MachineVersion = fsm.MachineVersion + 1
	body, err := proto.Marshal(core)
	require.NoError(t, err)
	require.Nil(t, r.begin("a", false).Body)
	refusal := r.chunk("a", 1, append([][]byte{body}, r.records[1:]...)).GetRefusal()
	require.Contains(t, refusal.GetMessage(), fmt.Sprintf("follows rules of version %d, this binary knows %d", fsm.MachineVersion+1, fsm.MachineVersion))
	require.False(t, r.State.Restoring())
}
