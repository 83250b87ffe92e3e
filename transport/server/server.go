package server

import (
	"context"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system"
	"muster/system/archives"
	"muster/system/execs"
	"muster/system/output"
	"muster/system/share"
	"muster/transport/form"
	"muster/transport/rpcstatus"
	"muster/transport/server/internal/admit"
	"muster/transport/tlsconf"
)

// LeaderService is the name by which the health service reports whether this node leads with a
// published term.
const LeaderService = "muster.v1.leader"

const (
	// maxRequest bounds the request of a call, in bytes.
	maxRequest = fsm.MaxRequest
	// maxMessage bounds one message of a session. A hello of 50,000 procs has 2 to 3 MB.
	maxMessage     = 4 << 20
	maxHeaders     = 16 << 10 // of a call; gRPC's default is 16 MiB
	connectTimeout = 5 * time.Second
	minPing        = 5 * time.Second
	idlePing       = 10 * time.Second
	pingTimeout    = 3 * time.Second
	readBuffer     = 8 << 10  // per connection; there may be tens of thousands
	writeBuffer    = 16 << 10 // a full record of TLS; a connection has one only while it writes
	maxStreams     = 1 << 12  // per connection
	// The windows have a fixed size: to adapt them, gRPC would send a ping after nearly every message
	// of a quiet connection. A report of 64 procs has 100 bytes, so thousands fit. gRPC extends the
	// window for a larger message.
	streamWindow    = 64 << 10
	connWindow      = 1 << 20
	defaultDeadline = 30 * time.Second
)

// Names of the limits that a Server reports through Config.Limited.
const (
	LimitUnfinished = "unfinished_requests"
	LimitArrival    = "late_requests"
	LimitUnread     = "unread_answers"
	LimitReading    = "late_readers"
	LimitSaves      = "saves"
	LimitRestores   = "restores"
	LimitPages      = "pages"
	LimitWrong      = "wrong_credentials"
	LimitStreams    = "streams"
	LimitTransfers  = "transfers"
	limitCalls      = "calls"
)

// Limits lists all of them.
var Limits = []string{
	LimitUnfinished, LimitArrival, LimitUnread, LimitReading, LimitSaves, LimitRestores, LimitPages, LimitWrong, LimitStreams,
	LimitTransfers, limitCalls,
}

// Node is the node that the server runs on. Safe for concurrent use.
type Node interface {
	// Name returns the name of this node.
	Name() string
	// Accepts reports whether this node talks over a connection.
	Accepts(tlsconf.Peer) bool
	// Leader returns the leader that this node knows of, or nil.
	Leader() *musterv1.LeaderHint
	// Elected reports whether this node is Raft's leader. Its term may not be published yet.
	Elected() bool
	// Status returns the status of this node, a summary of its state, and alarms.
	// It visits every host.
	Status() (*musterv1.NodeStatus, *musterv1.StateStatus, []*musterv1.Alarm)
	// Problem is that of Status, and cheap enough for each retry of each host.
	Problem() string
	// WhyRulesAreOld says what keeps a cluster below version.Oldest, and what to do about it.
	WhyRulesAreOld() string
	// Staleness returns the greatest age of the state that this node has applied.
	Staleness() *musterv1.Staleness
	// Disk describes problems of this node's disk in sentences; none as a rule.
	Disk() []string
	// IsLeaderless reports whether the node neither leads nor follows a leader.
	IsLeaderless() bool
	// ClusterID is empty before the node belongs to a cluster.
	ClusterID() string
	// Peers returns all nodes of the configuration, including this one.
	Peers() []*musterv1.NodeStatus
	// Members returns the servers of Raft's configuration.
	Members() []*musterv1.ClusterMember
	// DueIndex returns the last log entry that each server should have applied by now.
	DueIndex() uint64
	// ServerList returns their addresses, separated by commas, and whether the list is up to date.
	ServerList() (list string, current bool)
	// Remove does what a RemoveNodeRequest asks for.
	Remove(ctx context.Context, serverID, successor string) error
	// Rejoin adds a wiped node to the cluster again. It returns the old and the new server id.
	Rejoin(ctx context.Context, name string) (removed, added string, err error)
	// TransferLeadership makes the named node leader, or any other node if the name is empty. After an
	// error other than ErrNotLeader this node continues to lead.
	TransferLeadership(ctx context.Context, to string) error
}

