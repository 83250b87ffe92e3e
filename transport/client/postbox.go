package client

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxPosts and maxPostBytes limit what is pending.
	maxPosts     = 1024
	maxPostBytes = 16 << 20
	// postBatch messages are sent before the session handles anything else.
	postBatch = 8
	// Pauses after a receiver was away or busy.
	firstRetry, longestRetry = 50 * time.Millisecond, time.Second
	// Without a receipt a message is sent again after this time.
	receiptTimeout = 2 * time.Second
)

// postbox holds the messages of a member until they are settled. Only the oldest message to each
// receiver is in flight. That keeps them in order over changes of sessions and leaders.
type postbox struct {
	poke   func()
	stream uint64 // identifies this process to receivers

	// mu guards the rest. The methods that do not lock it need it held.
	mu        sync.Mutex
	seq       uint64
	queues    map[id.Seat]*postQueue // by receiver
	bySeq     map[uint64]*Posted
	bytes     int
	scheduled []*Posted // to be sent
	closed    error
}

// postQueue holds the pending messages to one receiver, oldest first.
type postQueue struct {
	posts []*Posted
	// The outcome of the last attempt. It explains why the others were not delivered, either.
	reason musterv1.Delivery
	detail string
}

func newPostbox(poke func()) *postbox {
	return &postbox{poke: poke, stream: max(rand.Uint64(), 1), queues: map[id.Seat]*postQueue{}, bySeq: map[uint64]*Posted{}}
}

func (b *postbox) add(p *Posted, timeout time.Duration) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed != nil:
		return fmt.Errorf("post to %s: the member has ended: %w", refOf(p.to), b.closed)
	case len(b.bySeq) >= maxPosts || b.bytes+len(p.payload) > maxPostBytes:
		return fmt.Errorf("post to %s: %d messages of %d bytes are pending: wait for some of them", refOf(p.to), len(b.bySeq), b.bytes)
	}
	b.seq++
	p.seq = b.seq
	p.timeout = time.AfterFunc(timeout, func() { b.expire(p) })
	q := b.queue(p)
	if q == nil {
		q = &postQueue{reason: musterv1.Delivery_DELIVERY_UNANSWERED}
		b.queues[id.SeatOf(p.to.Proc)] = q
	}
	q.posts = append(q.posts, p)
	b.bySeq[p.seq] = p
	b.bytes += len(p.payload)
	b.schedule(q.posts[0], false)
	return nil
}

func (b *postbox) queue(p *Posted) *postQueue { return b.queues[id.SeatOf(p.to.Proc)] }

// schedule marks a message to be sent. With again it is sent even if a copy was sent before.
func (b *postbox) schedule(p *Posted, again bool) {
	if !p.scheduled && (again || p.sends == 0) {
		p.scheduled = true
		b.scheduled = append(b.scheduled, p)
	}
}

// resend schedules for a new session the oldest message to each receiver, in the order of the
// posts.
func (b *postbox) resend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, q := range b.queues {
		b.schedule(q.posts[0], true)
	}
	slices.SortFunc(b.scheduled, func(x, y *Posted) int { return cmp.Compare(x.seq, y.seq) })
}

// next returns up to postBatch scheduled messages from proc, and whether there are more.
func (b *postbox) next(proc *musterv1.ProcRef) (messages []*musterv1.Post, more bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.scheduled) > 0 && len(messages) < postBatch {
		p := b.scheduled[0]
		b.scheduled = b.scheduled[1:]
		p.scheduled = false
		if p.settled {
			continue
		}
		p.sends++
		b.retryAfter(p, receiptTimeout)
		// Omits Port: a sender is an actor, and not a port.
		from := &musterv1.Endpoint{Proc: proc, Actor: p.from.GetActor(), Pid: p.from.GetPid()}
		messages = append(messages, &musterv1.Post{Stream: b.stream, Seq: p.seq, From: from, To: p.to, Payload: p.payload})
	}
	return messages, len(b.scheduled) > 0
}

// retryAfter schedules p again after a pause unless it is settled by then.
func (b *postbox) retryAfter(p *Posted, pause time.Duration) {
	if p.retry != nil {
		p.retry.Stop()
	}
	p.retry = time.AfterFunc(pause, func() {
		b.mu.Lock()
		if !p.settled {
			b.schedule(p, true)
		}
		b.mu.Unlock()
		b.poke()
	})
}

// receipt handles the outcome of one copy.
func (b *postbox) receipt(r *musterv1.Receipt) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.bySeq[r.GetSeq()]
	if r.GetStream() != b.stream || p == nil || p.sends == 0 || r.GetBy() != nil && id.SeatOf(r.GetBy()) != id.SeatOf(p.to.Proc) {
		return
	}
	p.receipts++
	q := b.queue(p)
	q.reason, q.detail = r.GetDelivery(), r.GetDetail()
	switch r.GetDelivery() {
	case musterv1.Delivery_DELIVERY_AWAY, musterv1.Delivery_DELIVERY_BUSY, musterv1.Delivery_DELIVERY_NOT_SENDER:
		b.retryAfter(p, p.pause.take())
		return
	case musterv1.Delivery_DELIVERY_DELIVERED:
		b.settle(p, nil)
	default:
		b.settle(p, b.undeliverable(p))
	}
	q.reason, q.detail = musterv1.Delivery_DELIVERY_UNANSWERED, "" // for the next message
}

// expire settles a message whose delivery timeout is over.
func (b *postbox) expire(p *Posted) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !p.settled {
		b.settle(p, b.undeliverable(p))
	}
}

func (b *postbox) undeliverable(p *Posted) *Undeliverable {
	q := b.queue(p)
	return &Undeliverable{To: refOf(p.to).String(), Reason: q.reason, Detail: q.detail, MayHaveArrived: p.sends > p.receipts}
}

// settle ends a message and schedules the next one to the same receiver.
func (b *postbox) settle(p *Posted, err error) {
	q := b.queue(p)
	q.posts = slices.DeleteFunc(q.posts, func(other *Posted) bool { return other == p })
	if len(q.posts) > 0 {
		b.schedule(q.posts[0], false)
	} else {
		delete(b.queues, id.SeatOf(p.to.Proc))
	}
	delete(b.bySeq, p.seq)
	b.bytes -= len(p.payload)
	p.timeout.Stop()
	if p.retry != nil {
		p.retry.Stop()
	}
	p.settled, p.err = true, err
	close(p.done)
	b.poke()
}

// close settles all messages, because the member has ended.
func (b *postbox) close(cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = cmp.Or(cause, errors.New("it has left"))
	for _, p := range b.bySeq {
		undeliverable := b.undeliverable(p)
		undeliverable.Detail = "the sender has ended: " + b.closed.Error()
		b.settle(p, undeliverable)
	}
	b.scheduled = nil
}

// sendPosts sends a batch of scheduled messages.
func (s *session) sendPosts() {
	messages, more := s.member.posts.next(s.member.Proc())
	for _, message := range messages {
		s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Post{Post: message}})
	}
	if more {
		s.member.poke()
	}
}
