package execs

import (
	"context"
	"errors"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// queuePause is the time between attempts to queue an order for a session whose queue is full.
const queuePause = 5 * time.Millisecond

var errSessionEnded = errors.New("the session has ended")

// Session has the commands of one host's session. Safe for concurrent use.
type Session struct {
	queue func(*musterv1.ExecOrder) bool
	ended <-chan struct{}

	mu       sync.Mutex
	last     uint64
	commands map[uint64]*inbox[*musterv1.ExecReport]
}

// NewSession returns the Session of a stream. queue must not block, and returns false if the order
// does not fit now. ended is closed when the stream has ended.
func NewSession(queue func(*musterv1.ExecOrder) bool, ended <-chan struct{}) *Session {
	return &Session{queue: queue, ended: ended, commands: map[uint64]*inbox[*musterv1.ExecReport]{}}
}

// Receive passes a report to its command, without blocking. That may just have been canceled, so an
// unknown id is no error. s may be nil.
func (s *Session) Receive(r *musterv1.ExecReport) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commands[r.GetId()].put(r)
}

func (s *Session) open() (id uint64, reports *inbox[*musterv1.ExecReport]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.commands[s.last] = newInbox[*musterv1.ExecReport]()
	return s.last, s.commands[s.last]
}

func (s *Session) close(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.commands, id)
}

// send waits until an order is queued. The session of a host that reads nothing ends soon.
func (s *Session) send(ctx context.Context, o *musterv1.ExecOrder) error {
	for !s.queue(o) {
		select {
		case <-time.After(queuePause):
		case <-s.ended:
			return errSessionEnded
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// inbox holds the messages from one side of a command. All that a peer may send fit: a window of
// frames, a window of credits, and the exit or its credit.
type inbox[M any] struct {
	messages   chan M
	overflowed chan struct{} // has an element once a message was dropped
}

func newInbox[M any]() *inbox[M] {
	return &inbox[M]{messages: make(chan M, 2*Window+1), overflowed: make(chan struct{}, 1)}
}

// put does not block. b may be nil.
func (b *inbox[M]) put(m M) {
	if b == nil {
		return
	}
	select {
	case b.messages <- m:
	default:
		poke(b.overflowed)
	}
}
