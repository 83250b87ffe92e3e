package server

import (
	"context"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/archives"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

const (
	// downloadPiece is the size of the parts in which an archive is sent. Each wakes several
	// goroutines at both ends. Two for every transfer of a node must stay well below maxUnread.
	downloadPiece = 256 << 10
	// maxMissingNames bounds the worlds that the answer to a restore names.
	maxMissingNames = 20
)

// transferLimit bounds the transfers of one kind on a node, and those of one caller.
type transferLimit struct {
	kind     string
	all, own int
	maxWait  time.Duration // of a transfer that waits for its turn
}

var (
	uploadLimit   = transferLimit{kind: "uploads", all: 8, own: 2, maxWait: 2 * time.Second}
	downloadLimit = transferLimit{kind: "downloads", all: 64, own: 8, maxWait: 10 * time.Second}
	copyLimit     = transferLimit{kind: "copies", all: 32, own: 8, maxWait: 10 * time.Second}
)

type archiveService struct {
	musterv1grpc.UnimplementedArchiveServiceServer
	s *Server
}

func (v *archiveService) FindArchive(ctx context.Context, q *musterv1.FindArchiveRequest) (*musterv1.FindArchiveResponse, error) {
	var a *musterv1.Archive
	resp := &musterv1.FindArchiveResponse{}
	_, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		a, resp.MaxUnpackedBytes = st.UploadedBy(r, q.GetHash()), st.UploadLimit()
	})
	if err != nil {
		return nil, err
	}
	if a != nil {
		if resp.Stored, err = v.s.cfg.Archives.Renew(ctx, callerOf(ctx), a); err != nil {
			return nil, statusOf(err)
		}
	}
	return resp, nil
}

func (v *archiveService) DownloadArchive(q *musterv1.DownloadArchiveRequest, stream grpc.ServerStreamingServer[musterv1.DownloadArchiveResponse]) error {
	if err := form.Check(q); err != nil {
		return err
	}
	ctx := stream.Context()
	var a *musterv1.Archive
	err := v.s.decide(ctx, q.GetGeneration() != 0, func(st *fsm.State) (refusal *musterv1.Refusal) {
		a, refusal = st.Download(callerOf(ctx), q)
		return refusal
	})
	if err != nil {
		return err
	}
	if q.GetOffset() > a.Bytes {
		return form.Invalid("offset", "%d: the archive has %d bytes", q.GetOffset(), a.Bytes)
	}
	leave, err := v.s.beginTransfer(ctx, downloadLimit)
	if err != nil {
		return err
	}
	defer leave()
	content, err := v.s.cfg.Archives.Serve(ctx, a)
	if err != nil {
		return statusOf(err)
	}
	return v.s.sendContent(ctx, content, int64(q.GetOffset()), func(b []byte) error {
		return stream.Send(&musterv1.DownloadArchiveResponse{Data: b})
	})
}

// sendContent sends a copy from an offset on, and closes it.
func (s *Server) sendContent(ctx context.Context, content archives.Content, offset int64, send func([]byte) error) error {
	defer content.Close()
	buffer := make([]byte, min(downloadPiece, content.Size()-offset))
	for rest := io.NewSectionReader(content, offset, content.Size()-offset); offset < content.Size() && ctx.Err() == nil; {
		piece := buffer[:min(int64(len(buffer)), content.Size()-offset)]
		if _, err := io.ReadFull(rest, piece); err != nil {
			return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "server %s cannot read the upload: %v", s.cfg.Node.Name(), err)
		}
		if err := send(piece); err != nil {
			return err
		}
		offset += int64(len(piece))
	}
	return ctx.Err()
}

// decide applies a check to the state on any node. A follower may lag, so a refusal counts only on
// a state that is current. With stale, the node's own state is enough for an approval.
func (s *Server) decide(ctx context.Context, stale bool, check func(*fsm.State) *musterv1.Refusal) error {
	var refusal *musterv1.Refusal
	read := func(st *fsm.State) { refusal = check(st) }
	if age := s.cfg.Node.Staleness().GetAgeNs(); stale && age >= 0 && age <= int64(maxUnled) {
		if s.local(read); refusal == nil {
			return nil
		}
	}
	if s.cfg.System.Read(ctx, false, read) != nil {
		if !s.catchUp(ctx) {
			return rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "node %s has no contact with a leader: try again in a moment", s.cfg.Node.Name())
		}
		s.local(read)
	}
	s.refused(callerOf(ctx), fsm.Rights{}, refusal)
	return rpcstatus.Error(refusal)
}

// beginTransfer waits for the caller's turn.
func (s *Server) beginTransfer(ctx context.Context, limit transferLimit) (leave func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, limit.maxWait)
	defer cancel()
	type lane struct {
		name string
		most int
	}
	caller := callerOf(ctx)
	lanes := []lane{{fmt.Sprint(limit.kind, " ", caller.GetKind(), caller.GetName()), limit.own}}
	var rights fsm.Rights
	s.local(func(st *fsm.State) { rights, _ = st.RightsOf(caller) })
	if rights.Shares && rights.Team != "" { // so that the slow transfers of one team leave room for others
		lanes = append(lanes, lane{limit.kind + " of team " + rights.Team, limit.all / 2})
	}
	var entered []func()
	leave = func() {
		for _, one := range entered {
			one()
		}
	}
	for _, l := range append(lanes, lane{limit.kind, limit.all}) {
		one, err := s.readers.Enter(ctx, l.name, 1, l.most)
		if err != nil {
			leave()
			s.cfg.Limited(LimitTransfers)
			return nil, rpcstatus.New(musterv1.Reason_REASON_FULL,
				"server %s serves %d %s at once, half as many for one team, and %d for one caller: try again in a moment",
				s.cfg.Node.Name(), limit.all, limit.kind, limit.own)
		}
		entered = append(entered, one)
	}
	return leave, nil
}

// withMissingUploads adds to the answer to a restore which worlds lack their uploads.
func (s *Server) withMissingUploads(ctx context.Context, r *musterv1.RestoreStateResponse) *musterv1.RestoreStateResponse {
	lost := s.cfg.Archives.Census(ctx).Lost
	r = proto.CloneOf(r)
	r.MissingUploads, r.MissingUploadWorlds = uint32(len(lost)), lost[:min(len(lost), maxMissingNames)]
	return r
}
