package client

import (
	"context"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
	"muster/transport/version"
)

const tooOld = version.Oldest - 1

// release is the binary of a server and the rules in its state. A zero binary does not answer.
type release struct{ binary, rules uint32 }

// mixed is a cluster of the servers n1, n2 and so on, which may run different releases.
type mixed struct {
	*fakes
	t        *testing.T
	received timeline     // the server and the method of each call but FindLeader and Status
	versions timeline     // that those calls have sent
	asked    atomic.Int64 // calls of FindLeader

	mu           sync.Mutex
	leader       string
	releases     []release
	deniesStatus bool
}

// mixedNode is the ClusterService of one server.
type mixedNode struct {
	*fakeNode
	of    *mixed
	index int
}

func nameOfNode(index int) string { return "n" + strconv.Itoa(index+1) }

func newMixed(t *testing.T, leader string, releases ...release) *mixed {
	m := &mixed{fakes: newFakes(t), t: t, leader: leader, releases: releases}
	for i := range releases {
		m.start(i)
	}
	return m
}

func (m *mixed) start(index int) {
	name := nameOfNode(index)
	note := func(ctx context.Context, method string) {
		if method != musterv1grpc.ClusterService_FindLeader_FullMethodName && method != musterv1grpc.ClusterService_Status_FullMethodName {
			m.received.add("%s %s", name, method[len("/muster.v1."):])
			m.versions.add("%s", metadata.ValueFromIncomingContext(ctx, version.Key))
		}
	}
	server := grpc.NewServer(grpc.WaitForHandlers(true),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			note(ctx, info.FullMethod)
			return handle(ctx, req)
		}),
		grpc.StreamInterceptor(func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			note(stream.Context(), info.FullMethod)
			return handle(service, stream)
		}))
	node := &fakeNode{address: name, server: server}
	node.upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
		return &musterv1.UpsertWorldResponse{}, nil
	}
	node.admit(501)
	node.session = func(s *fakeSession) error { return s.serve(100, 2, nil) }
	musterv1grpc.RegisterSystemServiceServer(server, node)
	musterv1grpc.RegisterMemberServiceServer(server, node)
	musterv1grpc.RegisterClusterServiceServer(server, mixedNode{node, m, index})
	m.fakes.mu.Lock()
	m.nodes[name] = node
	m.fakes.mu.Unlock()
	listener := m.network.Listen(name)
	go func() { _ = server.Serve(listener) }()
	m.t.Cleanup(server.Stop)
}

// replace restarts a server with another release.
func (m *mixed) replace(index int, next release) {
	m.nodes[nameOfNode(index)].server.Stop()
	synctest.Wait()
	m.change(func() { m.releases[index] = next })
	m.start(index)
}

func (m *mixed) change(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// hint names the leader. m.mu must be held.
func (m *mixed) hint() *musterv1.LeaderHint {
	if m.leader == "" {
		return nil
	}
	return &musterv1.LeaderHint{Node: m.leader, Address: m.leader, Epoch: 100, RaftTerm: 2}
}

func (n mixedNode) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	m := n.of
	m.asked.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	return &musterv1.FindLeaderResponse{Leader: m.hint(), MachineVersion: m.releases[n.index].rules}, nil
}

func (n mixedNode) Status(_ context.Context, q *musterv1.StatusRequest) (*musterv1.StatusResponse, error) {
	m := n.of
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.deniesStatus {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_ALLOWED, "cannot query the cluster")
	}
	status := &musterv1.StatusResponse{Leader: m.hint(), State: &musterv1.StateStatus{MachineVersion: m.releases[n.index].rules}}
	for i, r := range m.releases {
		if q.Local && i != n.index {
			continue
		}
		leads := nameOfNode(i) == m.leader && r.binary != 0
		status.Nodes = append(status.Nodes, &musterv1.NodeStatus{Name: nameOfNode(i), MachineVersion: r.binary, TermPublished: leads})
		if leads {
			status.State.MachineVersion = r.rules
		}
	}
	return status, nil
}

func inAMinute(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// create sends a plain request, or with needs one that has a field of version 2.
func create(t *testing.T, c *Client, needs ...string) error {
	_, err := c.Cluster().UpsertWorld(inAMinute(t), &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Issued: 1}, Spec: &musterv1.WorldSpec{World: "w", Needs: needs},
	})
	return err
}

