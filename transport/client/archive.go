package client

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

// archivePiece is the size of the parts in which an archive is sent. A server's window is small,
// but extends to a whole message, so each takes about one round trip.
const archivePiece = 512 << 10

// ErrArchiveLost is in the chain of an Error if all servers have answered, and none has the
// archive. Only another upload of the same directory brings it back.
var ErrArchiveLost = errors.New("the archive is lost")

// FindArchive reports whether the caller can name an archive in a world without uploading it. An
// archive that is found stays for another day.
func (c *Cluster) FindArchive(ctx context.Context, req *musterv1.FindArchiveRequest) (*musterv1.FindArchiveResponse, error) {
	return do(ctx, c.client, call{op: "find archive", read: true},
		rpc(musterv1grpc.NewArchiveServiceClient, musterv1grpc.ArchiveServiceClient.FindArchive, req))
}

// UploadArchive stores an archive on a majority of the servers. If a server fails, it begins again
// with another one. progress, which may be nil, gets the bytes that the present attempt has sent.
// The context needs no deadline: the call fails when its attempts have failed for half a minute.
func (c *Cluster) UploadArchive(ctx context.Context, a *musterv1.Archive, content io.ReaderAt, progress func(sent int64)) error {
	t := &transfer{client: c.client, op: "upload"}
	return t.run(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return t.upload(ctx, conn, a, content, progress)
	})
}

// upload is one attempt of UploadArchive. It sends the description, and then the content in pieces.
func (t *transfer) upload(
	ctx context.Context, conn grpc.ClientConnInterface, a *musterv1.Archive, content io.ReaderAt, progress func(int64),
) error {
	stream, err := musterv1grpc.NewArchiveServiceClient(conn).UploadArchive(ctx)
	if err != nil {
		return err
	}
	err = stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Archive{Archive: a}})
	size := int64(a.GetBytes())
	for sent := int64(0); err == nil && sent < size; {
		piece := make([]byte, min(archivePiece, size-sent))
		n, readErr := content.ReadAt(piece, sent)
		if n < len(piece) {
			return &final{err: fmt.Errorf("reading the archive after %d of %d bytes: %w", sent+int64(n), size, readErr)}
		}
		err = stream.Send(&musterv1.UploadArchiveRequest{Body: &musterv1.UploadArchiveRequest_Data{Data: piece}})
		t.watchdog.Reset(transferStall)
		sent += int64(len(piece))
		if err == nil && progress != nil {
			progress(sent)
		}
	}
	// On io.EOF the server has answered already, and CloseAndRecv returns its answer.
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	t.watchdog.Reset(replicationTimeout)
	_, err = stream.CloseAndRecv()
	return err
}

// DownloadArchive writes the archive of a world to w. Generation 0 is the latest. If a server
// fails, it resumes with another one. The caller verifies the hash. The context needs no deadline:
// the call fails when it has made no progress for half a minute, unless the servers are only busy.
//
// Trying again later is of no use after ErrArchiveLost, or after an error of w.
func (c *Cluster) DownloadArchive(ctx context.Context, world string, generation uint64, w io.Writer) error {
	t := &transfer{client: c.client, op: "download the upload of job " + world}
	req := &musterv1.DownloadArchiveRequest{World: world, Generation: generation}
	return t.run(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := musterv1grpc.NewArchiveServiceClient(conn).DownloadArchive(ctx, req)
		for err == nil {
			var piece *musterv1.DownloadArchiveResponse
			if piece, err = stream.Recv(); err != nil {
				break
			}
			if _, err := w.Write(piece.GetData()); err != nil {
				return &final{err: fmt.Errorf("writing the archive: %w", err)}
			}
			req = &musterv1.DownloadArchiveRequest{World: world, Generation: generation, Offset: req.Offset + uint64(len(piece.GetData()))}
			t.advanced()
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		switch refusal := rpcstatus.Refusal(err); {
		case refusal.GetReason() == musterv1.Reason_REASON_FULL: // other hosts of a large world are ahead
			t.advanced()
		case refusal.GetReason() == musterv1.Reason_REASON_NOT_FOUND && refusal.GetField() == "archive":
			return &final{err: fmt.Errorf("%w: %s", ErrArchiveLost, refusal.GetMessage())}
		}
		return err
	})
}
