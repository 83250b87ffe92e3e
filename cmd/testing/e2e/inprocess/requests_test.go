package inprocess

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// TestFirstCall_WithoutANumber: a caller that has seen no number of the state, such as a script, is
// never refused for it. Its retry is the same request.
func TestFirstCall_WithoutANumber(t *testing.T) {
	shortWindow := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.RequestWindowNs = int64(10 * time.Second)
	}
	OneNode(t, shortWindow, func(t *testing.T, c *Cluster) {
		ctx := Within(t, time.Hour)
		conn := c.Conn(c.Leader())
		system, members, cluster := musterv1grpc.NewSystemServiceClient(conn), musterv1grpc.NewMemberServiceClient(conn), musterv1grpc.NewClusterServiceClient(conn)
		ids := 0
		meta := func() *musterv1.RequestMeta {
			ids++
			return &musterv1.RequestMeta{Id: Sixteen(fmt.Sprint("id ", ids))}
		}
		var file bytes.Buffer
		save(t, c.Client(), &file)
		for round := range 2 {
			t.Log("round", round)
			spec := &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Open: true}}
			create := &musterv1.UpsertWorldRequest{Meta: meta(), Spec: spec, ReplaceEnded: true}
			var first *musterv1.UpsertWorldResponse
			var err error
			c.Eventually("a term that accepts changes after a restore", func() bool {
				first, err = system.UpsertWorld(ctx, create)
				return !rpcstatus.Transient(err)
			})
			require.NoError(t, err)
			again, err := system.UpsertWorld(ctx, create)
			require.NoError(t, err)
			require.True(t, proto.Equal(first, again))
			_, err = system.Restart(ctx, &musterv1.RestartRequest{Meta: meta(), World: "w"})
			require.NotContains(t, []musterv1.Reason{musterv1.Reason_REASON_REQUEST_TOO_OLD, musterv1.Reason_REASON_STALE}, Reason(err))
			_, err = cluster.ReleaseAlarm(ctx, &musterv1.ReleaseAlarmRequest{Meta: meta()})
			require.Equal(t, musterv1.Reason_REASON_CONTRADICTS, Reason(err), "no alarm is on")
			_, err = cluster.Set(ctx, &musterv1.SetRequest{Meta: meta(), Changes: []*musterv1.SettingChange{{Name: "events", Value: int64(1000 + round)}}})
			require.NoError(t, err)

			for _, join := range []*musterv1.JoinRequest{
				{World: "w"}, {World: fmt.Sprint("never-used-", round)},
				{Role: musterv1.Role_ROLE_HOST, Machine: "a", Host: &musterv1.HostSpec{Slots: 1}},
			} {
				join.Key, join.Nonce = "k", meta().Id
				p, err := members.Join(ctx, join)
				require.NoError(t, err)
				_, err = members.Leave(ctx, &musterv1.LeaveRequest{Proc: p.Proc, Nonce: join.Nonce})
				require.NoError(t, err)
				_, err = members.Join(ctx, join)
				require.Equal(t, musterv1.Reason_REASON_STALE, Reason(err), "a copy of a join whose member has left")
			}
			_, err = system.Stop(ctx, &musterv1.StopRequest{Meta: meta(), Worlds: []string{"w"}})
			require.NoError(t, err)
			_, err = system.DeleteWorld(ctx, &musterv1.DeleteWorldRequest{Meta: meta(), World: "w"})
			require.NoError(t, err)
			_, err = system.Stop(ctx, &musterv1.StopRequest{Meta: meta(), Everything: true})
			require.NoError(t, err)
			_, err = system.Start(ctx, &musterv1.StartRequest{Meta: meta(), ExecutionId: fmt.Sprint("x", round)})
			require.NoError(t, err)
			time.Sleep(time.Minute) // all of it is forgotten

			restore, err := cluster.RestoreState(ctx)
			require.NoError(t, err)
			require.NoError(t, restore.Send(&musterv1.RestoreStateRequest{Meta: meta(), Data: file.Bytes()}))
			_, err = restore.CloseAndRecv()
			require.NoError(t, err)
		}
	})
}

