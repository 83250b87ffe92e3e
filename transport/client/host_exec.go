package client

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// ExecHandler is a HostHandler that runs commands beside its ranks. Its host gets them only if it
// offers the feature "exec". With "resume" they outlast its session.
type ExecHandler interface {
	// Exec runs a command, and returns when it has ended and its output is written. It must end the
	// command when ctx ends: then the caller or the session has gone. Each call has a goroutine of its
	// own. A command reaches the handler once, and only while the host's lease is valid.
	// If the leader has ended a command that can resume, the cause of ctx is ErrExecEnded.
	Exec(ctx context.Context, c *Command) *musterv1.ExecExit
}

// Command is what a caller wants to run beside a rank. Safe for concurrent use.
type Command struct {
	// Rank was running when the command arrived. It may be nil with Inherited.
	Rank *Rank
	// Order describes the command. It must not be changed.
	Order *musterv1.ExecSpawn
	// Inherited is what an earlier process has saved of the command, which then runs already: see
	// Member.FreezeCommands.
	Inherited []byte

	kept *keptCommand // nil unless it can resume

	id      uint64
	ctx     context.Context
	cancel  context.CancelFunc
	startBy time.Time // by Client.now
	reports chan<- *musterv1.ExecReport
	input   chan *musterv1.ExecInput
	reading chan struct{} // has an element during Input
	unacked chan struct{} // one element for each frame of output that is in flight
}

// StartWithin is Rank.StartWithin for the command.
func (c *Command) StartWithin() time.Duration { return c.startBy.Sub(c.Rank.host.member.client.now()) }

// Input waits for the next frame from the caller, who is blocked while nobody calls it. The error
// means that the command has ended, or must end.
func (c *Command) Input() (*musterv1.ExecInput, error) {
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	frame, err := c.Peek()
	if err == nil {
		c.Step(c.Consume)
	}
	return frame, err
}

// Peek is Input, but a later process gets the frame again unless Consume was called. Only one
// goroutine may use the two, in turn.
func (c *Command) Peek() (*musterv1.ExecInput, error) {
	if c.kept != nil {
		frame := &musterv1.ExecInput{}
		return frame, c.kept.stream.await(frame)
	}
	select {
	case frame := <-c.input:
		return frame, c.report(&musterv1.ExecReport{Body: &musterv1.ExecReport_Credit{Credit: true}})
	case <-c.ctx.Done():
		return nil, ErrExecEnded
	}
}

// Stdout returns the standard output of the caller. Writes block while the caller does not read.
// Errors are as in Input.
func (c *Command) Stdout() io.Writer { return commandOutput{c, false} }

// Stderr is Stdout for the standard error.
func (c *Command) Stderr() io.Writer { return commandOutput{c, true} }

type commandOutput struct {
	*Command
	stderr bool
}

func (o commandOutput) Write(p []byte) (n int, err error) {
	for data := range slices.Chunk(p, maxExecFrame) {
		if err := o.AwaitRoom(); err != nil {
			return n, err
		}
		if o.Step(func() { err = o.Put(data, o.stderr) }); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}

// Put sends at most 16 KiB of output. Call it after AwaitRoom, and within Step.
func (c *Command) Put(data []byte, stderr bool) error {
	frame := &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Stdout{Stdout: data}}
	if stderr {
		frame.Body = &musterv1.ExecOutput_Stderr{Stderr: data}
	}
	if c.kept != nil {
		return c.kept.stream.put(frame)
	}
	select {
	case c.unacked <- struct{}{}:
		return c.report(&musterv1.ExecReport{Body: &musterv1.ExecReport_Output{Output: proto.CloneOf(frame)}})
	case <-c.ctx.Done():
		return ErrExecEnded
	}
}

// report waits for the session, which takes one report at a time between its other work.
func (c *Command) report(r *musterv1.ExecReport) error {
	r.Id = c.id
	select {
	case c.reports <- r:
		return nil
	case <-c.ctx.Done():
		return ErrExecEnded
	}
}

// exitReport returns a report that a leader accepts. It would end the session for another one.
func exitReport(id uint64, e *musterv1.ExecExit) *musterv1.ExecReport {
	const maxCode, maxSignal = 255, 64
	exit := &musterv1.ExecExit{
		Code: min(e.GetCode(), maxCode), Signal: min(e.GetSignal(), maxSignal), Failure: shortCause(errors.New(e.GetFailure())),
		Aborted: e.GetAborted(),
	}
	output := &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Exit{Exit: exit}}
	return &musterv1.ExecReport{Id: id, Body: &musterv1.ExecReport_Output{Output: output}}
}

// exec handles an order about a command. It never waits for the command.
func (s *session) exec(o *musterv1.ExecOrder) {
	c := s.commands[o.GetId()]
	switch {
	case s.member.host == nil:
	case o.GetFind() != nil && !s.member.host.kept.has(o.GetFind()):
		const lost = "its host no longer has the command: the agent has restarted, or the caller was away for too long"
		s.sendExecReport(exitReport(o.GetId(), &musterv1.ExecExit{Aborted: true, Failure: lost}))
	case o.GetSpawn().GetClaim() != nil && s.member.host.kept.has(o.GetSpawn().GetClaim()): // from an earlier session
	case c == nil && o.GetSpawn() != nil:
		if err := s.spawnCommand(o.GetId(), o.GetSpawn()); err != nil {
			s.sendExecReport(exitReport(o.GetId(), &musterv1.ExecExit{Aborted: true, Failure: err.Error()}))
		}
	case c == nil: // it has just ended
	case o.GetCancel():
		s.forgetCommand(c.id)
	case o.GetInput() != nil && len(c.input) < cap(c.input):
		c.input <- o.GetInput()
	case o.GetCredit() && len(c.unacked) > 0:
		<-c.unacked
	}
}

func (s *session) spawnCommand(id uint64, order *musterv1.ExecSpawn) error {
	h := s.member.host
	handler, offered := h.handler.(ExecHandler)
	h.mu.Lock()
	rank := h.runs[order.GetOrder()]
	runs := rank != nil && rank.started && rank.exit == nil
	h.mu.Unlock()
	switch {
	case !offered:
		return errors.New("its host does not offer exec")
	case !s.mayObey():
		return errors.New("the lease of its host had ended when the command arrived; try again")
	case !runs:
		return errors.New("it has ended")
	}
	c := &Command{Rank: rank, Order: order}
	if err := h.budget.checkRoom(c.owner()); err != nil {
		return err
	}
	if order.GetClaim() != nil {
		h.keep(c, frozenCommand{})
		return nil
	}
	c.id, c.reports, c.reading = id, s.execReports, make(chan struct{}, 1)
	c.input, c.unacked = make(chan *musterv1.ExecInput, execWindow), make(chan struct{}, execWindow)
	c.ctx, c.cancel = context.WithCancel(s.stream.Context())
	c.startBy, _ = s.member.leaseEnd()
	s.commands[id] = c
	account := h.budget.open(c.owner())
	account.hold(execWindow * maxExecFrame) // its input has a fixed window, and it keeps no output
	go func() {
		defer account.close()
		_ = c.report(exitReport(id, handler.Exec(c.ctx, c)))
	}()
	return nil
}

func (s *session) sendExecReport(r *musterv1.ExecReport) {
	if r.GetOutput().GetExit() != nil {
		s.forgetCommand(r.GetId())
	}
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Exec{Exec: r}})
}

func (s *session) forgetCommand(id uint64) {
	if c := s.commands[id]; c != nil {
		c.cancel()
		delete(s.commands, id)
	}
}
