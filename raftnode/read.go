package raftnode

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// ReadBarrier returns when this node has applied every entry that was committed before the call. A
// Node.Read after it is linearizable. Errors: ErrNotLeader, ErrNotServing, or the cause of ctx.
func (t *Term) ReadBarrier(ctx context.Context) error {
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	// The index must come first, because another leader could commit entries after the proof.
	index := t.node.raft.Load().CommitIndex()
	if hook := t.node.cfg.afterReadIndex; hook != nil {
		hook()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })()

	if err := t.verifier.join(ctx, t.node); err != nil {
		return err
	}
	// If the node has lost and regained leadership, the proof succeeds, but the index is old.
	if t.node.raft.Load().CurrentTerm() != t.number {
		return fmt.Errorf("%w: the term has changed", ErrNotLeader)
	}
	if err := t.node.applier.index.wait(ctx, index); err != nil {
		return err
	}
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	return nil
}

// verifyLeadership proves that this node leads: a majority of the voters has accepted a message
// sent after the call. Raft's own check also counts earlier messages, and servers without a vote.
func (n *Node) verifyLeadership() error {
	r := n.raft.Load()
	round := r.transport.BeginRound()
	for first := true; ; first = false {
		if err := r.result(r.VerifyLeader()); err != nil {
			return fmt.Errorf("%w: %w", ErrNotLeader, err)
		}
		if n.hasMajority(r, round) {
			return nil
		}
		if !first { // only servers without a vote respond; soon the lease ends
			n.sleep(time.Millisecond)
			if n.ctx.Err() != nil {
				return ErrNotServing
			}
		}
	}
}

// hasMajority reports whether most voters, with this node, accepted a message since a round began.
func (n *Node) hasMajority(r *engine, round uint64) bool {
	self := n.storage.Identity().ServerID
	voters, accepted := n.voters(), 0
	for _, id := range voters {
		if _, last := r.transport.LastAck(id); id == self || last >= round {
			accepted++
		}
	}
	return accepted > len(voters)/2
}

// verifier lets readers share proofs of leadership. Readers that arrive during a proof share the
// next one, because the current one began before they read the commit index.
type verifier struct {
	verify func() error

	mu      sync.Mutex
	running bool
	next    *proof
}

type proof struct {
	done chan struct{}
	err  error
}

// join waits for the next proof and returns its error, or the cause of ctx.
func (v *verifier) join(ctx context.Context, n *Node) error {
	v.mu.Lock()
	if v.next == nil {
		v.next = &proof{done: make(chan struct{})}
	}
	mine := v.next
	if !v.running {
		v.running = n.spawn(v.run)
	}
	running := v.running
	v.mu.Unlock()
	if !running {
		return ErrNotServing
	}
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (v *verifier) run() {
	for {
		v.mu.Lock()
		p := v.next
		v.next = nil
		if p == nil {
			v.running = false
			v.mu.Unlock()
			return
		}
		v.mu.Unlock()
		p.err = v.verify()
		close(p.done)
	}
}