// Sessions serves the session streams of members.
type Sessions interface {
	Serve(*musterv1.Caller, grpc.BidiStreamingServer[musterv1.SessionRequest, musterv1.SessionResponse]) error
	// Usage returns what a host has last reported; nil if nothing.
	Usage(host *musterv1.ProcRef) *musterv1.HostUsage
	// Execs returns the commands of the session of a host; nil if it has none.
	Execs(host *musterv1.ProcRef) *execs.Session
	// FollowsSettings reports whether a change of MemberSettings reaches a member now.
	FollowsSettings(member *musterv1.ProcRef) bool
}

// Config of a Server. All fields are required.
type Config struct {
	System   *system.System
	Sessions Sessions
	Output   *output.Service
	Archives *archives.Service
	Node     Node
	Dial     func(ctx context.Context, address string) (net.Conn, error) // connects to another node
	Logger   hclog.Logger
	// Keys are the secrets of this node; nil in an open cluster.
	Keys *tlsconf.Keyring
	// Refused is called for each refusal of access, with the role of the caller. It must not block.
	Refused func(role string, reason musterv1.Reason)
	// Handled is called after each call with its full method name, its gRPC code and, unless it is a
	// stream, its duration. It must not block.
	Handled func(method, code string, took time.Duration)
	// Limited is called with the name of a limit that has ended a connection or a call. It must not
	// block.
	Limited func(limit string)
	// AwaitsRestore reports whether this is a new cluster that waits for its state. It may be nil.
	AwaitsRestore func() bool
	// MailDomains has the domains to which this node sends mail while it leads; empty = none.
	MailDomains []string
}

// Server serves gRPC on one node. Safe for concurrent use.
type Server struct {
	cfg    Config
	grpc   *grpc.Server
	web    *grpc.Server // for calls over HTTP/1, on which GracefulStop would panic
	health *health.Server
	peers  *peers
	bulk   *peers // for archives, so that no forwarded call waits behind one

	unfinished *budget       // requests that have not arrived completely
	unread     *budget       // responses that have not been written
	saves      *turns        // to save the state
	restores   *turns        // to restore it
	large      chan struct{} // one element per large stream message that is being handled
	queue      *admit.Queue

	readers          share.Lanes // of output, by caller
	firstLogins      share.Lanes // by the host that vouches
	refusalPacer     refusalPacer
	throttled        AlarmClock
	streams          openStreams
	execs            execs.Limits
	links            execs.Links
	refusals         refusals
	queries          leaderQueries
	alarms, rotation AlarmClock
	watchers         atomic.Int64
	hasServedRules   atomic.Bool // the rules have reached version.Oldest
	uses             sync.Map    // the last use of each identity, by name

	freezing sync.Mutex // held while the state is frozen for a file

	stopping context.Context // ends when the server begins to stop
	stop     context.CancelFunc
}

// New returns a Server that does not listen yet.
func New(cfg Config) *Server {
	s := &Server{
		cfg: cfg, health: health.NewServer(), peers: newPeers(cfg.Dial), bulk: newPeers(cfg.Dial, bulkOptions...),
		large: make(chan struct{}, maxLarge),
	}
	s.queue = admit.New(s.logThrottled)
	s.queries.turn = make(chan struct{}, 1)
	s.streams.by = map[credential]map[*openStream]struct{}{}
	s.unfinished = newBudget(maxUnfinished, func() { cfg.Limited(LimitUnfinished) })
	s.unread = newBudget(maxUnread, func() { cfg.Limited(LimitUnread) })
	s.saves = &turns{most: maxSaves, limited: func() { cfg.Limited(LimitSaves) }}
	s.restores = &turns{most: maxRestores, limited: func() { cfg.Limited(LimitRestores) }}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.grpc, s.web = s.newGRPC(), s.newGRPC()
	healthgrpc.RegisterHealthServer(limitedCalls{s.grpc}, s.health)
	reflection.Register(s.grpc)
	s.SetLeading(false)
	s.SetReady(false)
	return s
}

