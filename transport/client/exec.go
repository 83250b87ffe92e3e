package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
)

const (
	// execWindow is the number of frames of a command that may be in flight in each direction, and
	// maxExecFrame the size of their data.
	execWindow, maxExecFrame = 8, 16 << 10
	// MaxExecParallel is the greatest ExecStart.Parallel.
	MaxExecParallel = 128
)

// ErrExecEnded is the error of input for an exec that has ended.
var ErrExecEnded = errors.New("the exec has ended")

// Exec is a command that runs beside a rank, or one beside each rank. One goroutine may call Next,
// while others send input.
//
// It goes on after a change of the leader, a reload of the agent, or up to a minute without a
// network, unless it has ExecStart.Launch or a host cannot resume commands. With ExecStart.Lease it
// waits for a leader without a limit, and lasts as long as that lease: see Cluster.Attend.
type Exec struct {
	resuming *resumingExec // if it is not nil, the other fields are unused

	stream  musterv1grpc.SystemService_ExecClient
	cancel  context.CancelFunc
	sending sync.Mutex
	unacked chan struct{}               // one element for each frame of input that is in flight
	frames  chan *musterv1.ExecResponse // has room for all that may be in flight
	ended   chan struct{}
	err     error // set before ended is closed
}

// Exec starts a command beside a rank, or beside all ranks of a world. ctx bounds only the start.
// The call is not repeated if a command may have started. Call Close in the end.
func (c *Cluster) Exec(ctx context.Context, start *musterv1.ExecStart) (*Exec, error) {
	if c.client.leader.address() == "" {
		_, _ = c.client.findLeader(ctx, anyLeader) // a server that hangs would use up the only attempt
	}
	start = proto.CloneOf(start)
	if start != nil {
		start.Resumable = true
	}
	first, err := do(ctx, c.client, call{op: "exec", once: true, unlimited: true},
		func(ctx context.Context, conn grpc.ClientConnInterface) (*execCall, error) {
			return c.client.callExec(ctx, conn, start)
		})
	if err != nil {
		return nil, err
	}
	if first.generation != 0 {
		return &Exec{resuming: newResumingExec(c.client, start, first)}, nil
	}
	e := &Exec{
		stream: first.stream, cancel: first.cancel, unacked: make(chan struct{}, execWindow), ended: make(chan struct{}),
		frames: make(chan *musterv1.ExecResponse, MaxExecParallel*(execWindow+1)),
	}
	go e.receive()
	return e, nil
}

// execCall is a call that the leader has accepted.
type execCall struct {
	stream     musterv1grpc.SystemService_ExecClient
	cancel     context.CancelFunc
	generation uint64 // as in ExecResponse
}

// callExec returns a call that outlives ctx.
func (c *Client) callExec(ctx context.Context, conn grpc.ClientConnInterface, q *musterv1.ExecStart) (_ *execCall, err error) {
	running, cancel := context.WithCancel(c.ctx)
	stop := context.AfterFunc(ctx, cancel)
	defer func() {
		if !stop() && err == nil {
			err = status.FromContextError(ctx.Err()).Err()
		}
		if err != nil {
			cancel()
		}
	}()
	stream, err := newSystem(conn).Exec(running)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNotConnected, err)
	}
	if err := stream.Send(&musterv1.ExecRequest{Body: &musterv1.ExecRequest_Start{Start: q}}); err != nil && !errors.Is(err, io.EOF) {
		return nil, &final{err: err}
	}
	accepted, err := stream.Recv()
	isFull := rpcstatus.Refusal(err).GetReason() == musterv1.Reason_REASON_FULL
	if isFull && q.GetResume() == nil { // other commands may run for days
		return nil, &final{err: err}
	}
	return &execCall{stream, cancel, accepted.GetGeneration()}, err
}

// receive always reads, so that a caller that does not call Next holds up no server.
func (e *Exec) receive() {
	defer close(e.ended)
	defer close(e.frames)
	defer e.cancel()
	for {
		r, err := e.stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			e.err = io.EOF
			return
		case err != nil:
			e.err = execError(err)
			return
		case r.GetOutput() != nil && len(e.frames) == cap(e.frames):
			e.err = errors.New("exec: the server has sent more output than it has credits for")
			return
		case r.GetOutput() != nil:
			e.frames <- r
		case r.GetCredit() && len(e.unacked) > 0:
			<-e.unacked
		}
	}
}

func execError(err error) error {
	failed := &Error{Op: "exec", Refusal: rpcstatus.Refusal(err), Attempts: 1, causes: []error{err}}
	if failed.Refusal == nil && status.Code(err) != codes.Canceled {
		failed.causes = []error{errors.New("the connection to the leader was lost, which ends the command"), err}
	}
	return failed
}

// Next returns the next frame of output, and its rank. The last frame of each rank has its exit.
// After all of these, the error is io.EOF. Any other error of the cluster has ended the commands.
// They block while nobody calls Next.
func (e *Exec) Next(ctx context.Context) (rank uint32, output *musterv1.ExecOutput, err error) {
	if e.resuming != nil {
		return e.resuming.next(ctx)
	}
	select {
	case r, more := <-e.frames:
		if !more {
			return 0, nil, e.err
		}
		_ = e.send(&musterv1.ExecRequest{Body: &musterv1.ExecRequest_CreditForRank{CreditForRank: r.GetRank()}}) // receive gets the reason
		return r.GetRank(), r.GetOutput(), nil
	case <-ctx.Done():
		return 0, nil, contextError(ctx)
	}
}

// Write sends standard input to the command. It blocks while the command does not read. Commands
// beside all ranks take no input.
func (e *Exec) Write(p []byte) (n int, err error) {
	for frame := range slices.Chunk(p, maxExecFrame) {
		if err := e.input(&musterv1.ExecInput{Body: &musterv1.ExecInput_Stdin{Stdin: bytes.Clone(frame)}}); err != nil {
			return n, err
		}
		n += len(frame)
	}
	return n, nil
}

// CloseInput ends the standard input. In a terminal it types Ctrl-D.
func (e *Exec) CloseInput() error {
	return e.input(&musterv1.ExecInput{Body: &musterv1.ExecInput_End{End: true}})
}

// Resize changes the size of the command's terminal, after the input that was sent before.
func (e *Exec) Resize(size *musterv1.WindowSize) error {
	return e.input(&musterv1.ExecInput{Body: &musterv1.ExecInput_Size{Size: size}})
}

func (e *Exec) input(frame *musterv1.ExecInput) error {
	if e.resuming != nil {
		return e.resuming.input.write(frame)
	}
	select {
	case e.unacked <- struct{}{}:
		return e.send(&musterv1.ExecRequest{Body: &musterv1.ExecRequest_Input{Input: frame}})
	case <-e.ended:
		return ErrExecEnded
	}
}

func (e *Exec) send(q *musterv1.ExecRequest) error {
	e.sending.Lock()
	defer e.sending.Unlock()
	if e.stream.Send(q) != nil {
		return ErrExecEnded
	}
	return nil
}

// Close ends the commands that still run, with all their processes. It does not wait for that, and
// at most two seconds for a leader to hear of it.
func (e *Exec) Close() {
	if e.resuming != nil {
		e.resuming.close()
		return
	}
	e.cancel()
	<-e.ended
}
