package session

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
)

// System is the part of system.System that streams need.
type System interface {
	Attach(caller *musterv1.Caller, acked func(seq uint64), verdicts func([]*musterv1.Verdict)) (*system.Session, error)
}

// Hub finds the stream that speaks for a member. Safe for concurrent use.
type Hub struct {
	sys        System
	leader     func() *musterv1.LeaderHint
	node       string
	servers    func() []string
	quorum     atomic.Pointer[Quorum]
	isStopping atomic.Bool // see AnnounceStop
	output     func(*musterv1.HostOutput)

	relayed budget

	mu          sync.Mutex
	streams     map[*stream]struct{}
	connections map[any]*connection     // by connectionOf
	speakers    map[id.Member]*stream   // the latest stream that has proven to be the member
	earlier     map[id.Member][]*stream // its open predecessors, the latest last
	closed      bool
	drained     sync.WaitGroup
}

// NewHub returns a Hub for the node of this name. leader returns the leader that this node knows,
// or nil, and servers the addresses of all nodes.
func NewHub(node string, leader func() *musterv1.LeaderHint, servers func() []string) *Hub {
	return &Hub{
		node: node, leader: leader, servers: servers, output: func(*musterv1.HostOutput) {},
		streams: map[*stream]struct{}{}, connections: map[any]*connection{}, speakers: map[id.Member]*stream{}, earlier: map[id.Member][]*stream{},
	}
}

// Bind sets the System that serves the streams. Call it before Serve.
func (h *Hub) Bind(sys System) { h.sys = sys }

// OnOutput registers f, which receives the output that hosts send and must not block. Call it
// before Serve.
func (h *Hub) OnOutput(f func(*musterv1.HostOutput)) { h.output = f }

// Send queues a small message for a member. It returns false if no stream speaks for the member.
func (h *Hub) Send(to *musterv1.ProcRef, m *musterv1.SessionResponse) bool {
	s := h.speaker(to)
	if s != nil {
		s.out.put(m)
	}
	return s != nil
}

// SendOrders implements system.Sessions.
func (h *Hub) SendOrders(to *musterv1.ProcRef, orders []*musterv1.Order) {
	if s := h.speaker(to); s != nil {
		s.out.orders(to, orders)
	}
}

// SendVerdict implements system.Sessions.
func (h *Hub) SendVerdict(v *musterv1.Verdict) {
	if s := h.speaker(v.Proc); s != nil {
		s.out.verdicts([]*musterv1.Verdict{v})
	}
}

// SendEnded implements system.Sessions.
func (h *Hub) SendEnded(host *musterv1.ProcRef, e *musterv1.WorldEnded) {
	if s := h.speaker(host); s != nil {
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_WorldEnded{WorldEnded: e}})
	}
}

// SendNotices implements system.Sessions.
func (h *Hub) SendNotices(n *musterv1.Notices) {
	if s := h.speaker(n.Host); s != nil {
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Notices{Notices: n}})
	}
}

// SendSignal implements system.Sessions.
func (h *Hub) SendSignal(o *musterv1.RankSignal) {
	if s := h.speaker(o.Host); s != nil {
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Signal{Signal: o}})
	}
}

// SendPost implements system.Sessions.
func (h *Hub) SendPost(p *musterv1.Post) musterv1.Delivery {
	s := h.speaker(p.To.Proc)
	switch {
	case s == nil:
		return musterv1.Delivery_DELIVERY_AWAY
	case !s.out.relay(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Post{Post: p}}):
		return musterv1.Delivery_DELIVERY_BUSY
	}
	return musterv1.Delivery_DELIVERY_UNSPECIFIED
}

// SendReceipt implements system.Sessions. If the queue is full, the receipt is dropped and the
// sender posts again.
func (h *Hub) SendReceipt(r *musterv1.Receipt) {
	if s := h.speaker(r.From); s != nil {
		s.out.receipt(r)
	}
}

// SendAddress implements system.Sessions. Addresses are never dropped: if the queue is full, the
// stream ends, and in the next one the client repeats the addresses that it knows.
func (h *Hub) SendAddress(u *musterv1.AddressUpdate) {
	if s := h.speaker(u.Member); s != nil {
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Address{Address: u}})
	}
}

