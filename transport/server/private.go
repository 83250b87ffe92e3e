package server

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// concealPrivate removes what the caller may not read from each answer, on the node that has built
// it. Of the streams, only Watch has such words, which TestPrivate_OnlyConcealedViewsHaveWords
// checks.
func (s *Server) concealPrivate(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	resp, err := handle(ctx, req)
	if err != nil {
		return resp, err
	}
	reader := s.readerOf(callerOf(ctx))
	if q, ok := req.(*musterv1.WorldSupervisionRequest); ok {
		reader.World = q.GetWorld()
	}
	return reader.Conceal(resp.(proto.Message)), nil
}

func (s *Server) readerOf(caller *musterv1.Caller) *fsm.Reader {
	return &fsm.Reader{Caller: caller, Read: s.local, Keys: Keys{s.cfg.Keys}}
}

// AdaptNotice replaces the events of a post by what its receiver gets. Advice for a batch job is in
// the terms of sbatch. The receiver of a world is its owner's, and that of the cluster reads as an
// administrator does.
func (s *Server) AdaptNotice(n *fsm.Notice) {
	adviseEach(s, n.Events)
	if n.World == "" {
		s.readerOf(&musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}).Conceal(&musterv1.WatchResponse{Events: n.Events})
	}
}
