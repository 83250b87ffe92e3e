package raftnode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// pendingEntry is an entry in flight.
type pendingEntry struct {
	term   *Term
	since  time.Time
	group  []*proposal // the first commands of the entry
	added  int         // number of commands that the Sealer added after them
	settle func([]*musterv1.Outcome, error)
	once   sync.Once

	hasChunk bool // of a restore
}

// seal builds entries and hands them to Raft until the term ends. While entries are in flight, the
// next group grows. So a lone proposal is sent at once, and many are sent together.
func (t *Term) seal(s Sealer) {
	defer close(t.sealed)
	for {
		select {
		case t.slots <- struct{}{}:
		case <-t.ctx.Done():
			return
		}
		for sent := false; !sent; {
			select {
			case <-t.wake:
			case <-t.ctx.Done():
				return
			}
			sent = t.sealEntry(s)
		}
	}
}

// sealEntry builds one entry and hands it to Raft. It returns false if there was nothing to send.
func (t *Term) sealEntry(s Sealer) bool {
	group, size, ok := t.nextGroup()
	if !ok {
		return false
	}
	e := &musterv1.Entry{Format: entryFormat, RaftTerm: t.number, Committed: t.node.raft.Load().CommitIndex()}
	for _, p := range group {
		e.Commands = append(e.Commands, p.command)
	}
	p := &pendingEntry{term: t, group: group, hasChunk: slices.ContainsFunc(group, (*proposal).isChunk)}
	p.settle = s.Seal(e, max(maxEntry-maxProposals, maxEntry-size))
	p.added = len(e.Commands) - len(group)
	if len(e.Commands) == 0 {
		t.finishBuilding(nil)
		p.finish(nil, nil)
		return false
	}
	data, err := proto.Marshal(e)
	if err != nil {
		t.finishBuilding(nil)
		p.finish(nil, fmt.Errorf("%w: encode the entry: %w", ErrNotApplied, err))
		return false
	}
	p.since = time.Now()
	t.finishBuilding(p)
	t.node.cfg.Observer.Sealed(len(e.Commands), len(data))
	t.node.apply(p, data)
	return true
}

// nextGroup takes the proposals for an entry from the queue. It returns false if none may be
// sealed.
func (t *Term) nextGroup() (group []*proposal, size int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.paused || t.ended != nil {
		return nil, 0, false
	}
	wantsMore := len(t.queue) < t.proposalsInFlight() || t.awaitsJoins()
	awaitsProposals := wantsMore && t.queueBytes < maxProposals
	t.held = awaitsProposals || t.ordinaryInFlight() >= maxPending
	if t.held {
		return nil, 0, false
	}
	n := 0
	for n < len(t.queue) && (n == 0 || size+t.queue[n].size <= maxProposals) {
		size += t.queue[n].size
		n++
	}
	group = t.queue[:n:n]
	t.queue = t.queue[n:]
	t.queueBytes -= size
	t.building, t.joinBatch = true, joinBatch{}
	if len(t.queue) > 0 {
		t.Poke()
	} else {
		t.queue = nil
	}
	return group, size, true
}

// proposalsInFlight is how many proposals must be queued before another entry is sent, unless it is
// full. An entry costs CPU time on every node whatever its size, so fewer and larger entries give
// more throughput (an eighth more joins in BenchmarkGroupCommit). The Sealer's own commands wait,
// too, at most until nothing is in flight. Called with mu held.
func (t *Term) proposalsInFlight() (n int) {
	for _, p := range t.pending {
		n += len(p.group)
	}
	return n
}

// ordinaryInFlight counts the entries in flight without a chunk of a restore. Called with mu held.
func (t *Term) ordinaryInFlight() (n int) {
	for _, p := range t.pending {
		if !p.hasChunk {
			n++
		}
	}
	return n
}

func (p *proposal) isChunk() bool { return p.command.GetRestoreChunk() != nil }

// finishBuilding ends the building of an entry; p is nil if there is nothing to send.
func (t *Term) finishBuilding(p *pendingEntry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.building = false
	if p != nil {
		t.pending = append(t.pending, p)
	}
	t.checkIdle()
}

// release frees the slot of an entry that is no longer in flight.
func (t *Term) release(p *pendingEntry) {
	t.mu.Lock()
	t.expectJoins(p)
	t.pending = slices.DeleteFunc(t.pending, func(q *pendingEntry) bool { return q == p })
	t.checkIdle()
	held := t.held
	t.mu.Unlock()
	<-t.slots
	if held {
		t.Poke()
	}
}

// finish returns the outcomes, or the error, to all callers of the entry. It has an effect only
// once.
func (p *pendingEntry) finish(outcomes []*musterv1.Outcome, err error) {
	p.once.Do(func() {
		if commands := len(p.group) + p.added; err == nil && len(outcomes) != commands {
			err = fmt.Errorf("%w: applied, but the state machine returned %d outcomes for %d commands", ErrOutcomeUnknown, len(outcomes), commands)
		}
		for i, proposal := range p.group {
			if err != nil {
				proposal.result <- result{err: err}
			} else {
				proposal.result <- result{outcome: outcomes[i]}
			}
		}
		switch {
		case p.settle == nil:
		case err != nil:
			p.settle(nil, err)
		default:
			p.settle(outcomes[len(p.group):], nil)
		}
	})
}

// apply hands an entry to Raft, which keeps the order of the calls. It does not wait.
func (n *Node) apply(p *pendingEntry, data []byte) {
	n.pendingMu.Lock()
	n.pending[p] = struct{}{}
	n.pendingMu.Unlock()
	r := n.raft.Load()
	future := r.Apply(data, enqueueTimeout)
	n.spawn(func() {
		outcomes, err := r.outcomesOf(future)
		if err == nil {
			n.cfg.Observer.Committed(time.Since(p.since))
		}
		n.pendingMu.Lock()
		delete(n.pending, p)
		n.pendingMu.Unlock()
		p.term.release(p)
		p.finish(outcomes, err)
	})
}

// failPending finishes all entries in flight with an unknown outcome, because Raft does not answer.
func (n *Node) failPending(why string) {
	n.pendingMu.Lock()
	pending := slices.Collect(maps.Keys(n.pending))
	n.pendingMu.Unlock()
	for _, p := range pending {
		p.finish(nil, fmt.Errorf("%w: the node gave no answer: %s", ErrOutcomeUnknown, why))
	}
}

// outcomesOf waits until an entry has been applied.
func (e *engine) outcomesOf(future raft.ApplyFuture) ([]*musterv1.Outcome, error) {
	if err := e.result(future); err != nil {
		return nil, applyError(err)
	}
	res := future.Response().(*applied)
	switch {
	case res.err != nil:
		// Other nodes may be able to apply it.
		return nil, fmt.Errorf("%w: committed, but this node has parked", ErrOutcomeUnknown)
	case res.dropped:
		return nil, fmt.Errorf("%w: the entry was sealed in another term or epoch, and dropped", ErrNotApplied)
	}
	return res.outcomes, nil
}

// applyError translates an error of raft.Apply.
func applyError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return fmt.Errorf("%w: %w", ErrNotApplied, ErrNotLeader)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: Raft is busy, most likely with its disk: %w", ErrNotApplied, err)
	}
	// After lost leadership, a failed write or a shutdown, the entry may be in some node's log.
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}
