package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system"
	"muster/system/archives"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

// copyStall ends the copy of an archive from a server whose disk hangs. The server first verifies
// its copy, and may wait for a turn.
const copyStall = time.Minute

// bulkOptions bound the memory of a copy by fixed windows.
var bulkOptions = []grpc.DialOption{
	grpc.WithStaticStreamWindowSize(512 << 10), grpc.WithStaticConnWindowSize(1 << 20),
}

func (v *archiveService) HeldArchives(_ context.Context, q *musterv1.HeldArchivesRequest) (*musterv1.HeldArchivesResponse, error) {
	hashes, err := v.s.cfg.Archives.Held(q.GetArchive())
	if err != nil {
		return nil, rpcstatus.New(musterv1.Reason_REASON_DISK, "server %s cannot list its uploads: %v", v.s.cfg.Node.Name(), err)
	}
	resp := &musterv1.HeldArchivesResponse{}
	for _, h := range hashes {
		resp.Hashes = append(resp.Hashes, h[:])
	}
	return resp, nil
}

func (v *archiveService) CopyArchive(ctx context.Context, q *musterv1.CopyArchiveRequest) (*musterv1.CopyArchiveResponse, error) {
	err := v.s.cfg.Archives.Copy(ctx, q.GetArchive(), q.GetSource())
	if refusal := refusalOf(err); refusal.GetReason() == musterv1.Reason_REASON_DISK {
		return nil, rpcstatus.Error(refusal)
	}
	if err != nil {
		return nil, rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "server %s cannot fetch the upload: %v", v.s.cfg.Node.Name(), err)
	}
	return &musterv1.CopyArchiveResponse{}, nil
}

func (v *archiveService) ReadArchive(q *musterv1.ReadArchiveRequest, stream grpc.ServerStreamingServer[musterv1.ReadArchiveResponse]) error {
	if err := form.Check(q); err != nil {
		return err
	}
	leave, err := v.s.beginTransfer(stream.Context(), copyLimit)
	if err != nil {
		return err
	}
	defer leave()
	content, err := v.s.cfg.Archives.Open(stream.Context(), q.GetArchive())
	if err != nil {
		return statusOf(err)
	}
	return v.s.sendContent(stream.Context(), content, 0, func(b []byte) error { return stream.Send(&musterv1.ReadArchiveResponse{Data: b}) })
}

// ArchivePeers returns the calls to the archives of other servers.
func (s *Server) ArchivePeers() archives.Peers { return archivePeers{s} }

type archivePeers struct{ s *Server }

func (p archivePeers) client(server string) (musterv1grpc.ArchiveServiceClient, error) {
	for _, peer := range p.s.cfg.Node.Peers() {
		if peer.GetName() == server {
			conn, err := p.s.bulk.get(server, peer.GetAddress())
			return musterv1grpc.NewArchiveServiceClient(conn), err
		}
	}
	return nil, fmt.Errorf("%.80q is not a server of this cluster", server)
}

func (p archivePeers) Held(ctx context.Context, server string, a *musterv1.Archive) (held []archives.Hash, _ error) {
	client, err := p.client(server)
	if err != nil {
		return nil, err
	}
	resp, err := client.HeldArchives(ctx, &musterv1.HeldArchivesRequest{Archive: a})
	for _, h := range resp.GetHashes() {
		if len(h) == len(archives.Hash{}) {
			held = append(held, archives.Hash(h))
		}
	}
	return held, peerError(server, err)
}

func (p archivePeers) Copy(ctx context.Context, server string, a *musterv1.Archive, source string) error {
	client, err := p.client(server)
	if err != nil {
		return err
	}
	_, err = client.CopyArchive(ctx, &musterv1.CopyArchiveRequest{Archive: a, Source: source})
	return peerError(server, err)
}

func (p archivePeers) Read(ctx context.Context, server string, a *musterv1.Archive, receive func(io.Reader) error) error {
	client, err := p.client(server)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(copyStall, cancel)
	defer stalled.Stop()
	var stream grpc.ServerStreamingClient[musterv1.ReadArchiveResponse]
	return receive(&pieceReader{next: func() (_ []byte, err error) {
		if stream == nil { // only now, so that a server without room causes no work
			if stream, err = client.ReadArchive(ctx, &musterv1.ReadArchiveRequest{Archive: a}); err != nil {
				return nil, peerError(server, err)
			}
		}
		piece, err := stream.Recv()
		stalled.Reset(copyStall)
		return piece.GetData(), peerError(server, err)
	}})
}

// peerError turns the error of a call into what archives.Peers promises.
func peerError(server string, err error) error {
	if _, isStatus := status.FromError(err); err == nil || !isStatus || rpcstatus.Refusal(err) != nil {
		return asRefused(err)
	}
	return fmt.Errorf("server %s does not answer (%s)", server, status.Code(err))
}

// asRefused turns a status with a refusal into the error of package system.
func asRefused(err error) error {
	if refusal := rpcstatus.Refusal(err); refusal != nil {
		return system.Refused{Refusal: refusal}
	}
	return err
}

// refusalOf returns the refusal in an error of package system, or nil.
func refusalOf(err error) *musterv1.Refusal {
	refused, _ := errors.AsType[system.Refused](err)
	return refused.Refusal
}

// pieceReader reads the pieces that next returns, up to its first error.
type pieceReader struct {
	next func() ([]byte, error)
	rest []byte // of the last piece
	err  error
}

func (r *pieceReader) Read(b []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		r.rest, r.err = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
