package inprocess

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/tlsconf"
	"muster/transport/tlsconf/tlsconftest"
)

const (
	unknown    = musterv1.Reason_REASON_UNKNOWN_CALLER
	notAllowed = musterv1.Reason_REASON_NOT_ALLOWED
	notFound   = musterv1.Reason_REASON_NOT_FOUND
)

var rootCaller = &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}

// scene is a cluster in which team red runs the world "ours", with a secret variable, on its host
// a.
type scene struct {
	*Cluster
	t      *testing.T
	ann    client.Config // the operator of red
	host   *Agent
	corp   *tlsconftest.Pair // the --client-ca
	target *Member
	staged bool
}

// attack prepares an attack in a calm cluster, and returns it.
type attack func(s *scene) func()

// play runs an attack against the leader and a follower: in a calm cluster, then with a short disk,
// then also with the brake on, then with the brake and a staged restore. Afterwards the world must
// be as before.
func (prepare attack) play(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 40)
	s := &scene{t: t, corp: tlsconftest.NewAuthority(t)}
	own, err := tlsconf.LoadOwn("", "", s.corp.CertFile)
	require.NoError(t, err)
	s.Cluster = newCluster(t, 3, func(cfg *node.Config) {
		cfg.Own, cfg.OpenMetrics, cfg.FreeBytes = own, false, func() (int64, error) { return free.Load(), nil }
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.RequestTableSize, cfg.Settings.GraceNs = 1024, 0
		cfg.Settings.Timeouts.LeaseNs, cfg.Settings.Timeouts.ReportIntervalNs = int64(time.Minute), int64(time.Second/2)
		cfg.Settings.Timeouts.DeliveryNs = int64(time.Minute)
	})
	defer s.Close()
	s.ann = s.Identity("ann", Operator, "red")
	s.host = NewAgent().JoinAs(t, s.Cluster, "a", s.ann)
	CreateGang(t, s.ClientAs(s.ann, "ann"), "ours", 2, 2, withSecret("hunter2"))
	s.AwaitStatus("ours", Live)
	silent := s.ClientAt("silent")
	for rank := range uint32(12) {
		Join(t, silent, "silent", rank)
	}
	leader := s.Leader()
	s.target = leader
	run, before := prepare(s), s.history()
	header, err := fsm.NewFileReader(bytes.NewReader(saved(t, s.Cluster)))
	require.NoError(t, err)
	s.RequireConverged()

	var during string
	defer func() {
		t.Logf("the last attack was on %s, led by %s, with the alarm %q", s.target.Name, leader.Name, during)
	}()
	for _, condition := range []struct {
		begin func()
		alarm string
	}{
		{func() {}, ""},
		{func() { free.Store(1) }, "short of space"},
		{func() { _ = silent.Close() }, "expiries have been suspended"},
		{func() {
			s.staged = true
			free.Store(1 << 40) // a restore needs room
			s.Eventually("room", func() bool { return len(leader.Node.Disk()) == 0 })
			_, err := leader.Node.System().Propose(Soon(t), &musterv1.Command{
				Caller: rootCaller,
				Body:   &musterv1.Command_RestoreBegin{RestoreBegin: &musterv1.RestoreBegin{Header: header.Header()}},
			})
			require.NoError(t, err)
		}, "a restore is in progress"},
	} {
		for _, s.target = range []*Member{leader, s.Members[(slices.Index(s.Members, leader)+1)%3]} {
			condition.begin()
			s.Eventually(condition.alarm, func() bool { return strings.Contains(alarmsOf(s.target), condition.alarm) })
			during = condition.alarm
			run()
		}
	}
	require.Equal(t, before, s.history())
	require.Equal(t, leader, s.Leader())
	require.NoError(t, s.host.Member.Err())
}

// history describes the world "ours" with its events.
func (s *scene) history() string {
	r, err := s.viewClient().Cluster().History(Soon(s.t), &musterv1.HistoryRequest{World: "ours"})
	require.NoError(s.t, err)
	for _, g := range r.Generations {
		g.World.TimeUsedNs, g.World.Account, g.World.Bill = 0, nil, nil // it goes on running
	}
	return fmt.Sprint(r.Generations)
}

// refuses checks that the target refuses requests for a reason.
func (s *scene) refuses(as client.Config, want musterv1.Reason, requests ...proto.Message) (last error) {
	s.t.Helper()
	conn := s.ConnAs(as, s.target)
	defer conn.Close()
	for _, q := range requests {
		last = call(s.t, conn, q)
		require.Equal(s.t, want.String(), Reason(last).String(), "%T %v: %v", q, q, last)
	}
	return last
}

