package mux

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Slots bound the number of connections in one stage. When all are taken, a new connection evicts
// the oldest one of the address that has the most, so that one address cannot lock out the others.
// Safe for concurrent use.
type Slots struct {
	limit   int
	minHold time.Duration
	evicted func()

	mu        sync.Mutex
	held      int
	taken     uint64
	addresses map[any]*list.List // by origin: its slots, the oldest first
}

type slot struct {
	conn   net.Conn
	number uint64 // in the order in which slots were taken
	since  time.Time
}

// NewSlots returns free slots. A connection keeps its slot for at least minHold, and a new one
// waits as long. evicted is called after each eviction and must not block.
func NewSlots(limit int, minHold time.Duration, evicted func()) *Slots {
	return &Slots{limit: limit, minHold: minHold, evicted: evicted, addresses: map[any]*list.List{}}
}

// Take gives a slot to a connection until release is called, or until the connection is evicted,
// which closes it. release may be called more than once.
func (s *Slots) Take(c net.Conn) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.held >= s.limit {
		origin, oldest := s.next()
		victim := oldest.Value.(*slot)
		wait := s.minHold - time.Since(victim.since)
		if wait <= 0 {
			s.free(origin, oldest)
		}
		s.mu.Unlock()
		if wait > 0 {
			time.Sleep(wait)
		} else {
			_ = victim.conn.Close()
			s.evicted()
		}
		s.mu.Lock()
	}
	origin := originOf(c.RemoteAddr())
	if s.addresses[origin] == nil {
		s.addresses[origin] = list.New()
	}
	s.held++
	s.taken++
	e := s.addresses[origin].PushBack(&slot{conn: c, number: s.taken, since: time.Now()})
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.free(origin, e)
	}
}

// next returns the slot to evict: the oldest one of the origin with the most slots. If several
// origins have as many, the oldest of theirs. Called with mu held.
func (s *Slots) next() (origin any, oldest *list.Element) {
	most := 0
	for o, slots := range s.addresses {
		front := slots.Front()
		if slots.Len() > most || slots.Len() == most && front.Value.(*slot).number < oldest.Value.(*slot).number {
			origin, oldest, most = o, front, slots.Len()
		}
	}
	return origin, oldest
}

// free does nothing if the slot is free already. Called with mu held.
func (s *Slots) free(origin any, e *list.Element) {
	if e.Value == nil {
		return
	}
	slots := s.addresses[origin]
	slots.Remove(e)
	e.Value = nil
	s.held--
	if slots.Len() == 0 {
		delete(s.addresses, origin)
	}
}

// originOf returns the key by which connections are counted: an IPv4 address, an IPv6 network of 64
// bits (a machine may have all of its addresses), or the text of any other address.
func originOf(a net.Addr) any {
	if r, ok := a.(*Remote); ok {
		a = r.Addr
	}
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return a.String()
	}
	ip := tcp.AddrPort().Addr().Unmap()
	network, err := ip.Prefix(min(ip.BitLen(), 64))
	if err != nil {
		return netip.Prefix{}
	}
	return network
}
