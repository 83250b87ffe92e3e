package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// MaxPayload is the greatest length of a payload in bytes.
const MaxPayload = 64 << 10

// Post is a message to an actor of another member, or to a port of an actor. The leader relays it
// and stores nothing. Use posts for small, infrequent messages. Send bulk data straight to the
// address that Member.Resolve returns.
type Post struct {
	// From is the sending actor, "name" or "name[pid]". If empty, the member itself is the sender.
	From string
	// To is an actor, "world[rank].actor[pid]", or a port, "world[rank].actor[pid][port]". For an
	// actor "[pid]" may be omitted.
	To string
	// Incarnation limits delivery to one incarnation of the receiver. 0 means any.
	Incarnation uint64
	// Payload has at most MaxPayload bytes. It must not be changed before the post is settled.
	Payload []byte
}

// Posted is a message that Member.Post has taken. It is settled when its outcome is known.
type Posted struct {
	done chan struct{}
	err  error // set before done is closed

	// Guarded by the postbox.
	to, from  *musterv1.Endpoint
	payload   []byte
	seq       uint64
	sends     int // copies sent
	receipts  int // copies with a known outcome
	scheduled bool
	settled   bool
	pause     delay
	retry     *time.Timer
	timeout   *time.Timer
}

// Done returns a channel that is closed when the message is settled. That takes at most the
// delivery timeout of the sender's world.
func (p *Posted) Done() <-chan struct{} { return p.done }

// Err returns nil if the message was delivered, or is not settled yet. Otherwise it returns an
// *Undeliverable, or the mistake in the post.
func (p *Posted) Err() error {
	select {
	case <-p.done:
		return p.err
	default:
		return nil
	}
}

// Wait waits until the message is settled and returns Err. If ctx ends first, it returns the error
// of ctx, and delivery continues.
func (p *Posted) Wait(ctx context.Context) error {
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return fmt.Errorf("post to %s: not settled yet: %w", refOf(p.to), contextError(ctx))
	}
}

// Undeliverable is the error of a message that was not delivered.
type Undeliverable struct {
	// To is the receiver.
	To string
	// Reason is why the last attempt failed.
	Reason musterv1.Delivery
	// Detail describes the reason further. It may be empty.
	Detail string
	// MayHaveArrived reports that a copy was sent whose outcome is unknown. If false, no handler has
	// received the message, and none will.
	MayHaveArrived bool
}

// Error implements error.
func (u *Undeliverable) Error() string {
	text := fmt.Sprintf("post to %s: undeliverable: %s", u.To, cmp.Or(u.Detail, deliveryTexts[u.Reason]))
	if u.MayHaveArrived {
		text += "; it may have arrived all the same"
	}
	return text
}

var deliveryTexts = map[musterv1.Delivery]string{
	musterv1.Delivery_DELIVERY_UNKNOWN_WORLD: "there is no such world",
	musterv1.Delivery_DELIVERY_UNKNOWN_PROC:  "the rank has not joined",
	musterv1.Delivery_DELIVERY_NOT_JOINED:    "its program has not joined",
	musterv1.Delivery_DELIVERY_ENDED:         "the receiver has ended",
	musterv1.Delivery_DELIVERY_SUPERSEDED:    "another incarnation holds the rank",
	musterv1.Delivery_DELIVERY_NO_HANDLER:    "the actor or port has no handler",
	musterv1.Delivery_DELIVERY_TOO_LARGE:     fmt.Sprintf("the payload is larger than %d bytes: send it to the receiver's address", MaxPayload),
	musterv1.Delivery_DELIVERY_NOT_SENDER:    "the leader does not accept the sender's identity",
	musterv1.Delivery_DELIVERY_AWAY:          "the receiver has no session with the leader",
	musterv1.Delivery_DELIVERY_BUSY:          "the receiver has too many pending messages",
	musterv1.Delivery_DELIVERY_UNANSWERED:    "no answer in time",
}

// defaultDelivery is the delivery timeout if the cluster set none.
const defaultDelivery = 10 * time.Second

// Post sends a message and returns at once. The messages of one member to another arrive in order,
// and each at most once per process of the receiver, also if leaders or sessions change. Pending
// messages are limited to 1,024 and 16 MiB. A message beyond that is settled at once with an error.
func (m *Member) Post(post Post) *Posted {
	p := &Posted{done: make(chan struct{}), payload: post.Payload, pause: delay{first: firstRetry, longest: longestRetry}}
	err := p.setEndpoints(m, post)
	if err == nil && len(post.Payload) > MaxPayload {
		err = &Undeliverable{To: post.To, Reason: musterv1.Delivery_DELIVERY_TOO_LARGE}
	}
	if err == nil {
		err = m.posts.add(p, cmp.Or(time.Duration(m.Timeouts().GetDeliveryNs()), defaultDelivery))
	}
	if err != nil {
		p.err = err
		close(p.done)
		return p
	}
	m.poke()
	return p
}

func (p *Posted) setEndpoints(m *Member, post Post) error {
	if m.host != nil {
		return errors.New("post: hosts have no actors: post as a worker or a detached member")
	}
	p.from = &musterv1.Endpoint{}
	if post.From != "" {
		actor, err := id.ParseActorOf(m.procID(), post.From)
		if err != nil {
			return fmt.Errorf("post: from: %w", err)
		}
		p.from = endpointOf(actor)
	}
	ref, err := id.ParseRef(post.To)
	if err != nil {
		return fmt.Errorf("post: to: %w", err)
	}
	if p.to = endpointOf(ref); p.to == nil {
		return fmt.Errorf("post: to %s: write an actor, world[rank].actor[pid], or a port, world[rank].actor[pid][port]", post.To)
	}
	p.to.Proc.Incarnation = post.Incarnation
	return nil
}

func (m *Member) procID() id.ProcID { return id.SeatOf(m.Proc()).ProcID() }

// endpointOf returns nil if ref is neither an actor nor a port.
func endpointOf(ref id.Ref) *musterv1.Endpoint {
	switch ref := ref.(type) {
	case id.ActorID:
		return &musterv1.Endpoint{Proc: id.Worker(string(ref.Proc.World), ref.Proc.Rank).Ref(0), Actor: ref.Actor, Pid: ref.PID}
	case id.PortID:
		e := endpointOf(ref.Actor)
		e.Port = &ref.Port
		return e
	}
	return nil
}

// refOf returns the port, actor or proc that e names.
func refOf(e *musterv1.Endpoint) id.Ref {
	proc := id.SeatOf(e.GetProc()).ProcID()
	actor := id.ActorID{Proc: proc, Actor: e.GetActor(), PID: e.GetPid()}
	switch {
	case e.GetActor() == "":
		return proc
	case e.Port != nil:
		return id.PortID{Actor: actor, Port: e.GetPort()}
	}
	return actor
}
