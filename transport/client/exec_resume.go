package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

const (
	// execSilence is how long a leader may send nothing before the caller looks for another one.
	execSilence = 1500 * time.Millisecond
	// execCloseTimeout is how long Close waits for a leader. The search goes on after it.
	execCloseTimeout = 2 * time.Second
)

// resumingExec is an Exec that calls again when its call breaks.
type resumingExec struct {
	client    *Client
	start     *musterv1.ExecStart
	input     *execStream
	due, news chan struct{} // wake the sender, and next
	ended     chan struct{}

	mu       sync.Mutex
	open     map[uint32]*remoteCommand // by rank, until the exit is consumed
	nextRank uint32
	more     bool     // further ranks may follow
	credits  []uint32 // that are not sent yet
	closed   bool
	err      error // for next, after all that has arrived
}

type remoteCommand struct {
	ticket    *musterv1.ExecTicket
	stream    *execStream
	connected bool                 // in the present call
	lost      *musterv1.ExecOutput // the exit, if the stream has none
}

func newResumingExec(c *Client, start *musterv1.ExecStart, first *execCall) *resumingExec {
	e := &resumingExec{
		client: c, start: start, due: make(chan struct{}, 1), news: make(chan struct{}, 1), ended: make(chan struct{}),
		open: map[uint32]*remoteCommand{}, more: start.GetAll(),
	}
	if e.input = newExecStream(e.due); start.GetAll() {
		e.input.close()
	} else {
		e.open[start.Rank], e.nextRank = &remoteCommand{ticket: &musterv1.ExecTicket{Rank: start.Rank}, stream: e.input}, start.Rank+1
	}
	go func() {
		err := e.run(first)
		e.input.close()
		e.mu.Lock()
		defer e.mu.Unlock()
		e.err = err
		close(e.ended)
	}()
	return e
}

// run returns why the last call has ended.
func (e *resumingExec) run(present *execCall) error {
	for generation := present.generation; ; {
		began := time.Now()
		err := e.serve(present)
		switch {
		case errors.Is(err, io.EOF):
			return io.EOF
		case e.client.identity.doubtUnixLogin(err): // another token may help
		case rpcstatus.Refusal(err) != nil && !rpcstatus.Transient(err), e.client.ctx.Err() != nil:
			return execError(err)
		}
		e.client.learn(rpcstatus.Refusal(err))
		_ = sleep(e.client.ctx, firstPause-time.Since(began)) // in case each call breaks at once
		ctx, cancel := e.patience()
		present, err = do(ctx, e.client, call{op: "exec", read: true},
			func(ctx context.Context, conn grpc.ClientConnInterface) (*execCall, error) {
				if q := e.request(generation); q.Resume.More || len(q.Resume.Open) > 0 {
					return e.client.callExec(ctx, conn, q)
				}
				return nil, nil
			})
		cancel()
		switch {
		case errors.Is(err, context.DeadlineExceeded): // not wrapped: no deadline of the caller has passed
			return execError(fmt.Errorf("it has not returned within a minute: %v", err))
		case err != nil:
			return err
		case present == nil:
			return io.EOF
		}
	}
}

// patience bounds the search for a leader. Only a leader can tell that a lease has ended.
func (e *resumingExec) patience() (context.Context, context.CancelFunc) {
	if len(e.start.GetLease()) > 0 {
		return context.WithCancel(e.client.ctx)
	}
	return context.WithTimeout(e.client.ctx, execResumeTimeout)
}

// request begins another call.
func (e *resumingExec) request(generation uint64) *musterv1.ExecStart {
	e.mu.Lock()
	defer e.mu.Unlock()
	q := proto.CloneOf(e.start)
	q.Resume, e.credits = &musterv1.ExecResume{Generation: generation, NextRank: e.nextRank, More: e.more, End: e.closed}, nil
	for _, rank := range slices.Sorted(maps.Keys(e.open)) {
		c := e.open[rank]
		if c.connected = false; c.lost == nil {
			q.Resume.Open = append(q.Resume.Open, c.ticket)
		}
	}
	return q
}

