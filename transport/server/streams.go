package server

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

const (
	// readTimeout is how long a stream waits for its client to read.
	readTimeout = 10 * time.Second
	// maxLarge bounds the stream messages above maxRequest that are handled at once. Decoded, they may
	// use fifty times their size.
	maxLarge = 4
)

// limitStream bounds the memory of a stream in both directions.
func (s *Server) limitStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if err := refuseDoubtful(stream.Context()); err != nil {
		return err
	}
	limited := &limitedStream{
		ServerStream: stream, s: s, client: connOf(stream.Context()), single: !info.IsClientStream,
		large: strings.HasPrefix(info.FullMethod, "/muster."), flat: info.FullMethod == musterv1grpc.ArchiveService_UploadArchive_FullMethodName,
	}
	if info.FullMethod == musterv1grpc.MemberService_Session_FullMethodName {
		limited.client.isVital.Store(true)
		return serveSession(srv, limited, handle)
	}
	return handle(srv, limited)
}

// limitedStream is a stream whose client must read in time, and whose large messages take turns.
type limitedStream struct {
	grpc.ServerStream
	s      *Server
	client *conn
	single bool // the client sends only one message
	// large messages are accepted. gRPC's own services need none, and wait for their clients to read
	// before the next message ends the turn.
	large bool
	// flat messages are no larger when decoded. They need no turn, so a slow disk delays no hello.
	flat bool
	// endTurn ends the turn of the last message received; nil if it needed none. Only the receiving
	// goroutine uses it.
	endTurn func()
}

// SendMsg fails if the client does not read in time. The handler must then return, which frees the
// goroutine that still sends.
func (s *limitedStream) SendMsg(m any) error {
	sent := make(chan error, 1)
	go func() { sent <- s.ServerStream.SendMsg(&response{m, s.client}) }()
	timeout := time.NewTimer(readTimeout)
	defer timeout.Stop()
	select {
	case err := <-sent:
		return err
	case <-timeout.C:
		s.s.cfg.Limited(LimitReading)
		return errUnread
	}
}

var errUnread = rpcstatus.New(musterv1.Reason_REASON_FULL, "the client read nothing for %v: read faster, then call again", readTimeout)

// sessionStream needs no goroutine for each message. The handler of a session returns when its
// context ends, even while it sends.
type sessionStream struct {
	*limitedStream
	ctx    context.Context
	unread *time.Timer // ends ctx; runs while a message is sent
}

func serveSession(srv any, limited *limitedStream, handle grpc.StreamHandler) error {
	ctx, cancel := context.WithCancelCause(limited.Context())
	defer cancel(nil)
	s := &sessionStream{limited, ctx, time.AfterFunc(readTimeout, func() { cancel(errUnread) })}
	s.unread.Stop()
	err := handle(srv, s)
	if context.Cause(ctx) == errUnread {
		s.s.cfg.Limited(LimitReading)
		return errUnread
	}
	return err
}

func (s *sessionStream) Context() context.Context { return s.ctx }

func (s *sessionStream) SendMsg(m any) error {
	s.unread.Reset(readTimeout)
	defer s.unread.Stop()
	return s.ServerStream.SendMsg(&response{m, s.client})
}

// RecvMsg also ends the turn of the previous message.
func (s *limitedStream) RecvMsg(m any) error {
	if s.single {
		return s.client.receive(s.ServerStream.RecvMsg, m)
	}
	s.leaveTurn()
	err := s.ServerStream.RecvMsg(&streamMessage{m, s})
	if q, ok := m.(interface{ GetSegment() *musterv1.ExecSegment }); ok && q.GetSegment() != nil {
		s.leaveTurn() // it is flat, and no hello must wait for its reader
	}
	return err
}

func (s *limitedStream) leaveTurn() {
	if s.endTurn != nil {
		s.endTurn()
		s.endTurn = nil
	}
}

// waitTurn waits until a large message may be decoded. Until then its bytes count as unfinished.
func (s *limitedStream) waitTurn(bytes int) error {
	if !s.large {
		return fmt.Errorf("%d bytes: at most %d", bytes, maxRequest)
	}
	s.s.unfinished.add(s.client, bytes)
	defer s.s.unfinished.add(s.client, -bytes)
	select {
	case s.s.large <- struct{}{}:
	case <-s.Context().Done():
		return s.Context().Err()
	}
	stop := context.AfterFunc(s.Context(), func() { <-s.s.large })
	s.endTurn = func() {
		if stop() {
			<-s.s.large
		}
	}
	return nil
}
