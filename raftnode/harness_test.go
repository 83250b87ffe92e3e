package raftnode_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// timeout limits everything that a cluster is expected to do.
const timeout = 30 * time.Second

// clusterConfig configures a cluster.
type clusterConfig struct {
	// Nodes is the number of nodes; 0 means three.
	Nodes int
	// Machine returns a new state machine for a node. It is called at each start.
	Machine func(name string) raftnode.StateMachine
	// Digest identifies a state. RequireConverged calls it inside Node.Read.
	Digest func(raftnode.StateMachine) string
	// Sealer returns the Sealer of a new term. nil: nothing is added to entries.
	Sealer func(m *member, t *raftnode.Term) raftnode.Sealer
	// Storage opens the storage of a node. It is called at each start. nil: in memory.
	Storage func(name string) (*storage.Store, error)
	// Configure changes the configuration of a node before each start. May be nil.
	Configure func(*raftnode.Config)
}

// cluster runs some nodes on a Network. Only the test's goroutine may call its methods. They fail
// the test if they cannot do what they promise.
type cluster struct {
	Network *raftnodetest.Network
	Members []*member

	t        testing.TB
	cfg      clusterConfig
	isolated map[string]bool
}

// member is one node, running or not.
type member struct {
	Name    string
	Address string
	// Node is nil while the member does not run.
	Node *raftnode.Node
	// Machine is the state machine of Node. Use it inside Node.Read only.
	Machine raftnode.StateMachine

	join     []string // instead of peers
	memory   *storage.Store
	term     atomic.Pointer[raftnode.Term] // the latest
	stop     context.CancelFunc            // ends the goroutine that follows the terms
	followed sync.WaitGroup                // that goroutine
}

// newCluster starts a cluster of nodes n1, n2, …. Close it before the test ends.
func newCluster(t testing.TB, cfg clusterConfig) *cluster {
	t.Helper()
	if cfg.Nodes == 0 {
		cfg.Nodes = 3
	}
	c := &cluster{Network: raftnodetest.NewNetwork(), t: t, cfg: cfg, isolated: map[string]bool{}}
	for i := range cfg.Nodes {
		name := fmt.Sprintf("n%d", i+1)
		c.Members = append(c.Members, &member{Name: name, Address: name + ":7700", memory: raftnodetest.NewStorage(name)})
	}
	for _, m := range c.Members {
		c.start(m)
	}
	return c
}

func (c *cluster) start(m *member) {
	c.t.Helper()
	store := m.memory
	if c.cfg.Storage != nil {
		var err error
		if store, err = c.cfg.Storage(m.Name); err != nil {
			c.t.Fatalf("storage of %s: %v", m.Name, err)
		}
	}
	cfg := raftnode.Config{
		Name: m.Name, Advertise: m.Address, Storage: store, Listener: c.Network.Listen(m.Address),
		Dial: c.Network.Dialer(m.Address), Machine: c.cfg.Machine(m.Name),
		TermStart: func() *musterv1.TermStart {
			return &musterv1.TermStart{UnixMicros: uint64(time.Now().UnixMicro()), ExecutionId: "test"}
		},
	}
	for _, p := range c.Members {
		if p.join == nil {
			cfg.Peers = append(cfg.Peers, peers.Peer{Name: p.Name, Address: p.Address})
		}
	}
	if m.join != nil {
		cfg.Peers, cfg.Join = nil, m.join
	}
	if c.cfg.Configure != nil {
		c.cfg.Configure(&cfg)
	}
	node, err := raftnode.Start(cfg)
	if err != nil {
		c.t.Fatalf("start %s: %v", m.Name, err)
	}
	m.Node, m.Machine = node, cfg.Machine
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	m.followed.Go(func() { c.followTerms(ctx, m, node) })
}

// followTerms begins each term of a node.
func (c *cluster) followTerms(ctx context.Context, m *member, node *raftnode.Node) {
	for {
		select {
		case t := <-node.Terms():
			var sealer raftnode.Sealer = emptySealer{}
			if c.cfg.Sealer != nil {
				sealer = c.cfg.Sealer(m, t)
			}
			t.Begin(sealer)
			m.term.Store(t)
		case <-ctx.Done():
			return
		}
	}
}

// emptySealer adds nothing to entries.
type emptySealer struct{}

func (emptySealer) Seal(*musterv1.Entry, int) func([]*musterv1.Outcome, error) { return nil }