// serve always reads, so that a caller that does not call Next holds up no server.
func (e *resumingExec) serve(present *execCall) error {
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer present.cancel()
	ctx, heard := present.stream.Context(), newActivity()
	helpers.Go(func() { e.send(present) })
	helpers.Go(func() {
		leader := e.client.leader.newest()
		for sleep(ctx, max(execSilence-time.Since(heard.at()), longestHang)) == nil {
			if time.Since(heard.at()) < execSilence {
				continue
			}
			if newest, _ := e.client.findLeaderShared(ctx, newestLeader); compareLeaders(newest, leader) > 0 {
				present.cancel()
			}
		}
	})
	for {
		r, err := present.stream.Recv()
		if err != nil {
			return err
		}
		heard.now()
		e.receive(r)
	}
}

func (e *resumingExec) receive(r *musterv1.ExecResponse) {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer nudge(e.news)
	switch body := r.GetBody().(type) {
	case *musterv1.ExecResponse_Ticket:
		t := body.Ticket
		if t.GetRank() >= e.nextRank {
			e.open[t.GetRank()], e.nextRank, e.more = &remoteCommand{ticket: t, stream: newExecStream(e.due)}, t.GetRank()+1, !t.GetLast()
		} else if c := e.open[t.GetRank()]; c != nil && len(t.GetKey()) > 0 {
			c.ticket, c.connected = t, true
			c.stream.rewind()
		}
	case *musterv1.ExecResponse_Segment:
		if c := e.open[body.Segment.GetRank()]; c != nil && c.lost == nil && c.stream.receive(body.Segment) != nil {
			c.lost = brokenExit()
		}
	case *musterv1.ExecResponse_Output:
		if c := e.open[r.GetRank()]; c != nil {
			c.lost = body.Output
			c.stream.close()
		}
	}
}

func brokenExit() *musterv1.ExecOutput {
	return exitReport(0, &musterv1.ExecExit{Aborted: true, Failure: errStreamBroken.Error()}).GetOutput()
}

// send leaves the reason of a failure to serve.
func (e *resumingExec) send(present *execCall) {
	for {
		messages, closed := e.unsent()
		if closed {
			_ = present.stream.CloseSend()
			return
		}
		for _, q := range messages {
			if present.stream.Send(q) != nil {
				return
			}
		}
		select {
		case <-e.due:
		case <-present.stream.Context().Done():
			return
		}
	}
}

func (e *resumingExec) unsent() (messages []*musterv1.ExecRequest, closed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, rank := range e.credits {
		messages = append(messages, &musterv1.ExecRequest{Body: &musterv1.ExecRequest_CreditForRank{CreditForRank: rank}})
	}
	e.credits = nil
	for rank, c := range e.open {
		if !c.connected {
			continue
		}
		if segment := c.stream.segment(); segment != nil {
			segment.Rank = rank
			messages = append(messages, &musterv1.ExecRequest{Body: &musterv1.ExecRequest_Segment{Segment: segment}})
		}
	}
	return messages, e.closed && (e.more || len(e.open) > 0) // otherwise the credits end the call
}

func (e *resumingExec) next(ctx context.Context) (uint32, *musterv1.ExecOutput, error) {
	for ctx.Err() == nil {
		if rank, frame, err := e.take(); frame != nil || err != nil {
			return rank, frame, err
		}
		select {
		case <-e.news:
		case <-e.ended:
		case <-ctx.Done():
		}
	}
	return 0, nil, contextError(ctx)
}

// take returns a frame that has arrived, if there is one.
func (e *resumingExec) take() (uint32, *musterv1.ExecOutput, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for rank, c := range e.open { // in random order, so that no rank starves
		frame := &musterv1.ExecOutput{}
		switch found, err := c.stream.peek(frame); {
		case err != nil:
			frame = brokenExit()
		case found:
			c.stream.consume()
		case c.lost != nil:
			frame = c.lost
		default:
			continue
		}
		if exit := frame.GetExit(); exit != nil {
			frame, e.credits = exitReport(0, exit).GetOutput(), append(e.credits, rank) // no leader has checked its form
			delete(e.open, rank)
			c.stream.close()
			nudge(e.due)
		}
		return rank, frame, nil
	}
	switch {
	case len(e.open) == 0 && !e.more:
		return 0, nil, io.EOF
	case e.closed:
		return 0, nil, ErrExecEnded
	}
	return 0, nil, e.err
}

func (e *resumingExec) close() {
	e.mu.Lock()
	e.closed = true
	e.mu.Unlock()
	e.input.close()
	nudge(e.due)
	nudge(e.news)
	select {
	case <-e.ended:
	case <-time.After(execCloseTimeout):
	}
}
