package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/storage"
)

// Raft's own transfer chooses by the length of the log, which says nothing about a voter that has
// just frozen. It then refuses all entries and transfers until its call to that voter times out. So
// the leader chooses the successor itself, and sends it the same order that Raft would.

const (
	// transferPollInterval separates two checks of the candidates' responses.
	transferPollInterval = time.Millisecond
	// minAnswerTime is how long a transfer at least waits for a candidate while writes go on.
	minAnswerTime = time.Second
	// maxTurn limits how long a successor may take to stand while other candidates wait. It is over
	// three round trips of the profile wan.
	maxTurn = 500 * time.Millisecond
	// preferenceShare is the part of a turn for which only candidates that keep up are chosen.
	preferenceShare = 4
)

var errOnlyVoter = errors.New("no other node has a vote")

// TransferLeadership transfers leadership to the voter with that name. For "" it tries those that
// answer and have the whole log, one after another. Once a voter has answered, it rejects new
// proposals and waits for the entries in flight. After an error this node still leads, except for
// ErrNotLeader.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	r := n.raft.Load()
	if r == nil {
		return ErrNotLeader
	}
	t := &transfer{n: n, r: r, term: r.CurrentTerm()}
	if !t.leads() {
		return ErrNotLeader
	}
	t.candidates = slices.DeleteFunc(n.voters(), func(id string) bool {
		return id == n.storage.Identity().ServerID || to != "" && storage.NodeName(id) != to
	})
	var err error
	switch {
	case len(t.candidates) > 0:
		err = t.run(ctx)
	case to == "":
		err = errOnlyVoter
	case to == n.cfg.Name:
		err = fmt.Errorf("node %q leads already", to)
	default:
		err = fmt.Errorf("node %q has no vote", to)
	}
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

// HandOver is TransferLeadership to any voter, for a leader that has to go. It tries several times,
// since slow disks can cost all voters their turn.
func (n *Node) HandOver(ctx context.Context) error {
	const attempts = 10
	for i := 1; ; i++ {
		err := n.TransferLeadership(ctx, "")
		if err == nil || errors.Is(err, ErrNotLeader) || errors.Is(err, errOnlyVoter) || i == attempts {
			return err
		}
		select {
		case <-time.After(n.cfg.Timeout): // a voter may still win, and writes continue meanwhile
		case <-ctx.Done():
			return err
		}
	}
}

// LeavesMajority reports whether the other voters that answer this leader now are a majority of
// all. Status.FailureTolerance is seconds old, and 0 at the start of a term.
func (n *Node) LeavesMajority(ctx context.Context) bool {
	r, voters := n.raft.Load(), n.voters()
	needed := len(voters)/2 + 1
	others := slices.DeleteFunc(voters, func(id string) bool { return id == n.storage.Identity().ServerID })
	if r == nil || len(others) < needed {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, minAnswerTime)
	defer cancel()
	t := &transfer{n: n, r: r, term: r.CurrentTerm()}
	for t.callRoll(); ctx.Err() == nil && n.ctx.Err() == nil; n.sleep(transferPollInterval) {
		answers := 0
		for _, id := range others {
			if _, round := r.transport.LastAck(id); round >= t.round {
				answers++
			}
		}
		if answers >= needed {
			return true
		}
	}
	return false
}

// transfer is one call of TransferLeadership.
type transfer struct {
	n          *Node
	r          *engine
	term       uint64   // the Raft term that is to end
	candidates []string // ids of the voters that have not had their turn
	round      uint64   // of heartbeats; a candidate must have answered it
}

func (t *transfer) leads() bool { return t.r.State() == raft.Leader && t.r.CurrentTerm() == t.term }

func (t *transfer) turn() time.Duration { return min(t.n.cfg.Timeout, maxTurn) }

