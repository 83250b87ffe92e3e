package server

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

// maxPages bounds the pages of members that are read at once. A page of 10,000 members uses 5 MB
// until it is encoded.
const maxPages = 64

// maxOwnPages is the part of them that one identity gets. The ranks of a world count as one.
const maxOwnPages = 8

// limitedCalls registers services whose unary calls take a request of bounded size and count their
// response until it is written.
type limitedCalls struct{ grpc.ServiceRegistrar }

func (r limitedCalls) RegisterService(desc *grpc.ServiceDesc, service any) {
	limited := *desc
	limited.Methods = make([]grpc.MethodDesc, len(desc.Methods))
	for i, m := range desc.Methods {
		limited.Methods[i] = grpc.MethodDesc{
			MethodName: m.MethodName,
			Handler: func(srv any, ctx context.Context, next func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
				growStack(0)
				if err := refuseDoubtful(ctx); err != nil {
					return nil, err
				}
				client := connOf(ctx)
				resp, err := m.Handler(srv, ctx, func(m any) error { return client.receive(next, m) }, interceptor)
				if err != nil {
					return nil, err
				}
				return &response{resp, client}, nil
			},
		}
	}
	r.ServiceRegistrar.RegisterService(&limited, service)
}

// growStack grows the stack of a call to its final size at once. The copy is cheap while the stack
// has few frames.
//
// That size is 8 KiB, and a join needs most of it. A second copy costs a sixth of the rate of joins
// ("make bench-release"). The frames of all interceptors stay on the stack, so they leave work with
// many variables to functions that return before the handler is called.
//
//go:noinline
func growStack(i int) byte {
	var frame [4 << 10]byte
	return frame[i]
}

// limitPages makes calls that return pages take turns.
func (s *Server) limitPages(ctx context.Context, q any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	switch info.FullMethod {
	case musterv1grpc.SystemService_View_FullMethodName, musterv1grpc.SystemService_Ranks_FullMethodName, musterv1grpc.SystemService_WorldSupervision_FullMethodName:
	case musterv1grpc.JobService_Jobs_FullMethodName, musterv1grpc.JobService_Tasks_FullMethodName,
		musterv1grpc.JobService_ListJobs_FullMethodName:
	default:
		return handle(ctx, q)
	}
	if c := callerOf(ctx); c.GetKind() == musterv1.Caller_KIND_IDENTITY || c.GetKind() == musterv1.Caller_KIND_PASS {
		leave, err := s.readers.Enter(ctx, fmt.Sprint(c.Kind, c.Name), 1, maxOwnPages)
		if err != nil {
			s.cfg.Limited(LimitPages)
			return nil, rpcstatus.New(musterv1.Reason_REASON_FULL, "you are reading %d pages already: try again in a moment", maxOwnPages)
		}
		defer leave()
	}
	select {
	case s.pages <- struct{}{}:
		defer func() { <-s.pages }()
		return handle(ctx, q)
	case <-ctx.Done():
		s.cfg.Limited(LimitPages)
		return nil, rpcstatus.New(musterv1.Reason_REASON_FULL, "this node is reading %d pages already: try again in a moment", maxPages)
	}
}