func (s *Server) newGRPC() *grpc.Server {
	g := grpc.NewServer(
		grpc.ChainUnaryInterceptor(s.countUnary, s.recoverUnary, checkForm, s.admitUnary, s.hideSecrets, s.forward, s.authorizeUnary,
			s.checkVersion, s.adviseBatchJobs, s.concealPrivate),
		grpc.ChainStreamInterceptor(s.countStream, s.limitStream, s.recoverStream, s.authorizeStream, s.checkStreamVersion),
		grpc.InTapHandle(s.tap),
		grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxHeaderListSize(maxHeaders),
		grpc.ConnectionTimeout(connectTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPing, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: idlePing, Timeout: pingTimeout}),
		grpc.ReadBufferSize(readBuffer), grpc.WriteBufferSize(writeBuffer),
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow),
		grpc.MaxConcurrentStreams(maxStreams),
	)
	musterv1grpc.RegisterSystemServiceServer(limitedCalls{g}, &systemService{s: s})
	musterv1grpc.RegisterMemberServiceServer(limitedCalls{g}, &memberService{s: s})
	musterv1grpc.RegisterClusterServiceServer(limitedCalls{g}, &clusterService{s: s})
	musterv1grpc.RegisterArchiveServiceServer(limitedCalls{g}, &archiveService{s: s})
	musterv1grpc.RegisterAccessServiceServer(limitedCalls{g}, &accessService{s: s})
	musterv1grpc.RegisterJobServiceServer(limitedCalls{g}, &jobService{s: s})
	return g
}

// Serve serves a listener until Stop.
func (s *Server) Serve(l net.Listener) error { return s.grpc.Serve(listener{l, s}) }

// SetLeading makes the health service report whether this node leads with a published term.
func (s *Server) SetLeading(yes bool) { s.setHealth(LeaderService, yes) }

// SetReady makes the health service report whether the node is part of its cluster.
func (s *Server) SetReady(yes bool) { s.setHealth("", yes) }

func (s *Server) setHealth(service string, yes bool) {
	status := healthgrpc.HealthCheckResponse_NOT_SERVING
	if yes {
		status = healthgrpc.HealthCheckResponse_SERVING
	}
	s.health.SetServingStatus(service, status)
}

// Stop waits for calls until ctx ends, then cancels them. End the sessions first: they never finish
// by themselves.
func (s *Server) Stop(ctx context.Context) {
	s.health.Shutdown()
	s.stop()
	defer context.AfterFunc(ctx, s.grpc.Stop)()
	s.grpc.GracefulStop()
	s.web.Stop()
	s.peers.close()
	s.bulk.close()
}

// untilStopped returns a context that also ends when the server begins to stop, for calls that
// never finish by themselves.
func (s *Server) untilStopped(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	release := context.AfterFunc(s.stopping, cancel)
	return ctx, func() {
		release()
		cancel()
	}
}

func (s *Server) countUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	began := time.Now()
	resp, err := handle(ctx, req)
	if c := status.Code(err); c != codes.Unauthenticated && c != codes.PermissionDenied && strings.HasPrefix(info.FullMethod, "/muster.") {
		s.listServers(ctx)
	}
	s.cfg.Handled(info.FullMethod, code(err), max(time.Since(began), 1))
	return resp, err
}

func (s *Server) countStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	err := handle(srv, stream)
	s.cfg.Handled(info.FullMethod, code(err), 0)
	return err
}

func checkForm(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if m, ok := req.(proto.Message); ok {
		if err := form.Check(m); err != nil {
			connOf(ctx).slowDown()
			return nil, err
		}
	}
	return handle(ctx, req)
}

// code returns the gRPC code that a client receives for a handler's error.
func code(err error) string {
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	return st.Code().String()
}

// recoverUnary turns a panic into an error. It also sets the default deadline.
func (s *Server) recoverUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (resp any, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = s.panicked(info.FullMethod, r)
		}
	}()
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultDeadline)
		defer cancel()
	}
	return handle(ctx, req)
}

func (s *Server) recoverStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = s.panicked(info.FullMethod, r)
		}
	}()
	return handle(srv, stream)
}

func (s *Server) panicked(method string, r any) error {
	s.cfg.Logger.Error("handler panicked; please report it", "method", method, "panic", r, "stack", string(debug.Stack()))
	return rpcstatus.New(musterv1.Reason_REASON_INTERNAL, "%s failed on this node: see its log, and please report it", method)
}