func requireTooOld(t *testing.T, err error, remedy string) {
	t.Helper()
	require.ErrorContains(t, err, "the cluster is too old")
	require.ErrorContains(t, err, remedy)
	require.Equal(t, musterv1.Reason_REASON_UNSUPPORTED, RefusalOf(err).GetReason())
	require.NotErrorIs(t, err, context.DeadlineExceeded)
	require.False(t, OutcomeUnknown(err))
}

func TestVersion_AnOlderClusterGetsNoRequest(t *testing.T) {
	const transfer = "activate the new rules with 'muster cluster transfer-leader'"
	const restart = "activate the new rules by restarting the server"
	old, inactive := release{tooOld, tooOld}, release{version.Oldest, tooOld}
	for name, test := range map[string]struct {
		leader   string
		releases []release
		remedy   string
	}{
		"one old server":       {"n1", []release{old}, "version 6; upgrade n1 to v1.6.0, then " + restart},
		"the first release":    {"n1", []release{{binary: 1}}, "; upgrade n1 to v1.6.0, then " + restart},
		"no leader":            {"", []release{old, old, {}}, "; start n3, then upgrade n1, n2 to v1.6.0, then " + transfer},
		"rules are not active": {"n2", []release{inactive, inactive, inactive}, "version 6; " + transfer},
		"an old leader":        {"n2", []release{{version.Current, tooOld}, old, inactive}, "; upgrade n2 to v1.6.0, then " + transfer},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMixed(t, test.leader, test.releases...)
				c := m.client(t, "n1")
				requireTooOld(t, create(t, c), test.remedy)
				requireTooOld(t, create(t, c, "fencing"), test.remedy)
				requireTooOld(t, c.Cluster().Watch(inAMinute(t), &musterv1.WatchRequest{}, nil), test.remedy)
				requireTooOld(t, c.Cluster().Attend(inAMinute(t), &musterv1.AttendRequest{}, nil), test.remedy)
				_, err := c.Cluster().Exec(inAMinute(t), &musterv1.ExecStart{})
				requireTooOld(t, err, test.remedy)
				_, err = c.Join(inAMinute(t), MemberConfig{World: "w"})
				requireTooOld(t, err, test.remedy)
				require.Empty(t, m.received.all())
			})
		})
	}
}

func TestVersion_AnOlderClusterCanBeUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMixed(t, "n1", release{tooOld, tooOld})
		c, ctx := m.client(t, "n1").Cluster(), inAMinute(t)
		_, err := c.FindLeader(ctx)
		require.NoError(t, err)
		_, err = c.Status(ctx, &musterv1.StatusRequest{})
		require.NoError(t, err)
		// The fake refuses these, but it gets them.
		_, _ = c.SaveState(ctx, io.Discard, false)
		_, _ = c.RejoinNode(ctx, &musterv1.RejoinNodeRequest{Node: "n2"})
		_, _ = c.RemoveNode(ctx, &musterv1.RemoveNodeRequest{ServerId: "n2", Successor: "n3"})
		_, _ = c.TransferLeader(ctx, &musterv1.TransferLeaderRequest{Node: "n2"})
		require.Equal(t, []string{
			"n1 ClusterService/SaveState", "n1 ClusterService/RejoinNode",
			"n1 ClusterService/RemoveNode", "n1 ClusterService/TransferLeader",
		}, m.received.all())
	})
}

func TestVersion_OnlyTheLeaderGetsWhatAFollowerMayMisread(t *testing.T) {
	active := release{version.Oldest, version.Oldest}
	for name, releases := range map[string][]release{
		"an old follower":     {{tooOld, tooOld}, active},
		"a follower lags":     {{version.Oldest, tooOld}, active},
		"a new one starts":    {{binary: version.Current}, active},
		"the leader migrates": {{version.Current, 3}, {version.Current, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMixed(t, "n2", releases...)
				require.NoError(t, create(t, m.client(t, "n1"), "fencing"))
				require.Equal(t, []string{"n2 SystemService/UpsertWorld"}, m.received.all())
			})
		})
	}
}

func TestVersion_AStartingServerIsNotTooOld(t *testing.T) {
	for _, deniesStatus := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := newMixed(t, "", release{binary: version.Oldest})
			m.change(func() { m.deniesStatus = deniesStatus })
			began := time.Now()
			time.AfterFunc(10*time.Second, func() {
				m.change(func() { m.leader, m.releases[0].rules = "n1", version.Oldest })
			})
			require.NoError(t, create(t, m.client(t, "n1")))
			require.GreaterOrEqual(t, time.Since(began), 10*time.Second)
		})
	}
}

