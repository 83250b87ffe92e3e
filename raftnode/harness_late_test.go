package raftnode_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/raftnode"
)

// messages is a set of kinds of Raft messages.
type messages uint32

const (
	heartbeats      messages = 1 << heartbeatMessage
	appends         messages = 1 << appendMessage
	voteRequests    messages = 1 << voteMessage
	preVoteRequests messages = 1 << preVoteMessage
	// Responses are held on the link of their requests.
	voteResponses = voteRequests << messageKinds
)

// lateCluster is a cluster that can hold messages back by their kind.
type lateCluster struct {
	*cluster
	disks        map[string]*disk
	acknowledged []string

	mu      sync.Mutex
	held    map[[2]string]messages // by the addresses of caller and callee
	changed chan struct{}
}

func withLateMessages(t *testing.T, f func(t *testing.T, c *lateCluster, leader, follower, other *member)) {
	t.Helper()
	late := &lateCluster{disks: map[string]*disk{}, held: map[[2]string]messages{}}
	cfg := clusterConfig{Storage: storageOn(late.disks), Configure: func(cfg *raftnode.Config) {
		dial, from := cfg.Dial, cfg.Advertise
		cfg.Dial = func(ctx context.Context, to string) (net.Conn, error) {
			conn, err := dial(ctx, to)
			if err != nil {
				return nil, err
			}
			return &lateConn{Conn: conn, cluster: late, link: [2]string{from, to}}, nil
		}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		late.cluster = c
		defer late.releaseAll()
		leader, others := settled(t, c)
		f(t, late, leader, others[0], others[1])
	})
}

func (c *lateCluster) hold(from, to *member, m messages) {
	c.change(func() { c.held[[2]string{from.Address, to.Address}] |= m })
}

func (c *lateCluster) release(from, to *member, m messages) {
	c.change(func() { c.held[[2]string{from.Address, to.Address}] &^= m })
}

func (c *lateCluster) releaseAll() { c.change(func() { clear(c.held) }) }

func (c *lateCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// pass waits while a kind of message is held on a link.
func (c *lateCluster) pass(link [2]string, m messages) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.held[link]&m != 0 {
		if c.changed == nil {
			c.changed = make(chan struct{})
		}
		changed := c.changed
		c.mu.Unlock()
		<-changed
		c.mu.Lock()
	}
}

// stand starts an election as a failover or a transfer does.
func (c *lateCluster) stand(m *member) {
	c.t.Helper()
	require.NoError(c.t, m.Node.Stand(c.t.Context()))
	time.Sleep(time.Millisecond)
}

func (c *lateCluster) elect(m *member) {
	c.t.Helper()
	c.stand(m)
	require.NotNil(c.t, m.Term(), "%s has not been elected", m.Name)
}

func (c *lateCluster) awaitTerm(m *member, term uint64) {
	c.t.Helper()
	c.Eventually("a heartbeat", func() bool { return m.Node.Raft().CurrentTerm() == term })
}

// tryWrite reports whether a line is acknowledged soon.
func (c *lateCluster) tryWrite(term *raftnode.Term, text string) bool {
	ctx, cancel := context.WithTimeout(c.t.Context(), raftnode.DefaultTimeout/5)
	defer cancel()
	_, err := term.Propose(ctx, line(text))
	if err == nil {
		c.acknowledged = append(c.acknowledged, text)
	}
	return err == nil
}

// requireSafety lets the cluster recover, and then compares logs and states.
func (c *lateCluster) requireSafety() {
	c.t.Helper()
	settle()
	require.True(c.t, c.tryWrite(c.Leader().Term(), "after"))
	c.RequireConverged()
	seen := map[[2]uint64]string{} // by index and term
	for _, m := range c.Members {
		var log []string
		for e, i := (raft.Log{}), uint64(1); c.disks[m.Name].GetLog(i, &e) == nil; i++ {
			at, content := [2]uint64{e.Index, e.Term}, string(e.Data)
			if other, ok := seen[at]; ok && other != content {
				c.t.Errorf("%s has another entry at index %d, term %d", m.Name, e.Index, e.Term)
			}
			seen[at] = content
			log = append(log, fmt.Sprint(e.Term))
		}
		c.t.Logf("%s has the terms %s and the lines %q", m.Name, strings.Join(log, " "), lines(m))
		assert.Subset(c.t, lines(m), c.acknowledged, "%s lacks an acknowledged write", m.Name)
		assert.Empty(c.t, m.Node.Status().Problem, m.Name)
	}
}

// lateConn is a connection that a node has dialled. Raft writes a small request in one call.
type lateConn struct {
	net.Conn
	cluster *lateCluster
	link    [2]string
	awaited atomic.Uint32 // the kind of the next response
}

func (c *lateConn) Write(b []byte) (int, error) {
	if q := decodeRequest(b); q != nil {
		kind := messages(1) << q.kind
		c.awaited.Store(uint32(kind << messageKinds))
		c.cluster.pass(c.link, kind)
	}
	return c.Conn.Write(b)
}

func (c *lateConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.cluster.pass(c.link, messages(c.awaited.Load()))
	return n, err
}
