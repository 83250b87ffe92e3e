package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

const (
	// maxSaves bounds the states that are saved at once: each keeps the old versions of records that
	// change meanwhile.
	maxSaves = 4
	// maxRestores bounds the state files that are received at once: the leader keeps each in memory.
	maxRestores = 2
	maxPiece    = 256 << 10
	// uploadPause is how long a client may pause while it sends a state file.
	uploadPause = 10 * time.Second
)

// SaveState freezes the state and streams it. Commands are applied meanwhile.
func (v *clusterService) SaveState(q *musterv1.SaveStateRequest, stream grpc.ServerStreamingServer[musterv1.SaveStateResponse]) error {
	ctx, release, ok := v.s.saves.take(stream.Context())
	if !ok {
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "this node is already writing %d backups: try again when one has finished", maxSaves)
	}
	defer release()
	var frozen *fsm.Frozen
	var declined error
	var number uint64
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, _ fsm.Rights) {
		frozen, declined = v.s.Freeze(st)
		number = st.Number()
	})
	if err == errNotLeading {
		return v.notLeader()
	}
	if err != nil {
		return err
	}
	if declined != nil {
		return rpcstatus.New(musterv1.Reason_REASON_RESTORING, "%v", declined)
	}
	if number == 0 {
		return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "node %s has no state yet: it has had no contact with a leader since it "+
			"started; if only its data directory is left, stop it and run `muster server recover`", staleness.GetNode())
	}
	if err := stream.Send(&musterv1.SaveStateResponse{Number: number, Staleness: staleness}); err != nil {
		return err
	}
	_, err = frozen.WriteTo(pieces(func(b []byte) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return stream.Send(&musterv1.SaveStateResponse{Data: b})
	}))
	if errors.Is(err, errTurnTaken) {
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "save: %v", errTurnTaken)
	}
	return err
}

// Freeze freezes a state under its read lock. There may be other readers, but only one at a time
// may freeze it.
func (s *Server) Freeze(st *fsm.State) (*fsm.Frozen, error) {
	s.freezing.Lock()
	defer s.freezing.Unlock()
	return st.Freeze()
}

// pieces is a writer that passes on at most maxPiece bytes at a time.
type pieces func([]byte) error

func (p pieces) Write(b []byte) (int, error) {
	n := 0
	for len(b) > 0 {
		piece := b[:min(len(b), maxPiece)]
		if err := p(piece); err != nil {
			return n, err
		}
		n += len(piece)
		b = b[len(piece):]
	}
	return n, nil
}

// notLeader refuses a stream, which cannot be forwarded.
func (v *clusterService) notLeader() error {
	hint := v.s.cfg.Node.Leader()
	if hint == nil {
		return rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "this node knows of no leader: try again in a moment")
	}
	return rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_LEADER, Message: "only the leader serves this: call node " + hint.Node, Leader: hint})
}

// RestoreState receives a state file, checks it, and then replaces the state.
func (v *clusterService) RestoreState(stream grpc.ClientStreamingServer[musterv1.RestoreStateRequest, musterv1.RestoreStateResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if err := form.Check(first); err != nil {
		return err
	}
	term := v.s.cfg.System.TermContext()
	if _, _, leads := v.s.cfg.System.Serving(); !leads {
		return v.notLeader()
	}
	receiving, release, ok := v.s.restores.take(stream.Context())
	if !ok {
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "this node is already receiving %d state files: "+
			"try again when a restore has finished", maxRestores)
	}
	defer release()
	ctx := stream.Context()
	file := &fileReader{ctx: receiving, term: term, rest: first.GetData(), messages: make(chan received)}
	go file.receive(stream) // until this call has ended
	out, err := v.s.cfg.System.Restore(ctx, callerOf(ctx), first.GetMeta(), first.GetAdopt(), file)
	if errors.Is(err, system.ErrNotLeading) {
		return v.notLeader()
	}
	if errors.Is(err, errTurnTaken) {
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "restore: %v", errTurnTaken)
	}
	resp, err := result(out, err, (*musterv1.Outcome).GetRestore)
	if err != nil {
		return err
	}
	return stream.SendAndClose(v.s.withMissingUploads(ctx, resp))
}

// fileReader reads a file from the messages of a stream. It fails when this node's term ends or the
// client pauses for too long.
type fileReader struct {
	ctx      context.Context
	term     context.Context
	messages chan received
	rest     []byte // of the last message
}

type received struct {
	message *musterv1.RestoreStateRequest
	err     error
}

func (r *fileReader) receive(stream grpc.ClientStreamingServer[musterv1.RestoreStateRequest, musterv1.RestoreStateResponse]) {
	for {
		m, err := stream.Recv()
		select {
		case r.messages <- received{m, err}:
		case <-stream.Context().Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// next returns the next message, or io.EOF after the last one.
func (r *fileReader) next() (*musterv1.RestoreStateRequest, error) {
	timeout := time.NewTimer(uploadPause)
	defer timeout.Stop()
	select {
	case m := <-r.messages:
		return m.message, m.err
	case <-timeout.C:
		return nil, fmt.Errorf("nothing was received for %v: send the file again", uploadPause)
	case <-r.term.Done():
		return nil, system.ErrNotLeading
	case <-r.ctx.Done():
		return nil, context.Cause(r.ctx)
	}
}

func (r *fileReader) Read(b []byte) (int, error) {
	for len(r.rest) == 0 {
		m, err := r.next()
		if err != nil {
			return 0, err
		}
		r.rest = m.GetData()
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
