package client

import (
	"context"
	"fmt"
	"sync"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxInbox messages may be pending for one handler. The sender retries the others.
	maxInbox = 256
	// The inbox remembers the last message of each sender for at least senderMemory, which is longer
	// than any delivery timeout. So it recognizes every copy. Within that time it takes messages from
	// maxSenders at most, and of these from maxProcesses of one rank: each start of its program is
	// another sender.
	maxSenders   = 1 << 16
	maxProcesses = 64
	senderMemory = time.Minute
)

// Message is a message that this member has received.
type Message struct {
	// From is the sender: an ActorID, or a ProcID if the member itself posted.
	From id.Ref
	// FromIncarnation is the incarnation of the sender.
	FromIncarnation uint64
	// To is the ActorID or PortID that received the message.
	To id.Ref
	// Payload may be kept and changed.
	Payload []byte

	member *Member
}

// Reply posts from the actor that received m to the actor that sent it. Only the incarnation that
// sent m can receive the reply. It fails if the sender named no actor.
func (m Message) Reply(payload []byte) *Posted {
	to := endpointOf(m.To)
	from := fmt.Sprintf("%s[%d]", to.GetActor(), to.GetPid())
	return m.member.Post(Post{From: from, To: m.From.String(), Incarnation: m.FromIncarnation, Payload: payload})
}

// MessageHandler handles the messages to one actor or port, one after another, in the order in
// which each sender posted them. It runs on a goroutine of its own. A message counts as delivered
// before it is handled. ctx ends with the member, which waits for the handler to return.
type MessageHandler func(ctx context.Context, m Message)

// inbox passes messages to their handlers, each message once.
type inbox struct {
	member *Member

	mu     sync.Mutex
	queues map[listening]chan Message
	closed bool
	// The number of the last message of each sender. After senderMemory the recent numbers become the
	// old ones, and the old ones are forgotten.
	recent, old map[sender]uint64
	processes   map[id.Seat]int // in recent
	rotated     time.Time
}

// listening names an actor or a port of this member.
type listening struct {
	actor  string
	pid    uint64
	isPort bool
	port   uint64
}

// sender is a process that posts.
type sender struct {
	id.Seat
	stream uint64
}

func newInbox(m *Member) *inbox {
	return &inbox{member: m, queues: map[listening]chan Message{}, recent: map[sender]uint64{}, processes: map[id.Seat]int{}, rotated: time.Now()}
}

// Handle registers f for messages to an actor of this member, "name" or "name[pid]", or to a port,
// "name[pid][port]". The handler of an actor also receives messages to ports without a handler. Use
// MemberConfig.Actors for handlers that must not miss the first messages.
//
// stop removes the handler. Messages that were delivered before are still handled. Handle returns
// an error if the name is malformed or has a handler, or if the member has ended.
func (m *Member) Handle(name string, f MessageHandler) (stop func(), err error) {
	ref, err := id.ParsePartOf(m.procID(), name)
	if err != nil {
		return nil, fmt.Errorf("handle: %w", err)
	}
	return m.inbox.listen(listeningAt(endpointOf(ref)), f)
}

func listeningAt(e *musterv1.Endpoint) listening {
	return listening{e.GetActor(), e.GetPid(), e.Port != nil, e.GetPort()}
}

func (b *inbox) listen(at listening, f MessageHandler) (stop func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed:
		return nil, fmt.Errorf("handle %s: the member has ended", at.actor)
	case b.queues[at] != nil:
		return nil, fmt.Errorf("handle %s[%d]: it has a handler already", at.actor, at.pid)
	}
	queue := make(chan Message, maxInbox)
	b.queues[at] = queue
	b.member.handlers.Go(func() {
		for message := range queue {
			if b.member.ctx.Err() != nil {
				return
			}
			f(b.member.ctx, message)
		}
	})
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.queues[at] == queue {
			delete(b.queues, at)
			close(queue)
		}
	}, nil
}

func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	for _, queue := range b.queues {
		close(queue)
	}
	clear(b.queues)
}

// take passes a message to its handler and returns the outcome. Copies are dropped.
func (b *inbox) take(p *musterv1.Post) musterv1.Delivery {
	b.mu.Lock()
	defer b.mu.Unlock()
	from := sender{id.SeatOf(p.GetFrom().GetProc()), p.GetStream()}
	if time.Since(b.rotated) >= senderMemory {
		b.old, b.recent, b.processes, b.rotated = b.recent, map[sender]uint64{}, map[id.Seat]int{}, time.Now()
	}
	last, isRecent := b.recent[from]
	if p.GetSeq() <= max(last, b.old[from]) {
		return musterv1.Delivery_DELIVERY_DELIVERED
	}
	at := listeningAt(p.GetTo())
	queue := b.queues[at]
	if queue == nil {
		queue = b.queues[listening{actor: at.actor, pid: at.pid}]
	}
	switch {
	case queue == nil:
		return musterv1.Delivery_DELIVERY_NO_HANDLER
	case len(queue) == cap(queue), !isRecent && (len(b.recent) == maxSenders || b.processes[from.Seat] == maxProcesses):
		return musterv1.Delivery_DELIVERY_BUSY
	}
	if !isRecent {
		b.processes[from.Seat]++
	}
	b.recent[from] = p.GetSeq()
	queue <- Message{
		From: refOf(p.GetFrom()), FromIncarnation: p.GetFrom().GetProc().GetIncarnation(), To: refOf(p.GetTo()),
		Payload: p.GetPayload(), member: b.member,
	}
	return musterv1.Delivery_DELIVERY_DELIVERED
}

// deliver handles a message of the leader to this member, and sends the receipt.
func (s *session) deliver(p *musterv1.Post) {
	m := s.member
	me := m.Proc()
	if id.SeatOf(p.GetTo().GetProc()) != id.SeatOf(me) || me.GetRole() == musterv1.Role_ROLE_HOST {
		return
	}
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Receipt{Receipt: &musterv1.Receipt{
		From: p.GetFrom().GetProc(), Stream: p.GetStream(), Seq: p.GetSeq(), By: me, Delivery: m.inbox.take(p),
	}}})
}
