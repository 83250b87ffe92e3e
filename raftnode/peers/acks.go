package peers

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// acks records when followers last accepted a message. Besides the time it counts rounds, so that a
// leader knows if a follower accepted a message that was sent after a certain moment.
type acks struct {
	mu    sync.Mutex
	round uint64
	last  map[string]ack // by server id
	// stored is how far the log of a server equals that of this node as the leader of a term.
	stored map[string]position

	began time.Time     // the latest round
	next  chan struct{} // closed by the next round; nil while no heartbeat waits for that
}

type ack struct {
	round uint64 // in which the message was sent
	at    time.Time
}

func (a *acks) current() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.round
}

func (a *acks) record(server string, round uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == nil {
		a.last = map[string]ack{}
	}
	a.last[server] = ack{max(a.last[server].round, round), time.Now()}
}

// recordStored notes how far the log of a follower reaches that has accepted a message.
func (a *acks) recordStored(server string, req *raft.AppendEntriesRequest) {
	end := position{req.PrevLogEntry + uint64(len(req.Entries)), req.Term}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stored == nil {
		a.stored = map[string]position{}
	}
	if known := a.stored[server]; end.term > known.term || end.term == known.term && end.index > known.index {
		a.stored[server] = end
	}
}

// noteCommittedOnFollowers records a commit for the followers that have stored it. One that dies
// now confirms no later message, and an outdated copy of it would pass for a move.
func (t *Transport) noteCommittedOnFollowers(committed position) {
	t.acks.mu.Lock()
	defer t.acks.mu.Unlock()
	for server, end := range t.acks.stored {
		if end.term == committed.term {
			t.network.noteCommitted(server, min(end.index, committed.index))
		}
	}
}

// Stored returns the index up to which a follower has confirmed the log during a term of this node.
func (t *Transport) Stored(server string, term uint64) uint64 {
	t.acks.mu.Lock()
	defer t.acks.mu.Unlock()
	if end := t.acks.stored[server]; end.term == term {
		return end.index
	}
	return 0
}

// paceHeartbeat delays a heartbeat until the next interval, if the follower has accepted a message
// in this one. Raft sends more than are needed, each at a time of its own, and waking for them is
// most of the work of idle servers. Reads wait for heartbeats, so a round suspends the delay.
func (t *Transport) paceHeartbeat(server string) {
	interval, now, a := t.network.cfg.Heartbeat, time.Now(), &t.acks
	passed := now.Sub(now.Truncate(interval))
	a.mu.Lock()
	due := interval == 0 || now.Sub(a.last[server].at) > passed || now.Sub(a.began) < interval
	if !due && a.next == nil {
		a.next = make(chan struct{})
	}
	round := a.next
	a.mu.Unlock()
	if due {
		return
	}
	select {
	case <-time.After(interval - passed):
	case <-round:
	case <-t.closed:
	}
}

// BeginRound begins a new round and returns its number.
func (t *Transport) BeginRound() uint64 {
	t.acks.mu.Lock()
	defer t.acks.mu.Unlock()
	t.acks.round++
	t.acks.began = time.Now()
	if t.acks.next != nil {
		close(t.acks.next)
		t.acks.next = nil
	}
	return t.acks.round
}

// LastAck returns when a follower last accepted a message, and the latest round in which an
// accepted message was sent; zeros if it never accepted any.
func (t *Transport) LastAck(server string) (at time.Time, round uint64) {
	t.acks.mu.Lock()
	defer t.acks.mu.Unlock()
	last := t.acks.last[server]
	return last.at, last.round
}
