package server

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/mux"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

const (
	// tokenKey is the metadata with a credential, after the scheme bearer.
	tokenKey, bearer = "authorization", "Bearer"
	// maxWrong is the number of calls without a valid credential that ends a connection. closeDelay
	// lets the refusals arrive first.
	maxWrong, closeDelay = 10, 100 * time.Millisecond
	// recognizedFor is how long a connection remembers whose credential it has shown. Rights are never
	// remembered.
	recognizedFor = time.Second
)

// recognized is the last credential of a connection. Only gRPC's reader of the connection uses it.
type recognized struct {
	header string
	caller *musterv1.Caller
	at     time.Time
}

type callerContext struct{}

// callerOf returns the caller of a call, as the first server has established it.
func callerOf(ctx context.Context) *musterv1.Caller {
	c, _ := ctx.Value(callerContext{}).(*musterv1.Caller)
	return c
}

// tap identifies a caller before its call has a stream, so the body of a stranger is never kept.
func (s *Server) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	if err := s.refuseBeforeRestore(info); err != nil {
		return ctx, err
	}
	c := connOf(ctx)
	caller, refusal := c.identify(info.Header)
	if refusal == nil {
		if len(info.Header[forwardedKey]) > 0 {
			c.isVital.Store(true)
		}
		return context.WithValue(ctx, callerContext{}, caller), nil
	}
	if refusal == lagging {
		return c.admitDoubtful(ctx, strings.Join(info.Header[tokenKey], ","))
	}
	return ctx, c.refuse(caller, refusal)
}

// refuse records that a call has shown no valid credential, and returns its error.
func (c *conn) refuse(caller *musterv1.Caller, refusal *musterv1.Refusal) error {
	if refusal == loginExpired {
		return rpcstatus.Error(refusal)
	}
	c.s.refused(cmp.Or(caller, &musterv1.Caller{Address: c.remote.Host()}), fsm.Rights{}, refusal)
	mayBeRight := refusal.Reason == musterv1.Reason_REASON_NO_LEADER
	if !mayBeRight && c.wrong.Add(1) == maxWrong {
		c.s.cfg.Limited(LimitWrong)
		time.AfterFunc(closeDelay, func() { _ = c.Close() })
	}
	return c.s.credentialError(refusal)
}

// credentialError returns the error for a credential that this node does not accept. A server that
// has lost its data knows no host, yet hosts must learn from it that their cluster has no leader.
func (s *Server) credentialError(refusal *musterv1.Refusal) error {
	refusal = proto.CloneOf(refusal)
	refusal.IsLeaderless = s.cfg.Node.IsLeaderless()
	s.local(func(st *fsm.State) { refusal.OriginalClusterId = st.OriginalClusterID() })
	return rpcstatus.Error(refusal)
}

func (c *conn) identify(md metadata.MD) (*musterv1.Caller, *musterv1.Refusal) {
	if c.wrong.Load() >= maxWrong {
		return nil, unknownCaller(tlsconf.NoCredential)
	}
	if header := strings.Join(md[tokenKey], ","); header != c.last.header || time.Since(c.last.at) > recognizedFor {
		caller, refusal := c.s.identify(c.remote.Remote, header)
		if refusal != nil {
			return caller, refusal
		}
		c.last.header, c.last.caller, c.last.at = header, caller, time.Now()
		if caller.Kind != musterv1.Caller_KIND_INVITATION { // any user may have seen a used one
			c.remote.Identified()
		}
	}
	switch {
	case len(md[forwardedKey])+len(md[callerKey]) == 0 || c.remote.Plain():
		return c.last.caller, nil
	case c.remote.Name.Node() == "":
		return c.last.caller, &musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_ALLOWED, Message: "only nodes may name another caller"}
	}
	first := &musterv1.Caller{} // a forwarder never stands for its caller
	if proto.Unmarshal([]byte(strings.Join(md[callerKey], "")), first) != nil {
		return nil, unknownCaller(tlsconf.NoCredential)
	}
	if c.s.hasExpired(tokenOf(first)) { // the clock in the forwarder's state may lag
		return first, loginExpired
	}
	return first, nil
}