// byRule returns the reason of a rule that comes after Authorize. No rule runs during a restore.
func (s *scene) byRule(reason musterv1.Reason) musterv1.Reason {
	if s.staged {
		return musterv1.Reason_REASON_RESTORING
	}
	return reason
}

// session sends a hello for a member, with its true nonce, and more messages. The leader must end
// the session for a reason, and a follower must redirect it.
func (s *scene) session(as client.Config, member *musterv1.HelloMember, want musterv1.Reason, more ...*musterv1.SessionRequest) {
	s.t.Helper()
	conn := s.ConnAs(as, s.target)
	defer conn.Close()
	stream, err := musterv1grpc.NewMemberServiceClient(conn).Session(Soon(s.t))
	require.NoError(s.t, err)
	epoch, _, _ := s.Leader().Node.System().Leading()
	_ = stream.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: &musterv1.Hello{Epoch: epoch, Members: []*musterv1.HelloMember{member}}}})
	for _, m := range more {
		_ = stream.Send(m)
	}
	if got, err := receive(stream, time.Second); s.target == s.Leader() {
		require.Equal(s.t, want.String(), Reason(err).String(), "%v", err)
	} else {
		require.NotNil(s.t, got[0].GetRedirect())
	}
}

func (s *scene) member(p *musterv1.ProcRef) *musterv1.HelloMember {
	return &musterv1.HelloMember{Proc: p, Nonce: s.NonceOf(p)}
}

// https sends a request over TLS, with pairs of names and values as its headers.
func (s *scene) https(method, path string, headers ...string) *http.Response {
	s.t.Helper()
	conn := s.Handshake(s.target, "browser", stranger(tlsconf.ProtocolHTTP))
	defer conn.Close()
	request := &http.Request{Method: method, Host: "evil", URL: &url.URL{Path: path}, Header: http.Header{}}
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	require.NoError(s.t, request.Write(conn))
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	require.NoError(s.t, err)
	return response
}

// stranger verifies the server, and proves nothing.
func stranger(protocol string) tlsconf.Client {
	return tlsconf.Client{Protocol: protocol, Pin: Secret.Fingerprint()}
}

// call sends a request to its method, with pairs of metadata, and returns the error of the first
// answer. It fills in what the form requires.
func call(t *testing.T, conn *grpc.ClientConn, request proto.Message, pairs ...string) error {
	m, random := proto.Clone(request).ProtoReflect(), tlsconf.NewToken("", "").Hash()[:16]
	if f := m.Descriptor().Fields().ByName("meta"); f != nil && !m.Has(f) {
		m.Set(f, protoreflect.ValueOfMessage((&musterv1.RequestMeta{Id: random}).ProtoReflect()))
	}
	if j, ok := m.Interface().(*musterv1.JoinRequest); ok {
		j.Nonce, j.Key = random, cmp.Or(j.Key, "intruder")
	}
	method := protoreflect.Name(strings.TrimSuffix(string(m.Descriptor().Name()), "Request"))
	for _, service := range []protoreflect.FullName{
		"muster.v1.SystemService", "muster.v1.ClusterService", "muster.v1.MemberService", "muster.v1.AccessService", "muster.v1.ArchiveService",
		"muster.v1.JobService",
	} {
		if _, err := protoregistry.GlobalFiles.FindDescriptorByName(service.Append(method)); err == nil {
			return conn.Invoke(metadata.AppendToOutgoingContext(Soon(t), pairs...), fmt.Sprintf("/%s/%s", service, method), m.Interface(), &emptypb.Empty{})
		}
	}
	panic(method)
}

func program(world string) *musterv1.UpsertWorldRequest {
	return &musterv1.UpsertWorldRequest{ReplaceEnded: true, Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "evil"}}}
}

func hostJoin(name string, worlds ...string) *musterv1.JoinRequest {
	return &musterv1.JoinRequest{Role: musterv1.Role_ROLE_HOST, Machine: name, TakeOver: true, Host: NewAgent(worlds...).Offer}
}

func exitOf(p *musterv1.ProcView) *musterv1.SessionRequest {
	return &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Exited{Exited: &musterv1.Exited{Proc: p.Proc, Order: p.Assignment.Order, Exit: &musterv1.Exit{Code: 1}}}}
}
