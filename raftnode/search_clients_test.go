package raftnode_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"time"

	"muster/cmd/testing/ledger"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

// The state machine counts writes. Each write has a number, and its outcome is the count that it
// has produced. Clients call every process that believes that it leads. The checks are:
//
//	apply  each node applies the committed entries in order, once each
//	write  a write takes effect at most once, and only in its term; its caller learns the truth
//	read   a read sees at least the count that any call had returned before the read began
//
// All nodes apply one log, and the count only grows. So these make the calls linearizable.
// A stale read needs a rare coincidence, so one more check requires what rules it out:
//
//	barrier  a read sees all earlier commits, and a majority follows its leader meanwhile

// callHistory is what all clients have done.
type callHistory struct {
	writes   []*clientWrite // by number
	returned uint64         // the greatest count that a call has returned
}

type clientWrite struct {
	term      uint64
	floor     uint64 // the count that had been returned when it began
	count     uint64 // that it has produced; 0 until it is applied
	isRefused bool   // its caller got ErrNotApplied
}

// tally is the state.
type tally struct {
	Index uint64 // of the last applied entry
	Count uint64
}

func (t tally) WriteTo(w io.Writer) (int64, error) {
	return int64(binary.Size(t)), binary.Write(w, binary.BigEndian, t)
}

func decodeTally(r io.Reader) (t tally, err error) {
	err = binary.Read(r, binary.BigEndian, &t)
	return t, err
}

// searchMachine is the state machine of a process. The run's mutex guards its state. Clients do not
// use Node.Read, whose mutex would stop virtual time while Apply pauses.
type searchMachine struct {
	process *searchProcess
	state   tally
}

func (m *searchMachine) Apply(index, term uint64, e *musterv1.Entry) ([]*musterv1.Outcome, bool, error) {
	p, r := m.process, m.process.run
	p.pause(0.03)
	r.mu.Lock()
	defer r.mu.Unlock()
	outcomes := make([]*musterv1.Outcome, len(e.Commands))
	if !p.isAlive() {
		return outcomes, false, nil
	}
	entry := r.ledger.Entry(p.name, index, term)
	r.note("%s applies %v", p.name, entry)
	r.ledger.Commit(p.name, entry)
	if m.state.Index != entry.Previous.LastCommand {
		r.fail("apply", "%s applies %v after %d, and not after %d", p.name, entry, m.state.Index, entry.Previous.LastCommand)
	}
	m.state.Index = index
	switch {
	case e.Commands[0].GetTermStart() != nil:
		return outcomes, false, nil
	case e.RaftTerm != term:
		r.reach(sealOutdated)
		return nil, true, nil
	case len(e.Commands) > 1:
		r.reach(groupCommitted)
	}
	for i, c := range e.Commands {
		m.applyWrite(c, term)
		outcomes[i] = &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: &musterv1.Refusal{Number: m.state.Count}}}
	}
	return outcomes, false, nil
}

func (m *searchMachine) applyWrite(c *musterv1.Command, term uint64) {
	r := m.process.run
	number, _ := strconv.Atoi(textOf(c))
	w := r.calls.writes[number]
	m.state.Count++
	isRepeated := w.count != 0 && w.count != m.state.Count
	if isRepeated || w.isRefused || w.term != term || m.state.Count <= w.floor {
		r.fail("write", "%s applies the write %+v in term %d, with the count %d", m.process.name, *w, term, m.state.Count)
	}
	w.count = m.state.Count
}

func (m *searchMachine) read() (state tally) {
	m.process.run.locked(func() { state = m.state })
	return state
}

func (m *searchMachine) Digest() (digest [32]byte) {
	binary.BigEndian.PutUint64(digest[:], m.read().Count)
	return digest
}

func (m *searchMachine) Freeze() (raftnode.Frozen, error) { return m.read(), nil }

func (m *searchMachine) Decode(r io.Reader) (func(), error) {
	m.process.pause(0.3)
	state, err := decodeTally(r)
	return func() { m.process.run.locked(func() { m.state = state }) }, err
}

// Seal adds nothing to an entry, but may delay it beyond the end of its term.
func (p *searchProcess) Seal(*musterv1.Entry, int) func([]*musterv1.Outcome, error) {
	p.pause(0.05)
	return nil
}

func (p *searchProcess) followTerms() {
	for {
		select {
		case <-p.life.Done():
			return
		case t := <-p.node.Terms():
			t.Begin(p)
			p.term.Store(t)
			p.run.clients.Go(func() { p.callDuring(t) })
		}
	}
}

func (p *searchProcess) callDuring(t *raftnode.Term) {
	r := p.run
	for ; t.Context().Err() == nil && p.isAlive(); time.Sleep(r.around(r.callGap)) {
		switch {
		case !r.faulty.Load():
		case r.chance(0.4):
			r.clients.Go(func() { p.read(t) })
		default:
			for range oneOf(r.dice, 1, 1, 2, 6) {
				wait := p.submit(t)
				r.clients.Go(func() { wait() })
			}
		}
	}
}

// submit begins a write. The returned function waits, and reports whether it is acknowledged.
func (p *searchProcess) submit(t *raftnode.Term) (wait func() bool) {
	r := p.run
	w, number := &clientWrite{term: t.Number()}, 0
	r.locked(func() {
		w.floor, number = r.calls.returned, len(r.calls.writes)
		r.calls.writes = append(r.calls.writes, w)
	})
	ctx, cancel := context.WithTimeout(p.life, oneOf(r.dice, 20*time.Millisecond, time.Second, time.Second))
	result := t.Submit(ctx, line(strconv.Itoa(number)))
	return func() bool {
		defer cancel()
		outcome, err := result()
		return p.checkOutcome(w, outcome.GetRefusal().GetNumber(), err)
	}
}

func (p *searchProcess) checkOutcome(w *clientWrite, count uint64, err error) (isAcknowledged bool) {
	r := p.run
	r.mu.Lock()
	defer r.mu.Unlock()
	if !p.isAlive() || errors.Is(err, raftnode.ErrOutcomeUnknown) {
		return false
	}
	w.isRefused = err != nil
	if count != w.count || w.isRefused != (count == 0) {
		r.fail("write", "%s returns the count %d and the error %v for the write %+v", p.name, count, err, *w)
	}
	if w.isRefused {
		return false
	}
	r.reach(writeAcknowledged)
	r.calls.returned = max(r.calls.returned, count)
	return true
}

func (p *searchProcess) read(t *raftnode.Term) {
	r := p.run
	ctx, cancel := context.WithTimeout(p.life, 2*time.Second)
	defer cancel()
	var floor uint64
	var committed *ledger.Entry
	r.locked(func() { floor, committed = r.calls.returned, r.ledger.Committed })
	began := time.Now()
	err := t.ReadBarrier(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || !p.isAlive() {
		return
	}
	count := p.machine.state.Count
	if count < floor {
		r.fail("read", "%s reads the count %d, but %d was returned before the read began %v ago", p.name, count, floor, time.Since(began))
	}
	if applied := p.machine.state.Index; applied < committed.LastCommand {
		r.fail("barrier", "%s reads at the index %d, but %v was committed before", p.name, applied, committed)
	}
	if !r.ledger.Term(t.Number()).IsFollowedSince(began, committed) {
		r.fail("barrier", "%s reads in term %d, but no majority has followed it for %v", p.name, t.Number(), time.Since(began))
	}
	r.reach(readAnswered)
	r.calls.returned = max(r.calls.returned, count)
}
