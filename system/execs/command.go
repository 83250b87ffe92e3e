package execs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// returnTimeout is how long a command waits for a host without a session, which is how all hosts
	// are just after a change of the leader.
	returnTimeout = 2 * time.Second
	returnPoll    = 20 * time.Millisecond
)

var errHostCredit = errors.New("the host has broken the rules of flow control")

// command relays the frames of one rank. Its fields belong to the goroutine of run.
type command struct {
	call     *Call
	rank     uint32
	requests *inbox[*musterv1.ExecRequest]

	session *Session
	id      uint64
	// Frames that were passed on, and whose credits have not returned.
	input, output int
}

// run returns when the caller has consumed the exit, so that a caller that reads nothing starts no
// further commands. An error ends the call.
func (c *command) run(ctx context.Context) error {
	exit, err := c.execute(ctx)
	if err != nil {
		return err
	}
	if err := c.sendOutput(ctx, &musterv1.ExecOutput{Body: &musterv1.ExecOutput_Exit{Exit: exit}}); err != nil {
		return err
	}
	for c.output > 0 {
		select {
		case q := <-c.requests.messages:
			if q.GetInput() == nil {
				c.output--
			}
		case <-c.requests.overflowed:
			return ErrCredit
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func aborted(format string, args ...any) *musterv1.ExecExit {
	return &musterv1.ExecExit{Aborted: true, Failure: fmt.Sprintf(format, args...)}
}

// execute runs the command on its host, and returns how it has ended.
func (c *command) execute(ctx context.Context) (*musterv1.ExecExit, error) {
	target := c.findHost(ctx)
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case target.Problem != "":
		return aborted("%s", target.Problem), nil
	case c.session == nil:
		return aborted("its host %s has no connection to the leader", target.Machine), nil
	}
	var reports *inbox[*musterv1.ExecReport]
	c.id, reports = c.session.open()
	defer c.session.close(c.id)
	spawn := c.call.cfg.spawn(target)
	var exit *musterv1.ExecExit
	err := c.session.send(ctx, &musterv1.ExecOrder{Id: c.id, Body: &musterv1.ExecOrder_Spawn{Spawn: spawn}})
	for exit == nil && err == nil {
		exit, err = c.step(ctx, reports)
	}
	if exit == nil {
		_ = c.session.send(context.WithoutCancel(ctx), &musterv1.ExecOrder{Id: c.id, Body: &musterv1.ExecOrder_Cancel{Cancel: true}})
	}
	switch {
	case errors.Is(err, errSessionEnded):
		return aborted("the command has ended with the session of host %s: its agent has ended or was cut off, or the leader has changed",
			target.Machine), nil
	case errors.Is(err, errHostCredit):
		return aborted("host %s has broken the rules of flow control", target.Machine), nil
	}
	return exit, err
}

func (cfg Config) spawn(target fsm.ExecTarget) *musterv1.ExecSpawn {
	return &musterv1.ExecSpawn{
		Order: target.Order, Command: cfg.Start.GetCommand(), Terminal: cfg.Start.GetTerminal(), Caller: cfg.Caller, NoInput: cfg.Start.GetAll(),
		Launch: cfg.Start.GetLaunch(), Ssh: cfg.Start.GetSsh(),
	}
}

// findHost sets the session, unless the target has a problem or its host does not return in time.
func (c *command) findHost(ctx context.Context) fsm.ExecTarget {
	for began := time.Now(); ; time.Sleep(returnPoll) {
		target := c.call.cfg.Target(c.rank)
		if target.Problem == "" {
			c.session = c.call.cfg.Session(target.Host)
		}
		if c.session != nil || target.Problem != "" || ctx.Err() != nil || time.Since(began) >= returnTimeout {
			return target
		}
	}
}

// step passes on one message, or returns the exit.
func (c *command) step(ctx context.Context, reports *inbox[*musterv1.ExecReport]) (*musterv1.ExecExit, error) {
	select {
	case r := <-reports.messages:
		return c.fromHost(ctx, r)
	case q := <-c.requests.messages:
		if err := c.fromCaller(ctx, q); !errors.Is(err, errSessionEnded) { // else the next step notices
			return nil, err
		}
		return nil, nil
	case <-c.session.ended:
		if len(reports.messages) > 0 { // the exit may be among them
			return c.fromHost(ctx, <-reports.messages)
		}
		return nil, errSessionEnded
	case <-reports.overflowed:
		return nil, errHostCredit
	case <-c.requests.overflowed:
		return nil, ErrCredit
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (c *command) fromHost(ctx context.Context, r *musterv1.ExecReport) (*musterv1.ExecExit, error) {
	switch output := r.GetOutput(); {
	case output.GetExit() != nil:
		return output.GetExit(), nil
	case output != nil && c.output < Window:
		return nil, c.sendOutput(ctx, output)
	case output == nil && c.input > 0:
		c.input--
		return nil, c.call.send(ctx, &musterv1.ExecResponse{Rank: c.rank, Body: &musterv1.ExecResponse_Credit{Credit: true}})
	}
	return nil, errHostCredit
}

func (c *command) fromCaller(ctx context.Context, q *musterv1.ExecRequest) error {
	switch input := q.GetInput(); {
	case input != nil && c.input < Window:
		c.input++
		return c.session.send(ctx, &musterv1.ExecOrder{Id: c.id, Body: &musterv1.ExecOrder_Input{Input: input}})
	case input == nil && c.output > 0:
		c.output--
		return c.session.send(ctx, &musterv1.ExecOrder{Id: c.id, Body: &musterv1.ExecOrder_Credit{Credit: true}})
	}
	return ErrCredit
}

func (c *command) sendOutput(ctx context.Context, o *musterv1.ExecOutput) error {
	c.output++
	return c.call.send(ctx, &musterv1.ExecResponse{Rank: c.rank, Body: &musterv1.ExecResponse_Output{Output: o}})
}
