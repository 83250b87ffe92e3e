package peers

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/raftnode/storage"
)

const (
	// spareConnections is how many connections to each node are kept ready. An election needs several
	// at once, and dialling them would delay it.
	spareConnections = 3

	minRefillPause = 50 * time.Millisecond
	maxRefillPause = time.Second
)

// spares are connections to one node that Raft can use at once.
type spares struct {
	network *Network
	node    string
	wake    chan struct{}      // capacity one: a connection is missing
	stop    context.CancelFunc // ends fill

	mu   sync.Mutex
	idle []*spare
}

// spare is an idle connection. A goroutine reads from it to detect that the other end closes it.
type spare struct {
	*conn
	ended chan error // capacity one: why the read returned
}

// take returns a working connection to a server, or nil if none is ready.
func (s *spares) take(server string) *conn {
	defer s.refill()
	for {
		s.mu.Lock()
		if len(s.idle) == 0 {
			s.mu.Unlock()
			return nil
		}
		last := len(s.idle) - 1
		c := s.idle[last]
		s.idle = s.idle[:last]
		s.mu.Unlock()

		_ = c.SetReadDeadline(time.Unix(1, 0)) // interrupts the read
		if isTimeout(<-c.ended) && c.server == server {
			_ = c.SetReadDeadline(time.Time{})
			return c.conn
		}
		_ = c.Close()
	}
}

// keepSpares keeps connections ready to these nodes, and forgets all others.
func (n *Network) keepSpares(nodes map[string]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for node, s := range n.spares {
		if nodes[node] == "" {
			s.stop()
			delete(n.spares, node)
		}
	}
	maps.DeleteFunc(n.refusals, func(node, _ string) bool { return nodes[node] == "" })
	for node := range nodes {
		if node != n.cfg.Self.Name && n.spares[node] == nil {
			ctx, stop := context.WithCancel(n.ctx)
			s := &spares{network: n, node: node, wake: make(chan struct{}, 1), stop: stop}
			n.spares[node] = s
			n.tasks.Go(func() { s.fill(ctx) })
		}
	}
}

// fill keeps enough connections ready until ctx ends.
func (s *spares) fill(ctx context.Context) {
	defer s.take("") // closes all, since no server has that id
	for ctx.Err() == nil {
		pause := minRefillPause
		for s.missing() {
			if err := s.add(); err == nil {
				continue
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return
			}
			pause = min(2*pause, maxRefillPause)
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
		// An election takes spares, and must not compete with the handshakes that replace them.
		select {
		case <-time.After(minRefillPause):
		case <-ctx.Done():
		}
	}
}

func (s *spares) missing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.idle) < spareConnections
}

func (s *spares) add() error {
	members := s.network.cfg.Members()
	i := slices.IndexFunc(members, func(id string) bool { return storage.NodeName(id) == s.node })
	if i < 0 {
		return errors.New("the node is not in the configuration")
	}
	c, err := s.network.dialRaft(s.network.ctx, members[i])
	if err != nil {
		return err
	}
	sp := &spare{c, make(chan error, 1)}
	s.mu.Lock()
	s.idle = append(s.idle, sp)
	s.mu.Unlock()
	s.network.tasks.Go(func() { s.watch(sp) })
	return nil
}

// watch reads until the other end closes the connection, or take interrupts it.
func (s *spares) watch(c *spare) {
	_, err := c.Read(make([]byte, 1))
	if err == nil {
		err = errors.New("the other end sent data before it was asked")
	}
	c.ended <- err
	s.mu.Lock()
	i := slices.Index(s.idle, c)
	if i >= 0 {
		s.idle = slices.Delete(s.idle, i, i+1)
	}
	s.mu.Unlock()
	if i >= 0 { // take has not removed it, so it is broken
		_ = c.Close()
		s.refill()
	}
}

func (s *spares) refill() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
