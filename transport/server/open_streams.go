package server

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
	"muster/transport/rpcstatus"
)

const (
	// Teams share so many sessions, and so many execs and transfers, on each node.
	sharedSessions, sharedStreams = 1 << 20, 1 << 13
	// All callers share so many watches, and as many leases. They are apart, so that no flood of
	// watches refuses an exec or ends a lease.
	sharedWatches = 1 << 14
	// maxOwnSessions is for a host or a pass. It needs a second session while the first has not ended
	// yet.
	maxOwnSessions = 2
)

// credential identifies a caller regardless of its address.
type credential struct {
	kind   musterv1.Caller_Kind
	name   string
	serial uint64
}

func credentialOf(c *musterv1.Caller) credential {
	return credential{c.GetKind(), c.GetName(), c.GetSerial()}
}

// openStream is a stream that was authorized when it began.
type openStream struct {
	grpc.ServerStream
	ctx     context.Context
	end     context.CancelCauseFunc
	caller  *musterv1.Caller
	request proto.Message                  // an empty one
	number  uint64                         // ascending
	grant   atomic.Pointer[musterv1.Grant] // when it began
	// token is the Unix login at whose expiry the stream ends; nil if there is none. See prolong.
	token atomic.Pointer[musterv1.UnixLogin]
}

func (o *openStream) Context() context.Context { return o.ctx }

func (o *openStream) isSession() bool {
	_, ok := o.request.(*musterv1.SessionRequest)
	return ok
}

// openStreams are those of a node. Safe for concurrent use.
type openStreams struct {
	sessions, others share.Table
	watches, leases  share.Quota

	mu     sync.Mutex
	by     map[credential]map[*openStream]struct{}
	opened uint64
}

// authorizeStream checks that the caller may use a method, and ends the stream when that changes.
func (s *Server) authorizeStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	o := &openStream{ServerStream: stream, caller: callerOf(stream.Context())}
	o.request, _ = messagesOf(info.FullMethod)
	o.ctx, o.end = context.WithCancelCause(stream.Context())
	defer o.end(nil)
	if endsWithToken(o.request) {
		o.token.Store(tokenOf(o.caller))
	}
	key := credentialOf(o.caller)
	defer s.streams.add(key, o)() // before the check, so that no revocation falls in between

	rights, refusal := s.authorize(o.ctx, o.request)
	if refusal != nil {
		s.refused(o.caller, rights, refusal)
		return rpcstatus.Error(refusal)
	}
	o.grant.Store(rights.Grant())
	release, ok := s.takeStream(o, rights)
	if !ok {
		s.cfg.Limited(LimitStreams)
		connOf(o.ctx).slowDown()
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "you or your team have too many open streams on this node: close some of them")
	}
	defer release()
	if rights.Single && o.isSession() && s.streams.endSurplus(key) {
		s.cfg.Limited(LimitStreams)
	}
	err := handle(srv, o)
	if cause := context.Cause(o.ctx); rpcstatus.Refusal(cause) != nil {
		return cause
	}
	if o.isSession() { // other streams read, which records refusals
		s.refused(o.caller, rights, rpcstatus.Refusal(err))
	}
	return err
}

// takeStream counts a stream toward its caller's share, if that has room.
func (s *Server) takeStream(o *openStream, rights fsm.Rights) (release func(), ok bool) {
	table, capacity := &s.streams.others, sharedStreams
	switch o.request.(type) {
	case *musterv1.SessionRequest:
		table, capacity = &s.streams.sessions, sharedSessions
	case *musterv1.WatchRequest, *healthgrpc.HealthCheckRequest:
		return s.takeOfAccount(&s.streams.watches, o, rights)
	case *musterv1.AttendRequest:
		return s.takeOfAccount(&s.streams.leases, o, rights)
	}
	return func() { table.Release(rights, 1) }, table.Take(rights, 1, capacity)
}

func (s *Server) takeOfAccount(quota *share.Quota, o *openStream, rights fsm.Rights) (release func(), ok bool) {
	account := s.flowOf(o.caller, "").Caller
	return func() { quota.Release(rights, account, 1) }, quota.Take(rights, account, 1, sharedWatches)
}

func (all *openStreams) add(key credential, o *openStream) (remove func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.by[key] == nil {
		all.by[key] = map[*openStream]struct{}{}
	}
	all.opened++
	all.by[key][o], o.number = struct{}{}, all.opened
	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		if delete(all.by[key], o); len(all.by[key]) == 0 {
			delete(all.by, key)
		}
	}
}

// endSurplus ends the oldest sessions of a credential that has too many: their connections may be
// dead.
func (all *openStreams) endSurplus(key credential) (ended bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	sessions := slices.DeleteFunc(slices.Collect(maps.Keys(all.by[key])), func(o *openStream) bool { return !o.isSession() })
	slices.SortFunc(sessions, func(a, b *openStream) int { return cmp.Compare(b.number, a.number) })
	for _, o := range sessions[min(len(sessions), maxOwnSessions):] {
		o.end(rpcstatus.New(musterv1.Reason_REASON_FULL, "this credential has %d newer sessions: "+
			"use a separate credential for each process", maxOwnSessions))
	}
	return len(sessions) > maxOwnSessions
}

// of returns the streams of a kind of callers.
func (all *openStreams) of(kind musterv1.Caller_Kind) (found []*openStream) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for key, streams := range all.by {
		if key.kind == kind {
			found = slices.AppendSeq(found, maps.Keys(streams))
		}
	}
	return found
}

// Reauthorize ends the streams of identities whose rights have ended or changed. Streams of passes
// need no such check: each of their messages is checked against the run.
func (s *Server) Reauthorize() {
	for _, o := range s.streams.of(musterv1.Caller_KIND_IDENTITY) {
		rights, refusal := s.authorize(o.ctx, o.request)
		if began := o.grant.Load(); refusal == nil && began != nil && (began.Role != rights.Role || began.World != rights.World) {
			refusal = &musterv1.Refusal{Reason: musterv1.Reason_REASON_DROPPED, Message: "your rights have changed: call again"}
		}
		if refusal == nil && s.hasExpired(o.token.Load()) {
			refusal = &musterv1.Refusal{Reason: musterv1.Reason_REASON_DROPPED, Message: "the token of this stream has expired: call again"}
		}
		if refusal != nil {
			o.end(rpcstatus.Error(refusal))
		}
	}
}
