package client

import (
	"bytes"
	"encoding/json"
	"io"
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

// ExecHeir is an ExecHandler that continues the commands of the process before this one. Unlike
// MemberConfig.Commands, it needs no second copy of their output in memory.
type ExecHeir interface {
	// FrozenCommands returns what Member.FreezeCommandsTo has written, or nil. It is called after a
	// join has succeeded, and the member closes the result.
	FrozenCommands() io.ReadCloser
}

// frozenCommand is read by other releases, from a JSON array. It needs no input: the caller sends
// that again.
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
	var all bytes.Buffer
	_, thaw, _ = m.FreezeCommandsTo(&all, save) // a buffer accepts every write
	return all.Bytes(), thaw
}

// FreezeCommandsTo is FreezeCommands for an ExecHeir. It writes one command at a time, and returns
// their number. They are also frozen after an error, which is that of w.
func (m *Member) FreezeCommandsTo(w io.Writer, save func(*Command) ([]byte, bool)) (n int, thaw func(), err error) {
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
	all := arrayWriter{to: w}
	for left := len(kept.byKey); left > 0; left-- {
		select {
		case c := <-still:
			c.freeze(save, &all)
		case <-time.After(freezeTimeout):
			left = 0
		}
	}
	all.end()
	thaw = func() {
		close(thawed)
		kept.mu.Unlock()
	}
	return all.elements, thaw, all.err
}

// freeze adds the command to an array, unless it has ended or save leaves it out.
func (c *Command) freeze(save func(*Command) ([]byte, bool), all *arrayWriter) {
	order, err := proto.Marshal(c.Order)
	if err != nil || c.ctx.Err() != nil {
		return
	}
	f := frozenCommand{Order: order, Finished: c.kept.finished.Load()}
	if !f.Finished {
		var ok bool
		if f.Handler, ok = save(c); !ok {
			return
		}
	}
	s := c.kept.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	f.Output, f.Acked, f.Consumed = s.out.Bytes(), s.acked, s.consumed
	all.add(f)
}

// arrayWriter writes a JSON array element by element, and nothing for an empty one. It keeps the
// first error.
type arrayWriter struct {
	to       io.Writer
	elements int
	err      error
}

func (a *arrayWriter) add(element any) {
	if a.elements == 0 {
		a.write("[")
	} else {
		a.write(",")
	}
	a.elements++
	if a.err == nil {
		a.err = json.NewEncoder(a.to).Encode(element)
	}
}

func (a *arrayWriter) end() {
	if a.elements > 0 {
		a.write("]")
	}
}

func (a *arrayWriter) write(text string) {
	if a.err == nil {
		_, a.err = io.WriteString(a.to, text)
	}
}

// inherit continues the commands of MemberConfig.Commands, and those of an ExecHeir.
func (h *hosting) inherit(state []byte) {
	if _, offered := h.handler.(ExecHandler); !offered {
		return
	}
	h.inheritFrom(bytes.NewReader(state))
	if heir, ok := h.handler.(ExecHeir); ok {
		if frozen := heir.FrozenCommands(); frozen != nil {
			defer frozen.Close()
			h.inheritFrom(frozen)
		}
	}
}

// inheritFrom decodes one command at a time. Those that it cannot read are lost.
func (h *hosting) inheritFrom(state io.Reader) {
	all := json.NewDecoder(state)
	if first, _ := all.Token(); first != json.Delim('[') {
		return
	}
	for all.More() {
		var frozen frozenCommand
		if all.Decode(&frozen) != nil {
			return
		}
		if c := (&Command{Order: &musterv1.ExecSpawn{}}); proto.Unmarshal(frozen.Order, c.Order) == nil {
			h.mu.Lock()
			c.Rank = h.runs[c.Order.GetOrder()]
			h.mu.Unlock()
			h.keep(c, frozen)
		}
	}
}
