package session

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
)

const (
	// maxRelayed and maxRelayedBytes bound the relayed messages that wait for one stream, and
	// maxRelayedNode the bytes that wait on the node. Half of these are for streams for which no
	// message waits, so that slow readers leave room for others. Messages beyond these limits are
	// dropped, and the sender repeats them.
	maxRelayed      = 1024
	maxRelayedBytes = 4 << 20
	maxRelayedNode  = 256 << 20
	// relayChunk is the number of relayed bytes that are written before other messages get their
	// turn.
	relayChunk = 128 << 10
)

// budget counts the bytes of relayed messages that wait on the node.
type budget struct {
	bytes atomic.Int64
	teams share.Table // of the readers
}

// relayQueue holds the posts and receipts that wait for one stream. It is separate, so that
// relayed messages never displace others.
type relayQueue struct {
	node   *budget
	reader fsm.Rights
	queue  []*musterv1.SessionResponse
	bytes  int64
	closed bool
}

// add returns false if the queue is full or closed.
func (r *relayQueue) add(m *musterv1.SessionResponse) bool {
	n := int64(proto.Size(m))
	if r.closed || len(r.queue) >= maxRelayed || r.bytes+n > maxRelayedBytes {
		return false
	}
	limit := int64(maxRelayedNode)
	if len(r.queue) > 0 {
		limit /= 2
	}
	if r.node.bytes.Add(n) > limit || !r.node.teams.Take(r.reader, int(n), maxRelayedNode/2) {
		r.node.bytes.Add(-n)
		return false
	}
	r.queue, r.bytes = append(r.queue, m), r.bytes+n
	return true
}

// take removes and returns the first messages, and reports whether more are left.
func (r *relayQueue) take() (some []*musterv1.SessionResponse, more bool) {
	n, taken := 0, int64(0)
	for n < len(r.queue) && taken < relayChunk {
		taken += int64(proto.Size(r.queue[n]))
		n++
	}
	some, r.queue = r.queue[:n:n], r.queue[n:]
	r.bytes -= taken
	r.node.bytes.Add(-taken)
	r.node.teams.Release(r.reader, int(taken))
	return some, len(r.queue) > 0
}

func (r *relayQueue) close() {
	r.node.bytes.Add(-r.bytes)
	r.node.teams.Release(r.reader, int(r.bytes))
	r.queue, r.bytes, r.closed = nil, 0, true
}

// relay handles posts, receipts, interests, output, execs and answers to signals, without blocking.
// It returns false for other messages. A stream may send them only for members that it speaks for.
func (s *stream) relay(m *musterv1.SessionRequest) bool {
	switch body := m.Body.(type) {
	case *musterv1.SessionRequest_Post:
		s.post(body.Post)
	case *musterv1.SessionRequest_Receipt:
		if s.hub.speaker(body.Receipt.By) == s {
			s.session.Receipt(body.Receipt)
		}
	case *musterv1.SessionRequest_Signalled:
		if s.hub.speaker(body.Signalled.Host) == s {
			s.session.Signalled(body.Signalled)
		}
	case *musterv1.SessionRequest_Output:
		if host := body.Output.Host; host.Role == musterv1.Role_ROLE_HOST && s.hub.speaker(host) == s {
			s.hub.output(body.Output)
		}
	case *musterv1.SessionRequest_Exec:
		s.execs.Load().Receive(body.Exec)
	case *musterv1.SessionRequest_Pmi:
		s.pmi(body.Pmi)
	case *musterv1.SessionRequest_Interest:
		if s.hub.speaker(body.Interest.Member) == s {
			s.session.Interest(body.Interest)
		}
	default:
		return false
	}
	return true
}

func (s *stream) post(p *musterv1.Post) {
	refused := &musterv1.Receipt{
		From: p.From.Proc, Stream: p.Stream, Seq: p.Seq, Delivery: musterv1.Delivery_DELIVERY_NOT_SENDER,
		Detail: "this session does not speak for the sender of the post",
	}
	if s.hub.speaker(p.From.Proc) == s {
		refused = s.session.Post(p)
	}
	if refused != nil {
		s.out.receipt(refused)
	}
}