func (t *transfer) run(ctx context.Context) error {
	t.callRoll()
	committed := t.r.CommitIndex()
	if _, err := t.choose(ctx, max(t.n.cfg.Timeout, minAnswerTime), func() uint64 { return committed }); err != nil {
		return err
	}
	select {
	case t.n.transferring <- struct{}{}:
		defer func() { <-t.n.transferring }()
	case <-ctx.Done():
		return fmt.Errorf("another transfer is in progress: %w", context.Cause(ctx))
	}
	term := t.n.term.Load()
	if term == nil { // at most its TermStart is in flight
		return t.tryEach(ctx)
	}
	idle, err := term.pause()
	if err != nil {
		return err
	}
	if err = wait(ctx, idle); err == nil {
		err = t.tryEach(ctx)
	}
	if err == nil {
		err = wait(ctx, term.ctx.Done())
	}
	if err != nil {
		term.resume()
	}
	return err
}

// callRoll sends all followers a heartbeat at once. Earlier responses no longer count.
func (t *transfer) callRoll() {
	t.round = t.r.transport.BeginRound()
	t.r.VerifyLeader()
}

// tryEach gives the candidates a turn each, until this node no longer leads.
func (t *transfer) tryEach(ctx context.Context) error {
	var failure error // of the last turn
	for len(t.candidates) > 0 && ctx.Err() == nil {
		id, err := t.choose(ctx, t.n.cfg.Timeout, t.r.LastIndex)
		switch {
		case failure != nil && !t.leads(): // an earlier candidate was only slow
			return nil
		case failure != nil && err != nil:
			return fmt.Errorf("%w; %w", failure, err)
		case err != nil:
			return err
		}
		t.candidates = slices.DeleteFunc(t.candidates, func(c string) bool { return c == id })
		if failure = t.order(ctx, id); failure == nil {
			return nil
		}
		failure = fmt.Errorf("node %s has not taken over: %w", storage.NodeName(id), failure)
		t.n.logger.Warn("a successor has missed its turn", "error", failure)
		t.callRoll()
	}
	if failure == nil {
		return context.Cause(ctx)
	}
	return failure
}

// choose waits for a candidate that has answered the round, and has stored the log up to an index.
func (t *transfer) choose(ctx context.Context, limit time.Duration, index func() uint64) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for began := time.Now(); t.leads(); t.n.sleep(transferPollInterval) {
		// A candidate that is parked or has much to apply would not serve soon.
		anyWillDo := time.Since(began) > t.turn()/preferenceShare || !slices.ContainsFunc(t.candidates, t.n.keepsUp)
		var obstacles []string
		for _, id := range t.candidates {
			if obstacle := t.obstacle(id, index()); obstacle != "" {
				obstacles = append(obstacles, fmt.Sprintf("node %s %s", storage.NodeName(id), obstacle))
			} else if anyWillDo || t.n.keepsUp(id) {
				return id, nil
			}
		}
		switch {
		case t.n.ctx.Err() != nil:
			return "", ErrNotServing
		case ctx.Err() != nil && len(obstacles) == 0:
			return "", context.Cause(ctx)
		case ctx.Err() != nil:
			return "", fmt.Errorf("%s; see `muster cluster members`", strings.Join(obstacles, ", "))
		}
	}
	return "", ErrNotLeader
}

// obstacle describes why a candidate cannot take over yet; empty if it can.
func (t *transfer) obstacle(id string, index uint64) string {
	if _, round := t.r.transport.LastAck(id); round < t.round {
		return "does not answer"
	}
	if t.r.transport.Stored(id, t.term) < index {
		return "has not caught up"
	}
	return ""
}

// order makes a voter stand for election, and waits for the end of this node's leadership.
func (t *transfer) order(ctx context.Context, id string) error {
	limit := t.turn()
	if len(t.candidates) == 0 {
		limit = t.n.cfg.Timeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("it did not stand for election within %v", limit))
	defer cancel()
	response := make(chan error, 1)
	go func() { response <- t.r.transport.OrderElection(id) }() // ends with the transport at the latest
	for t.leads() {
		select {
		case err := <-response:
			if err != nil {
				return err
			}
		case <-time.After(transferPollInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
