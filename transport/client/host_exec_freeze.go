package client

import (
	"bytes"
	"encoding/json"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// freezeTimeout is how long steps may take. One that reads from a dead mount never ends.
const freezeTimeout = 2 * time.Second

// Step calls f, but not while the command is frozen. A handler that passes its commands on to a
// later process makes each change in a step. f must return soon, and steps do not nest.
func (c *Command) Step(f func()) {
	if c.kept != nil {
		c.kept.steps.RLock()
		defer c.kept.steps.RUnlock()
	}
	f()
}

// AwaitRoom waits until Put would hold up no freeze. Errors are as in Input.
func (c *Command) AwaitRoom() error {
	if c.ctx.Err() != nil {
		return ErrExecEnded
	}
	if c.kept != nil {
		return c.kept.stream.awaitRoom()
	}
	return nil
}

// Consume ends the frame of Peek. Call it within Step.
func (c *Command) Consume() {
	if c.kept != nil {
		c.kept.stream.consume()
	}
}

// Finish is the last step of a command: it gives the exit that the handler is about to return.
func (c *Command) Finish(exit *musterv1.ExecExit) {
	c.Step(func() {
		if c.kept != nil && c.ctx.Err() == nil && !c.kept.finished.Swap(true) { // its caller must not take a cancellation for its own end
			_ = c.kept.stream.put(exitReport(0, exit).GetOutput())
		}
	})
}

// frozenCommand is read by later releases. It needs no input: the caller sends that again.
type frozenCommand struct {
	Order, Output, Handler []byte
	Acked, Consumed        uint64
	Finished               bool
}

// FreezeCommands holds up the commands of a host that can resume, and returns them for
// MemberConfig.Commands. The process must then replace itself, or call thaw.
//
// save is called for those that are not finished, between their steps. It returns their
// Command.Inherited, which is nil if they have not started, or false to leave them out.
func (m *Member) FreezeCommands(save func(*Command) ([]byte, bool)) (state []byte, thaw func()) {
	kept, thawed := &m.host.kept, make(chan struct{})
	kept.mu.Lock()
	still := make(chan *Command, len(kept.byKey))
	for _, c := range kept.byKey {
		go func() {
			c.kept.steps.Lock()
			defer c.kept.steps.Unlock()
			still <- c
			<-thawed
		}()
	}
	var all []frozenCommand
	for left := len(kept.byKey); left > 0; left-- {
		select {
		case c := <-still:
			if frozen, ok := c.freeze(save); ok {
				all = append(all, frozen)
			}
		case <-time.After(freezeTimeout):
			left = 0
		}
	}
	if len(all) > 0 {
		state, _ = json.Marshal(all) // it has only bytes and numbers
	}
	return state, func() {
		close(thawed)
		kept.mu.Unlock()
	}
}

func (c *Command) freeze(save func(*Command) ([]byte, bool)) (f frozenCommand, ok bool) {
	order, err := proto.Marshal(c.Order)
	if ok = err == nil && c.ctx.Err() == nil; ok && !c.kept.finished.Load() {
		f.Handler, ok = save(c)
	}
	s := c.kept.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	f.Order, f.Output, f.Acked, f.Consumed, f.Finished = order, bytes.Clone(s.out.Bytes()), s.acked, s.consumed, c.kept.finished.Load()
	return f, ok
}

// inherit continues frozen commands. Those that it cannot read are lost.
func (h *hosting) inherit(state []byte) {
	var all []frozenCommand
	if _, offered := h.handler.(ExecHandler); !offered || json.Unmarshal(state, &all) != nil {
		return
	}
	for _, frozen := range all {
		if c := (&Command{Order: &musterv1.ExecSpawn{}}); proto.Unmarshal(frozen.Order, c.Order) == nil {
			h.mu.Lock()
			c.Rank = h.runs[c.Order.GetOrder()]
			h.mu.Unlock()
			h.keep(c, frozen)
		}
	}
}
