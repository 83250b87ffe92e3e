package raftnode

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// termStartTimeout is how long a leader may take to commit its TermStart before it resigns.
	termStartTimeout = 5 * time.Second

	minResignPause = 250 * time.Millisecond
	maxResignPause = time.Second
)

// termKeeper publishes and ends the leadership terms of one Raft. Only the run goroutine uses it.
type termKeeper struct {
	n      *Node
	r      *engine
	term   *Term                  // the published term; nil without one
	starts <-chan termStartResult // of the TermStart in flight; nil without one
	retry  <-chan time.Time       // when to act again
	reason string                 // why the node resigns at the next retry; empty: it does not
	// resigned is closed when the transfer of a resignation has ended; nil without one.
	resigned <-chan struct{}
	// backoff precedes the next resignation. It grows, because nodes that all fail would otherwise
	// pass leadership around at full speed.
	backoff time.Duration
}

// resignation is a term whose leader cannot do its work.
type resignation struct {
	term   *Term
	reason string
}

// termStartResult is the Raft term of an applied TermStart, or why it was not applied.
type termStartResult struct {
	number uint64
	err    error
}

// lead publishes a Term whenever Raft elects this node, until the node stops or Raft must restart.
//
// It uses LeaderCh only, which has the latest change and never blocks Raft. If it yields true twice
// in a row, the node has lost leadership in between.
func (n *Node) lead() {
	k := &termKeeper{n: n, r: n.raft.Load()}
	defer k.endTerm(ErrNotServing)
	for {
		if hook := n.cfg.beforeEvent; hook != nil {
			hook(k.term)
		}
		select {
		case leads := <-k.r.LeaderCh():
			k.changeLeadership(leads)
		case res := <-k.starts:
			k.starts = nil
			k.publish(res)
		case <-k.resigned:
			k.resigned = nil
			if k.term == nil && k.retry == nil {
				k.retry = time.After(k.backoff)
			}
		case <-n.fenceChanged:
			k.checkFence()
		case <-k.retry:
			k.retry = nil
			if k.isLeader() {
				k.continueTerm()
			}
		case t := <-n.renewals:
			if t == k.term {
				k.endTerm(ErrNotLeader)
				k.proposeTermStart()
			}
		case res := <-n.resignations:
			if res.term == k.term {
				k.endTermAndResign(ErrNotLeader, res.reason)
			}
		case <-n.parked:
			k.endTermAndResign(ErrNotServing, "the node has parked")
		case <-n.outdated:
			if n.storage.Outdated() { // The signal may be older than this Raft.
				return
			}
		case <-n.ctx.Done():
			return
		}
	}
}

// changeLeadership ends the term and drops all that was pending for it. If the node leads now, it
// starts the next term.
func (k *termKeeper) changeLeadership(leads bool) {
	k.endTerm(ErrNotLeader)
	k.starts, k.retry, k.resigned = nil, nil, nil
	k.reason = ""
	if leads {
		k.n.elections.Add(1)
		k.proposeTermStart()
	}
}

// endTermAndResign ends the term with an error. If the node still leads, it resigns.
func (k *termKeeper) endTermAndResign(why error, reason string) {
	k.endTerm(why)
	if k.isLeader() {
		k.resign(reason)
	}
}

func (k *termKeeper) isLeader() bool { return k.r.State() == raft.Leader }

// endTerm ends the published term. When it returns, no entry of the term can reach Raft.
func (k *termKeeper) endTerm(why error) {
	if k.term == nil {
		return
	}
	if k.term.hasBegun() {
		k.backoff = 0
	}
	k.n.term.CompareAndSwap(k.term, nil)
	k.term.end(why)
	k.term.waitSealed()
	k.term = nil
}

// checkFence ends the term while the disk is at fault. A node that still leads then starts another.
func (k *termKeeper) checkFence() {
	switch {
	case !k.n.fence.MayLead():
		k.endTerm(ErrNotServing)
		k.n.failPending("its disk hangs or refuses writes")
	case k.term == nil && k.starts == nil && k.resigned == nil && k.isLeader():
		k.proposeTermStart()
	}
}

func (k *termKeeper) proposeTermStart() {
	k.retry = nil
	if k.n.applier.problem() != "" {
		k.resign("the node has parked")
		return
	}
	if !k.n.fence.MayLead() {
		return // checkFence continues
	}
	data, err := k.n.encodeTermStart()
	if err != nil {
		k.resign(err.Error())
		return
	}
	results := make(chan termStartResult, 1)
	k.starts = results
	k.retry = time.After(termStartTimeout)
	k.n.spawn(func() {
		future := k.r.Apply(data, enqueueTimeout)
		outcomes, err := k.r.outcomesOf(future)
		if err == nil {
			if refusal := outcomes[0].GetRefusal(); refusal != nil {
				err = fmt.Errorf("TermStart was refused: %s", refusal.GetMessage())
			}
		}
		if err != nil {
			results <- termStartResult{err: err}
			return
		}
		results <- termStartResult{number: future.Response().(*applied).term}
	})
}

// encodeTermStart returns the first entry of a term.
func (n *Node) encodeTermStart() ([]byte, error) {
	id := n.storage.Identity()
	start := n.cfg.TermStart()
	start.ServerId, start.ClusterId, start.Voters = id.ServerID, id.ClusterID, n.voters()
	data, err := proto.Marshal(&musterv1.Entry{Format: entryFormat, Commands: []*musterv1.Command{
		{Body: &musterv1.Command_TermStart{TermStart: start}},
	}})
	if err != nil {
		return nil, fmt.Errorf("encode TermStart: %w", err)
	}
	return data, nil
}

// publish publishes a term after its TermStart. If that failed, the node resigns.
func (k *termKeeper) publish(res termStartResult) {
	k.retry = nil
	switch {
	case !k.n.fence.MayLead(): // checkFence continues
	case res.err == nil:
		k.term = newTerm(k.n, res.number)
		k.n.term.Store(k.term)
		replace(k.n.terms, k.term)
		t := k.term
		k.n.spawn(func() { k.n.runAutopilot(t, k.r) })
	case errors.Is(res.err, raft.ErrLeadershipLost), errors.Is(res.err, ErrNotLeader):
		// LeaderCh reports this, too, and the next election.
		k.retry = time.After(minResignPause)
	default:
		k.resign(res.err.Error())
	}
}

// continueTerm acts when a TermStart has failed or timed out.
func (k *termKeeper) continueTerm() {
	switch {
	case !k.n.fence.MayLead():
		k.retry = time.After(minResignPause) // Raft waits for the disk, too
	case k.reason != "":
		k.transfer()
	case k.starts != nil:
		k.resign("TermStart is not committed")
	default:
		k.proposeTermStart()
	}
}

// resign transfers leadership to another node: at once the first time, later after the backoff.
func (k *termKeeper) resign(reason string) {
	k.reason = reason
	if k.backoff == 0 {
		k.backoff = minResignPause
		k.transfer()
		return
	}
	k.retry = time.After(k.backoff)
	k.backoff = min(2*k.backoff, maxResignPause)
}

// transfer transfers leadership to any other node. If none accepts, this node starts another term.
func (k *termKeeper) transfer() {
	k.n.logger.Warn("resigning leadership", "reason", k.reason)
	resigned := make(chan struct{})
	k.reason, k.retry, k.resigned = "", nil, resigned
	k.n.spawn(func() {
		defer close(resigned)
		if err := k.n.TransferLeadership(k.n.ctx, ""); err != nil && !errors.Is(err, errOnlyVoter) {
			k.n.logger.Warn("no other node accepts leadership", "error", err)
		}
	})
}