// TestReport_PackedAfterNewIncarnation: a packed report names no incarnations, only the number at
// which the leader compared them. A newer incarnation is not renewed by it.
func TestReport_PackedAfterNewIncarnation(t *testing.T) {
	OneNode(t, nil, func(t *testing.T, c *Cluster) {
		leader := c.Leader()
		members := musterv1grpc.NewMemberServiceClient(c.Conn(leader))
		ctx := Soon(t)
		ask := func(nonce string, issued uint64) *musterv1.JoinResponse {
			r, err := members.Join(ctx, &musterv1.JoinRequest{World: "w", Rank: 3, Key: "m1", Nonce: Sixteen(nonce), Issued: issued})
			require.NoError(t, err)
			return r
		}
		report := func(number uint64) *musterv1.Outcome {
			out, err := leader.Node.System().Propose(ctx, &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{
				Groups: []*musterv1.ReportGroup{{Number: number, Ranks: &musterv1.RankRuns{
					World: "w", Role: Worker, Runs: id.AppendRuns(nil, []uint32{3}),
				}}},
			}}})
			require.NoError(t, err)
			return out
		}
		old := ask("old", 0)
		compared := old.Number
		require.Nil(t, report(compared).GetVerdicts(), "the present incarnation is renewed")
		fresh := ask("fresh", old.Number)
		verdicts := report(compared).GetVerdicts().GetVerdicts()
		require.Len(t, verdicts, 1)
		require.Equal(t, musterv1.Verdict_KIND_SUPERSEDED, verdicts[0].Kind)
		require.Nil(t, report(fresh.Number).GetVerdicts())
	})
}

// TestRequest_VeryLateStopIsRefused: a stop that arrives after its id may have been forgotten is
// refused, so it does not hit the next world of that name.
func TestRequest_VeryLateStopIsRefused(t *testing.T) {
	const window = 30 * time.Second
	shortWindow := func(cfg *node.Config) {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.RequestWindowNs = int64(window)
	}
	OneNode(t, shortWindow, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		system := musterv1grpc.NewSystemServiceClient(c.Conn(c.Leader()))
		ctx := Within(t, time.Hour)
		first := CreateWorld(t, cl, "w", 1)
		stop := &musterv1.StopRequest{Meta: &musterv1.RequestMeta{Id: Sixteen("stop"), Issued: first.Number}, Worlds: []string{"w"}}
		answer, err := system.Stop(ctx, stop)
		require.NoError(t, err)
		repeated, err := system.Stop(ctx, stop)
		require.NoError(t, err)
		require.True(t, proto.Equal(answer, repeated), "soon after it is the same request")

		second, err := cl.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
			Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 8}, ReplaceEnded: true,
		})
		require.NoError(t, err)
		require.Greater(t, second.Generation, first.Generation)
		member := Join(t, cl, "w", 0)
		time.Sleep(window + 5*time.Second)
		_, err = system.Stop(ctx, stop)
		require.Equal(t, musterv1.Reason_REASON_REQUEST_TOO_OLD, Reason(err))
		require.NoError(t, member.Err())
		require.Equal(t, Live, c.Status("w"))

		_, err = cl.Cluster().Stop(ctx, &musterv1.StopRequest{Worlds: []string{"w"}})
		require.NoError(t, err, "who means it asks anew")
		c.Eventually("the end", func() bool { return member.Err() != nil })
	})
}

// TestRequest_SameIdOtherBody: another request under a used id is refused, and the first answer
// stands, also on the next leader.
func TestRequest_SameIdOtherBody(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ctx := Soon(t)
		upsert := func(m *Member, world string) (*musterv1.UpsertWorldResponse, error) {
			return musterv1grpc.NewSystemServiceClient(c.Conn(m)).UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
				Meta: &musterv1.RequestMeta{Id: Sixteen("id")},
				Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 1},
			})
		}
		leader := c.Leader()
		first, err := upsert(leader, "a")
		require.NoError(t, err)
		_, err = upsert(leader, "b")
		require.Equal(t, musterv1.Reason_REASON_REQUEST_ID_REUSED, Reason(err))
		c.Kill(leader)
		next := c.Leader()
		again, err := upsert(next, "a")
		require.NoError(t, err)
		require.True(t, proto.Equal(first, again), "the answer outlives the leader that gave it")
		_, err = upsert(next, "b")
		require.Equal(t, musterv1.Reason_REASON_REQUEST_ID_REUSED, Reason(err))
	})
}

// TestRestore_LeaderDiesInIt_ReplicasEqual: a restore that was not committed before its leader died
// has no effect on any node.
func TestRestore_LeaderDiesInIt_ReplicasEqual(t *testing.T) {
	for _, commit := range []bool{false, true} {
		t.Run(fmt.Sprintf("commit sent %t", commit), func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) { restoreAndDie(t, c, commit) })
		})
	}
}

