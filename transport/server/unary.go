package server

import (
	"context"

	"google.golang.org/grpc"
)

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