// Member returns the member with that name.
func (c *cluster) Member(name string) *member {
	c.t.Helper()
	for _, m := range c.Members {
		if m.Name == name {
			return m
		}
	}
	c.t.Fatalf("no member %s", name)
	return nil
}

// Running returns the members that run.
func (c *cluster) Running() []*member {
	var running []*member
	for _, m := range c.Members {
		if m.Node != nil {
			running = append(running, m)
		}
	}
	return running
}

// Leader waits for a member that can prove its leadership. It ignores isolated members.
func (c *cluster) Leader() *member {
	c.t.Helper()
	var leader *member
	c.Eventually("a leader", func() bool {
		for _, m := range c.Running() {
			if t := m.Term(); t != nil && !c.isolated[m.Name] && provesLeadership(t) {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

func provesLeadership(t *raftnode.Term) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return t.ReadBarrier(ctx) == nil
}

// Term returns the current leadership term of a member, or nil.
func (m *member) Term() *raftnode.Term {
	if t := m.term.Load(); t != nil && t.Context().Err() == nil {
		return t
	}
	return nil
}

// Isolate cuts the links between a member and all others.
func (c *cluster) Isolate(name string) {
	c.isolated[name] = true
	c.Network.Isolate(c.Member(name).Address)
}

// Heal restores all links.
func (c *cluster) Heal() {
	clear(c.isolated)
	c.Network.Heal()
}

// Kill ends a member like a crash of its process. Its storage remains.
func (c *cluster) Kill(name string) {
	c.t.Helper()
	m := c.Member(name)
	c.Network.Kill(m.Address)
	c.close(m)
}

func (c *cluster) close(m *member) {
	c.t.Helper()
	if m.Node == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := m.Node.Close(ctx); err != nil {
		c.t.Errorf("close %s: %v", m.Name, err)
	}
	m.stop()
	m.followed.Wait()
	m.Node, m.Machine = nil, nil
}

// Restart starts a member that does not run, with its former storage.
func (c *cluster) Restart(name string) {
	c.t.Helper()
	c.start(c.stopped(name))
}

// RequireConverged waits until all running members have applied the same entries to equal states.
func (c *cluster) RequireConverged() {
	c.t.Helper()
	var states string
	converged := func() bool {
		leader := c.Leader()
		target := leader.Node.Status().AppliedIndex
		want, index := c.digest(leader)
		states = ""
		same := index == target
		for _, m := range c.Running() {
			digest, index := c.digest(m)
			states += fmt.Sprintf("%s at %d: %s\n", m.Name, index, digest)
			same = same && index == target && digest == want
		}
		return same
	}
	for deadline := time.Now().Add(timeout); !converged(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("members did not converge:\n%s", states)
		}
	}
}

// digest returns the digest of a member's state and the index of its last entry.
func (c *cluster) digest(m *member) (digest string, index uint64) {
	m.Node.Read(func() { digest, index = c.cfg.Digest(m.Machine), m.Node.Status().AppliedIndex })
	return digest, index
}

// Wipe gives a stopped member empty storage in memory, and returns the former one.
func (c *cluster) Wipe(name string) (former *storage.Store) {
	c.t.Helper()
	return c.ReplaceStorage(name, raftnodetest.NewStorage(name))
}

// ReplaceStorage gives a stopped member other storage in memory, and returns the former one.
func (c *cluster) ReplaceStorage(name string, s *storage.Store) (former *storage.Store) {
	c.t.Helper()
	m := c.stopped(name)
	former, m.memory = m.memory, s
	return former
}

// Move gives a stopped member another address. Running members are not informed.
func (c *cluster) Move(name, address string) {
	c.t.Helper()
	c.stopped(name).Address = address
}

func (c *cluster) stopped(name string) *member {
	c.t.Helper()
	m := c.Member(name)
	if m.Node != nil {
		c.t.Fatalf("%s is running", name)
	}
	return m
}

// Eventually polls until a condition holds. If it never does, the test fails.
func (c *cluster) Eventually(what string, holds func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(timeout); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			for _, m := range c.Running() {
				c.t.Logf("%s: %+v", m.Name, m.Node.Status())
			}
			c.t.Fatalf("waited %v for %s", timeout, what)
		}
	}
}

// Close closes all members.
func (c *cluster) Close() {
	c.t.Helper()
	c.Heal()
	for _, m := range c.Members {
		c.close(m)
	}
}
