package server

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/system/share"
	"muster/transport/rpcstatus"
	"muster/transport/server/internal/admit"
)

// Calls of users pass the admission queue (package admit), on a follower too. Raft, sessions, execs
// and the nodes' own calls do not, and so never wait behind users.
//
// A read has a seat until its answer is encoded. Wherever it waits, it must call share.Stand first,
// or it holds up other reads. A write is admitted once, before it has any effect. So each refusal
// means "not applied", and has REASON_FULL, which all released clients retry after a pause.

// callKind is how a method is admitted.
type callKind int

const (
	kindWrite callKind = iota // also any other call that mostly waits
	kindRead
	kindLookup // answers at once
	kindExempt
)

// The rough cost of a call outside its handler: gRPC, and a write's part of an entry.
const callOverhead, writeOverhead = 25 * time.Microsecond, 200 * time.Microsecond

func kindOf(request any) callKind {
	switch request.(type) {
	case *musterv1.JoinRequest, *musterv1.LeaveRequest: // they have lanes to the log
		return kindExempt
	case *musterv1.FindLeaderRequest, *musterv1.WhoAmIRequest, *healthgrpc.HealthCheckRequest, *healthgrpc.HealthListRequest:
		return kindLookup
	case *musterv1.ViewRequest, *musterv1.RanksRequest, *musterv1.WorldSupervisionRequest, *musterv1.ViewStopRequest,
		*musterv1.HistoryRequest, *musterv1.ExplainRequest, *musterv1.HostsRequest, *musterv1.QueueRequest,
		*musterv1.UsageRequest, *musterv1.TeamsRequest, *musterv1.JobsRequest, *musterv1.TasksRequest,
		*musterv1.RoleAddressRequest, *musterv1.ListJobsRequest, *musterv1.FindJobRequest, *musterv1.StatusRequest,
		*musterv1.ListRequest, *musterv1.LogsRequest, *musterv1.DumpRequest, *musterv1.StatsRequest, *musterv1.RaftLogRequest,
		*musterv1.ForecastJobRequest:
		return kindRead
	case *musterv1.VouchRequest: // only the first login of an identity writes
		return kindRead
	}
	return kindWrite
}

// admitUnary makes a call wait for its turn.
func (s *Server) admitUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if kindOf(req) == kindExempt || callerOf(ctx).GetKind() == musterv1.Caller_KIND_NODE {
		return handle(ctx, req)
	}
	return s.handleInTurn(ctx, req, info, handle) // apart, to keep the stack of a join small
}