// identify returns the caller that a connection and a header prove. With a refusal it may return
// the caller whose credential has ended.
func (s *Server) identify(from *mux.Remote, header string) (*musterv1.Caller, *musterv1.Refusal) {
	token, _ := tlsconf.ParseToken(withoutScheme(header))
	rejected := whyCertificateFails(from.Peer)
	switch {
	case rejected != "" && header == "":
		return nil, unknownCaller("no valid credential: " + rejected)
	case !s.cfg.Node.Accepts(from.Peer):
		return nil, unknownCaller("this cluster speaks TLS, and the call has " + tlsconf.NoCredential)
	case from.Plain():
		return &musterv1.Caller{Address: from.Host()}, nil
	case from.Name.Node() != "":
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_NODE, Name: from.Name.Node(), Address: from.Host()}, nil
	case from.Name.Root() != "":
		name := strings.ToValidUTF8(from.Name.Root(), "?")
		return &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT, Name: name, Address: from.Host()}, nil
	case token.Kind == tlsconf.KindUnixLogin:
		return s.identifyUnixLogin(from, token)
	}

	// A pass names its caller. Any other credential has a hash, by which the state finds the caller.
	var caller *musterv1.Caller
	var hash []byte
	switch {
	case from.URI != "" && header == "":
		hash = fsm.CertificateHash(from.URI)
	case token.Kind == tlsconf.KindPass:
		caller = s.callerOfPass(token)
	case token.Kind != "":
		hash = token.Hash()
	}
	var refusal *musterv1.Refusal
	_, _, leads := s.cfg.System.Serving() // before the state is read, which can only be newer
	if caller != nil || hash != nil {
		s.local(func(st *fsm.State) {
			if token.Kind == tlsconf.KindBrowser {
				caller = st.IdentifyBrowser(hash)
			} else {
				caller = cmp.Or(caller, st.Identify(hash))
			}
			_, refusal = st.RightsOf(caller)
		})
	}
	if caller == nil {
		return nil, s.refuseUnknown(hash, leads)
	}
	caller.Address = from.Host()
	// Only a final refusal counts. The leader decides about a run that this node does not have yet.
	if refusal.GetFinal() {
		return caller, refusal
	}
	if caller.Kind == musterv1.Caller_KIND_IDENTITY && token.Kind != tlsconf.KindBrowser {
		s.uses.Store(caller.Name, use{time.Now(), caller.Address, token.Fingerprint})
	}
	return caller, nil
}

// whyCertificateFails returns why the certificate that a client has shown does not count; empty if
// it counts, or if there is none.
func whyCertificateFails(p tlsconf.Peer) string {
	hasExpiredSinceHandshake := p.URI != "" && !time.Now().Before(p.NotAfter)
	if hasExpiredSinceHandshake {
		return "the client certificate expired at " + p.NotAfter.Format(time.RFC3339) + "; renew it"
	}
	return p.Rejected
}

// callerOfPass returns the run that a pass names, or nil if no secret of this node has issued it.
func (s *Server) callerOfPass(token tlsconf.Token) *musterv1.Caller {
	secret := s.cfg.Keys.Find(token.Fingerprint)
	if secret == nil || !secret.Issued(token) {
		return nil
	}
	run, _ := token.Run()
	return &musterv1.Caller{Kind: musterv1.Caller_KIND_PASS, Name: run.World, Rank: run.Rank, Serial: run.Order}
}

// refuseUnknown returns the refusal for a caller that was not identified. Only the leader can tell
// that a hash is unknown, since the state of another node may lag.
func (s *Server) refuseUnknown(hash []byte, leads bool) *musterv1.Refusal {
	switch {
	case hash != nil && s.cfg.Node.Leader() == nil:
		return &musterv1.Refusal{
			Reason:  musterv1.Reason_REASON_NO_LEADER,
			Message: "this node cannot check the credential without a leader: try again in a moment",
		}
	case hash != nil && !leads:
		return lagging
	}
	return unknownCaller(tlsconf.NoCredential)
}

// withoutScheme returns the credential of a header. RFC 9110 allows the scheme in any case, and
// several spaces after it.
func withoutScheme(header string) string {
	if scheme, credential, _ := strings.Cut(header, " "); strings.EqualFold(scheme, bearer) {
		return strings.TrimSpace(credential)
	}
	return header
}

// use is the last call of an identity on this node.
type use struct {
	at          time.Time
	address     string
	fingerprint tlsconf.Fingerprint
}

func unknownCaller(message string) *musterv1.Refusal {
	return &musterv1.Refusal{Reason: musterv1.Reason_REASON_UNKNOWN_CALLER, Message: message}
}

// local calls f with the state of this node, for the server's own purposes. Answers come from read.
func (s *Server) local(f func(*fsm.State)) { _ = s.cfg.System.Read(context.Background(), true, f) }

