package server

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
)

// concealPrivate removes the words of private jobs from each answer, on the node that has built it.
// No stream has such words, which TestPrivate_OnlyConcealedViewsHaveWords checks.
func (s *Server) concealPrivate(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	resp, err := handle(ctx, req)
	if err == nil {
		fsm.Conceal(resp.(proto.Message), callerOf(ctx), s.local)
	}
	return resp, err
}