// SendServers sends the addresses of all nodes to each stream that has been welcomed.
func (h *Hub) SendServers(addresses []string) {
	h.mu.Lock()
	streams := slices.DeleteFunc(slices.Collect(maps.Keys(h.streams)), func(s *stream) bool { return len(s.members) == 0 })
	h.mu.Unlock()
	for _, s := range streams {
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Servers{Servers: &musterv1.ServerList{Addresses: addresses}}})
	}
}

// Caller implements system.Sessions.
func (h *Hub) Caller(p *musterv1.ProcRef) *musterv1.Caller {
	if s := h.speaker(p); s != nil {
		return s.caller
	}
	return nil
}

// Keepers returns the number of keepers that a host has last reported; 0 without a stream.
func (h *Hub) Keepers(host *musterv1.ProcRef) uint32 {
	if s := h.speaker(host); s != nil {
		return s.keepers.Load()
	}
	return 0
}

// Attached reports whether a stream speaks for this incarnation.
func (h *Hub) Attached(p *musterv1.ProcRef) bool { return h.speaker(p) != nil }

// Open returns the number of streams.
func (h *Hub) Open() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.streams)
}

// Close redirects the clients of all streams to the leader and refuses new streams. It returns
// when all streams have ended, or when ctx ends.
func (h *Hub) Close(ctx context.Context) {
	h.mu.Lock()
	h.closed = true
	for s := range h.streams {
		s.end()
	}
	h.mu.Unlock()
	drained := make(chan struct{})
	go func() {
		h.drained.Wait()
		close(drained)
	}()
	select {
	case <-drained:
	case <-ctx.Done():
	}
}

func (h *Hub) speaker(p *musterv1.ProcRef) *stream {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.speakers[id.MemberOf(p)]
}

// enter adds a stream. It returns false if the Hub is closed.
func (h *Hub) enter(s *stream) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return false
	}
	h.streams[s] = struct{}{}
	key := connectionOf(s)
	if s.conn = h.connections[key]; s.conn == nil {
		s.conn = &connection{}
		h.connections[key] = s.conn
	}
	s.conn.add(s)
	h.drained.Add(1)
	return true
}

// speakFor makes s speak for these members and no others. It returns the members for which an
// earlier stream speaks again. It copies what it needs, so that the much larger hello can be
// freed.
func (h *Hub) speakFor(s *stream, members []*musterv1.HelloMember) (resumed []*musterv1.HelloMember) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, open := h.streams[s]; !open {
		return nil // it ended while its hello was applied
	}
	resumed = h.release(s)
	s.members = make([]id.Member, len(members))
	world := ""
	for i, hello := range members {
		m := id.MemberOf(hello.Proc)
		if m.World != world {
			world = strings.Clone(m.World) // shared by the members of a world, which are adjacent
		}
		m.World = world
		s.members[i] = m
		if before := h.speakers[m]; before != nil && before != s {
			h.earlier[m] = append(h.earlier[m], before)
		}
		h.speakers[m] = s
	}
	return resumed
}

// release ends s's right to speak for its members. It returns the members for which an earlier
// stream speaks again. Called with mu held.
func (h *Hub) release(s *stream) (resumed []*musterv1.HelloMember) {
	for _, m := range s.members {
		others := slices.DeleteFunc(h.earlier[m], func(o *stream) bool { return o == s })
		if h.speakers[m] == s {
			delete(h.speakers, m)
			if n := len(others); n > 0 {
				h.speakers[m], others = others[n-1], others[:n-1]
				resumed = append(resumed, &musterv1.HelloMember{Proc: m.Ref()})
			}
		}
		if len(others) == 0 {
			delete(h.earlier, m)
		} else {
			h.earlier[m] = others
		}
	}
	return resumed
}

// leave removes a stream. It returns the members for which no stream speaks now, and those for
// which an earlier stream speaks again.
func (h *Hub) leave(s *stream) (absent, resumed []*musterv1.HelloMember) {
	h.mu.Lock()
	defer h.mu.Unlock()
	resumed = h.release(s)
	for _, m := range s.members {
		if h.speakers[m] == nil {
			absent = append(absent, &musterv1.HelloMember{Proc: m.Ref()})
		}
	}
	delete(h.streams, s)
	if s.conn.remove(s) {
		delete(h.connections, connectionOf(s))
	}
	h.drained.Done()
	return absent, resumed
}