func restoreAndDie(t *testing.T, c *Cluster, commit bool) {
	cl := c.Client()
	CreateWorld(t, cl, "old", 2)
	var file bytes.Buffer
	save(t, cl, &file)
	CreateWorld(t, cl, "new", 1)

	leader := c.Leader()
	system := leader.Node.System()
	reader, err := fsm.NewFileReader(bytes.NewReader(file.Bytes()))
	require.NoError(t, err)
	ctx := Soon(t)
	propose := func(cmd *musterv1.Command) {
		cmd.Caller = rootCaller
		out, err := system.Propose(ctx, cmd)
		require.NoError(t, err)
		require.Nil(t, out.GetRefusal())
	}
	rid := Sixteen("restore")
	propose(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{
		Meta: &musterv1.RequestMeta{Id: Sixteen("req")}, RestoreId: rid, Header: reader.Header(), UnixMicros: 1,
	}}})
	var records [][]byte
	for {
		body, err := reader.Next()
		if err != nil {
			break
		}
		records = append(records, slices.Clone(body))
	}
	propose(&musterv1.Command{Body: &musterv1.Command_RestoreChunk{RestoreChunk: &musterv1.RestoreChunk{RestoreId: rid, Seq: 1, Packed: fsmtest.Pack(records)}}})
	if commit {
		c.Isolate(leader) // it is in the leader's log, and nobody else's
		sent, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		_, err := system.Propose(sent, &musterv1.Command{Caller: rootCaller, Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{
			RestoreId: rid, Trailer: reader.Trailer(),
		}}})
		cancel()
		require.Error(t, err)
	}
	c.Kill(leader)
	c.Leader()
	CreateWorld(t, cl, "after", 1)
	c.Heal()
	c.Start(leader)
	c.RequireConverged()
	names := worldNames(c.View())
	require.Equal(t, []string{"after", "new", "old"}, names, "the restore has not happened")

	require.NoError(t, restore(ctx, cl, file.Bytes()))
	c.RequireConverged()
	require.Equal(t, []string{"old"}, worldNames(c.View()), "this one has")
}

func save(t *testing.T, cl *client.Client, to *bytes.Buffer) {
	t.Helper()
	_, err := cl.Cluster().SaveState(Soon(t), to, false)
	require.NoError(t, err)
}

func worldNames(v *musterv1.ViewResponse) []string {
	var out []string
	for _, w := range v.Worlds {
		out = append(out, w.World)
	}
	return out
}

func restore(ctx context.Context, cl *client.Client, file []byte) error {
	_, err := cl.Cluster().RestoreState(ctx, bytes.NewReader(file), false)
	return err
}

// TestRestore_MembersJoinAgain: after a restore all members join again, and their programs keep
// running.
func TestRestore_MembersJoinAgain(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "w", 1)
		m := Join(t, cl, "w", 0)
		before := m.Incarnation()
		var file bytes.Buffer
		save(t, cl, &file)
		require.NoError(t, restore(Soon(t), cl, file.Bytes()))
		c.Eventually("the new incarnation", func() bool { return m.Incarnation() != before })
		require.NoError(t, m.Err())
		time.Sleep(30 * time.Second)
		require.Equal(t, Live, c.Status("w"))
		c.RequireConverged()
	})
}

// TestRetry_OutlastsTheChecksOfServers: servers check rights and receivers before the log. Neither
// check keeps a valid caller from its remembered answer, also under the next leader.
func TestRetry_OutlastsTheChecksOfServers(t *testing.T) {
	Bubble(t, func(cfg *node.Config) { cfg.Poster = &gate{} }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		ann, eve := c.Identity("ann", musterv1.Grant_ROLE_USER, "red"), c.Identity("eve", musterv1.Grant_ROLE_USER, "blue")
		meta := func(id string) *musterv1.RequestMeta { return &musterv1.RequestMeta{Id: Sixteen(id)} }
		as := func(caller client.Config, m *Member) musterv1grpc.SystemServiceClient {
			return musterv1grpc.NewSystemServiceClient(c.ConnAs(caller, m))
		}
		require.NoError(t, call(t, c.ConnAs(ann, c.Leader()), program("w")))
		StopWorld(t, cl, "w")
		remove := &musterv1.DeleteWorldRequest{Meta: meta("delete"), World: "w"}
		first, err := as(ann, c.Leader()).DeleteWorld(Soon(t), remove)
		require.NoError(t, err)
		require.NoError(t, call(t, c.ConnAs(eve, c.Leader()), program("w")))
		notify := &musterv1.SetRequest{Meta: meta("set"), Changes: []*musterv1.SettingChange{{Name: "notify", Text: "http://127.0.0.1/"}}}
		_, err = cl.Cluster().Set(Soon(t), notify)
		require.NoError(t, err)
		require.NoError(t, changeSettings(t, cl, &musterv1.SettingChange{Name: "notify-allow", List: "127.0.0.2"}))

		c.ReplaceLeader()
		c.RequireConverged()
		_, err = cl.Cluster().Set(Soon(t), notify)
		require.NoError(t, err)
		for _, m := range c.Running() {
			again, err := as(ann, m).DeleteWorld(Soon(t), remove)
			require.NoError(t, err)
			require.True(t, proto.Equal(first, again), "%v, then %v", first, again)
		}

		_, err = cl.Cluster().Revoke(Soon(t), &musterv1.RevokeRequest{Name: "ann"})
		require.NoError(t, err)
		_, err = as(ann, c.Leader()).DeleteWorld(Soon(t), remove)
		require.Equal(t, musterv1.Reason_REASON_UNKNOWN_CALLER, Reason(err))
	})
}