func (s *Server) handleInTurn(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (resp any, err error) {
	client := connOf(ctx)
	r := s.describeCall(ctx, req, path.Base(info.FullMethod))
	if client.encoded != nil { // the queue counts the body from now on, and refuses fairly
		r.Bytes = max(r.Bytes, client.bodyBytes)
		s.unfinished.forget(client)
	}
	began := time.Now()
	call, err := s.queue.Enter(ctx, r)
	if err != nil {
		if time.Since(began) < quickRefusal {
			client.slowDown()
		}
		return nil, statusOf(s.refuseTurn(r, err))
	}
	hasNextPage := false
	defer func() { client.afterEncoding(func() { call.End(hasNextPage) }) }()
	resp, err = handle(share.WithSeat(ctx, seat{call, s}), req)
	if err != nil {
		return nil, err
	}
	page, isPaged := resp.(interface{ GetNextPageToken() string })
	hasNextPage = isPaged && page.GetNextPageToken() != ""
	return encode(resp)
}

func (s *Server) describeCall(ctx context.Context, req any, method string) admit.Request {
	kind := kindOf(req)
	page, isPaged := req.(interface{ GetPageToken() string })
	r := admit.Request{
		Key:        s.flowOf(callerOf(ctx), method),
		Connection: connOf(ctx).Conn,
		Bytes:      proto.Size(req.(proto.Message)),
		Overhead:   callOverhead,
		Seatless:   kind != kindRead,
		Writes:     kind == kindWrite,
		Continues:  isPaged && page.GetPageToken() != "",
	}
	if connOf(ctx).remote.Name.Node() != "" { // a follower has forwarded it
		r.Connection = nil
	}
	if r.Writes {
		r.Overhead = writeOverhead
	}
	switch {
	case kind != kindRead:
	case slices.Contains(metadata.ValueFromIncomingContext(ctx, rpcstatus.PurposeKey), rpcstatus.PurposeCancel):
		r.Method += " for a cancel"
	case readsOneJob(req):
		r.Method += " of one job"
	}
	return r
}

// readsOneJob selects reads that must not wait behind their own user's listings: a client makes
// one before its first write, and a waiting srun must keep asking for its place.
func readsOneJob(req any) bool {
	switch q := req.(type) {
	case *musterv1.ViewRequest:
		return len(q.Worlds) == 1 || q.PageSize == 1
	case *musterv1.QueueRequest:
		return len(q.Worlds) == 1
	case *musterv1.JobsRequest:
		return q.Job != ""
	case *musterv1.ListJobsRequest:
		return len(q.Generations) == 1
	}
	return false
}

func (s *Server) flowOf(caller *musterv1.Caller, method string) admit.Key {
	key := admit.Key{Method: method}
	s.local(func(st *fsm.State) { key.Team, key.Caller = share.Account(st, caller) })
	return key
}

// refuseTurn counts a call that has not got its turn, and returns its error.
func (s *Server) refuseTurn(r admit.Request, why error) error {
	if r.Seatless {
		s.cfg.Limited(limitCalls)
	} else {
		s.cfg.Limited(LimitPages)
	}
	return system.Refused{Refusal: &musterv1.Refusal{
		Reason: musterv1.Reason_REASON_FULL,
		Message: fmt.Sprintf("node %s is busy, and this call (%s) was not applied: %v; make fewer concurrent calls, and retry",
			s.cfg.Node.Name(), r.Method, why),
	}}
}

// seat is the share.Seat of an admitted call.
type seat struct {
	*admit.Call
	s *Server
}

func (s seat) Sit(ctx context.Context) error {
	if err := s.Call.Sit(ctx); err != nil {
		return s.s.refuseTurn(s.Request, err)
	}
	return nil
}

// InTurn makes the requests of a costly HTTP handler pass the admission queue, under the name of a
// method. It checks no rights. The handler must not wait for anything before its first write.
func (s *Server) InTurn(method string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from := RemoteOf(r)
		caller, _ := s.identify(from, r.Header.Get("Authorization"))
		if caller == nil {
			caller = &musterv1.Caller{Address: from.Host()}
		}
		ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
		defer cancel()
		request := admit.Request{Key: s.flowOf(caller, method), Connection: r.RemoteAddr, Overhead: callOverhead}
		call, err := s.queue.Enter(ctx, request)
		if err != nil {
			w.Header().Set("Retry-After", "1")
			http.Error(w, s.refuseTurn(request, err).Error(), http.StatusServiceUnavailable)
			return
		}
		encoded := &encodingEnd{}
		encoded.then(func() { call.End(false) })
		defer encoded.reach()
		next.ServeHTTP(timedWriter{ResponseWriter: w, control: http.NewResponseController(w), encoded: encoded}, r)
	})
}

// Waiting returns the number of calls that wait for their turn, and how long all earlier ones have
// waited together.
func (s *Server) Waiting() (calls int, waited time.Duration) { return s.queue.Stats() }

const (
	// throttledKind is the kind of the alarms that name throttled callers, for administrators.
	throttledKind = "throttled"
	maxThrottled  = 5
)

func (s *Server) logThrottled(flow admit.Key) {
	s.cfg.Logger.Warn("a caller sends more calls than this node can serve, so they wait",
		"caller", flow.Caller, "team", flow.Team, "method", flow.Method)
}

func (s *Server) throttledAlarms() (alarms []*musterv1.Alarm) {
	node, flows := s.cfg.Node.Name(), s.queue.Throttled()
	for _, flow := range flows[:min(len(flows), maxThrottled)] {
		who := flow.Caller
		if flow.Team != "" {
			who += " of team " + flow.Team
		}
		text := fmt.Sprintf("node %s: %s is throttled for too many calls (%s); look for a script or job that calls in a loop",
			node, who, flow.Method)
		alarms = append(alarms, &musterv1.Alarm{Kind: throttledKind, Node: node, Text: text})
	}
	return s.throttled.Date(alarms)
}