// authorize checks a request against the state of this node. The services of gRPC itself, health
// and reflection, need the same right as the status.
func (s *Server) authorize(ctx context.Context, request proto.Message) (r fsm.Rights, refusal *musterv1.Refusal) {
	if strings.HasPrefix(string(proto.MessageName(request)), "grpc.") {
		request = &musterv1.StatusRequest{}
	}
	s.local(func(st *fsm.State) { r, refusal = s.authorizeIn(st, callerOf(ctx), request) })
	return r, refusal
}

// authorizeIn is fsm.State.Authorize, but a follower does not call a pass unknown: it may not have
// the run yet.
func (s *Server) authorizeIn(st *fsm.State, caller *musterv1.Caller, request proto.Message) (fsm.Rights, *musterv1.Refusal) {
	rights, refusal := st.Authorize(caller, request)
	if caller.GetKind() == musterv1.Caller_KIND_PASS && refusal.GetReason() == musterv1.Reason_REASON_UNKNOWN_CALLER && !refusal.Final {
		if _, _, leads := s.cfg.System.Serving(); !leads {
			refusal = lagging
		}
	}
	return rights, refusal
}

// authorizeUnary checks each call before its handler runs, which also keeps refusals out of the
// log. A follower may lag, so it leaves the refusal of a call for the leader to the leader.
func (s *Server) authorizeUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	rights, refusal := s.authorize(ctx, req.(proto.Message))
	if refusal == nil {
		return handle(ctx, req)
	}
	if _, _, leads := s.cfg.System.Serving(); !leads && !isStale(req) {
		return nil, errNotLeading
	}
	s.refused(callerOf(ctx), rights, refusal)
	connOf(ctx).slowDown()
	return nil, rpcstatus.Error(refusal)
}

// isStale reports whether a request reads the state of the node that is called.
func isStale(request any) bool {
	q, ok := request.(interface{ GetStale() bool })
	_, watches := request.(*musterv1.WatchRequest)
	return ok && q.GetStale() || watches
}

// maxUnled is how long a node without a leader serves stale reads to all callers. After that it may
// have missed a revocation.
const maxUnled = time.Minute

// read authorizes a request and calls f, under one lock of the state. A stale read does not involve
// the leader; only then the staleness is not nil.
func (s *Server) read(ctx context.Context, request proto.Message, f func(*fsm.State, fsm.Rights)) (*musterv1.Staleness, error) {
	var staleness *musterv1.Staleness
	if isStale(request) {
		staleness = s.cfg.Node.Staleness() // taken before the state, which can only be newer
	}
	var rights fsm.Rights
	var refusal *musterv1.Refusal
	caller := callerOf(ctx)
	err := s.cfg.System.Read(ctx, staleness != nil, func(st *fsm.State) {
		rights, refusal = s.authorizeIn(st, caller, request)
		switch age := staleness.GetAgeNs(); {
		case refusal != nil:
		case (age < 0 || age > int64(maxUnled)) && rights.Role != musterv1.Grant_ROLE_OPERATOR:
			refusal = &musterv1.Refusal{Reason: musterv1.Reason_REASON_NO_LEADER, Message: "this node has no contact with a leader, so it serves operators only: call another node"}
		default:
			f(st, rights)
		}
	})
	if err != nil {
		return nil, statusOf(err)
	}
	s.refused(caller, rights, refusal)
	return staleness, rpcstatus.Error(refusal)
}

// AuthorizeMetrics refuses an HTTP request unless its caller may read all worlds. header is its
// Authorization.
func (s *Server) AuthorizeMetrics(ctx context.Context, from *mux.Remote, header string) *musterv1.Refusal {
	var rights fsm.Rights
	caller, refusal := s.identifyCurrent(ctx, from, header)
	if refusal == nil {
		s.local(func(st *fsm.State) { rights, refusal = st.RightsOf(caller) })
	}
	if refusal == nil && !rights.SeesAll() {
		refusal = &musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_ALLOWED, Message: "cannot read metrics: " +
			"only readers without a team may read them"}
	}
	s.refused(cmp.Or(caller, &musterv1.Caller{Address: from.Host()}), rights, refusal)
	return refusal
}

// messagesOf returns an empty request and response of a method that the server has.
func messagesOf(fullMethod string) (request, response proto.Message) {
	name := strings.ReplaceAll(strings.TrimPrefix(fullMethod, "/"), "/", ".")
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	method := found.(protoreflect.MethodDescriptor)
	in, _ := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	out, _ := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	return in.New().Interface(), out.New().Interface()
}