func TestVersion_ANewServerExplainsItself(t *testing.T) {
	for _, leader := range []string{"", "n1"} {
		synctest.Test(t, func(t *testing.T) {
			m := newMixed(t, leader, release{version.Current, 3}, release{tooOld, 3})
			m.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
				return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "waiting for n2")
			}
			err := create(t, m.client(t, "n1"), "fencing")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "waiting for n2")
		})
	}
}

func TestVersion_AsksOnceForEachConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		active := release{version.Oldest, version.Oldest}
		m := newMixed(t, "n1", active, active, active)
		c := m.client(t, "n1", "n2", "n3")
		for range 6 {
			require.NoError(t, create(t, c))
		}
		require.Contains(t, m.received.all(), "n3 SystemService/UpsertWorld")
		require.EqualValues(t, 1, m.asked.Load(), "one server vouches for plain requests")
		for range 6 {
			require.NoError(t, create(t, c, "fencing"))
		}
		require.EqualValues(t, 3, m.asked.Load())
	})
}

func TestVersion_AsksAgainAfterAReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMixed(t, "n1", release{version.Oldest, version.Oldest})
		c := m.client(t, "n1")
		require.NoError(t, create(t, c))
		m.replace(0, release{tooOld, tooOld})
		requireTooOld(t, create(t, c), "upgrade n1")
		require.Len(t, m.received.all(), 1)
	})
}

func TestVersion_AMemberOutlastsAnOlderCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		active := release{version.Oldest, version.Oldest}
		m := newMixed(t, "n1", active)
		member := joinW(t, m.client(t, "n1"), MemberConfig{})
		time.Sleep(time.Second)
		before := m.received.all()
		m.replace(0, release{tooOld, tooOld})
		m.asked.Store(0)
		time.Sleep(time.Minute)
		requireTooOld(t, member.Refused(), "upgrade n1")
		require.Equal(t, before, m.received.all())
		require.Less(t, m.asked.Load(), int64(150), "it pauses between its attempts")

		m.replace(0, active)
		time.Sleep(testLease)
		require.NoError(t, member.Refused())
		require.NoError(t, member.Err())
	})
}

func TestVersion_AWelcomeWithOlderRulesEndsTheSession(t *testing.T) {
	s := &session{}
	require.ErrorIs(t, s.welcome(&musterv1.Welcome{MachineVersion: tooOld}), errLost)
	require.Nil(t, s.leader)
}

// newestRequest returns a request with the field "newest", which needs the present rules.
func newestRequest(t *testing.T) proto.Message {
	field := &descriptorpb.FieldDescriptorProto{
		Name: new("newest"), Number: new(int32(100 * version.Current)), Type: descriptorpb.FieldDescriptorProto_TYPE_BOOL.Enum(),
	}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name:        new("newest.proto"),
		MessageType: []*descriptorpb.DescriptorProto{{Name: new("Request"), Field: []*descriptorpb.FieldDescriptorProto{field}}},
	}, nil)
	require.NoError(t, err)
	request := dynamicpb.NewMessage(file.Messages().Get(0))
	request.Set(request.Descriptor().Fields().Get(0), protoreflect.ValueOfBool(true))
	return request
}

func TestVersion_ANewFieldAwaitsItsRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMixed(t, "n1", release{version.Current, version.Oldest}, release{version.Oldest, version.Oldest})
		c := m.client(t, "n1")
		send := func() error {
			_, err := do(inAMinute(t), c, call{op: "create"}, func(ctx context.Context, conn grpc.ClientConnInterface) (any, error) {
				const method = musterv1grpc.SystemService_UpsertWorld_FullMethodName
				return nil, conn.Invoke(ctx, method, newestRequest(t), &musterv1.UpsertWorldResponse{})
			})
			return err
		}
		require.NoError(t, create(t, c))
		err := send()
		requireTooOld(t, err, "the field newest requires rules of version 8, and the cluster follows version 7; upgrade n2, then activate")
		require.Equal(t, "newest", RefusalOf(err).GetField())
		require.Len(t, m.received.all(), 1)

		m.change(func() { m.releases[0].rules = version.Current })
		require.NoError(t, send())
	})
}

func TestVersion_IsSentWithCallsAndStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMixed(t, "n1", release{version.Current, version.Current})
		c := m.client(t, "n1")
		require.NoError(t, create(t, c))
		_, _ = c.Cluster().SaveState(inAMinute(t), io.Discard, false) // the fake refuses it
		current := "[" + strconv.Itoa(version.Current) + "]"
		require.Equal(t, []string{current, current}, m.versions.all())
	})
}
