package inprocess

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"muster/cmd/internal/node"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// Patience is how long a cluster may take for what it should do; in a bubble it costs nothing.
const Patience = 2 * time.Minute

// Secret is that of all clusters here, unless a test configures another one.
var Secret = tlsconf.NewSecret()

// Root is the credential of clients, unless a test gives another one.
var Root = client.Config{Keys: tlsconf.NewKeyring(Secret)}

// Cluster is some nodes on a network in memory. Its methods are for the test's goroutine, and fail
// the test.
type Cluster struct {
	Network *raftnodetest.Network
	Members []*Member
	Access  client.Config // the credential of Client and Conn

	t         testing.TB
	configure func(*node.Config)
	clients   []*client.Client
	viewer    *client.Client // of View
	conns     []*grpc.ClientConn
	away      map[string]bool // isolated
}

// Member is one node, running or not.
type Member struct {
	Server
	Node *node.Node // nil while it does not run
}

// newCluster starts the nodes n1, n2, and so on. configure may change a node's configuration before
// each start. Close the cluster before the test ends.
func newCluster(t testing.TB, size int, configure func(*node.Config)) *Cluster {
	t.Helper()
	c := &Cluster{Network: raftnodetest.NewNetwork(), Access: Root, t: t, configure: configure, away: map[string]bool{}}
	for i := range size {
		c.addMember(fmt.Sprint("n", i+1))
	}
	c.Start(c.Members...)
	return c
}

func (c *Cluster) addMember(name string) *Member {
	m := &Member{Server: Server{Peer: PeerAt(name)}}
	c.Members = append(c.Members, m)
	return m
}

// Start starts members that do not run, over the storage that they had.
func (c *Cluster) Start(members ...*Member) {
	c.t.Helper()
	for _, m := range members {
		c.start(m)
	}
}

func (c *Cluster) start(m *Member) {
	c.t.Helper()
	cfg := m.Config(c.Network.NewSockets(m.Address))
	cfg.Keys, cfg.OpenMetrics = tlsconf.NewKeyring(Secret), true
	for _, p := range c.Members {
		cfg.Peers = append(cfg.Peers, p.Peer)
	}
	if c.configure != nil {
		c.configure(&cfg)
	}
	if cfg.Keys == nil {
		c.Access = client.Config{Insecure: true}
	}
	n, err := node.Start(cfg)
	if err != nil {
		c.t.Fatalf("start %s: %v", m.Name, err)
	}
	m.Node = n
}

// Client returns an SDK client that knows all nodes. The cluster closes it.
func (c *Cluster) Client() *client.Client {
	c.t.Helper()
	return c.ClientAt("client")
}

// ClientAt is Client at a network address of its own, so that it can be cut off.
func (c *Cluster) ClientAt(address string) *client.Client {
	c.t.Helper()
	return c.ClientAs(c.Access, address)
}

// ClientAs is ClientAt with another credential.
func (c *Cluster) ClientAs(cfg client.Config, address string) *client.Client {
	c.t.Helper()
	if cfg.Dial == nil {
		cfg.Dial = c.Network.Dialer(address)
	}
	for _, m := range c.Members {
		cfg.Servers = append(cfg.Servers, m.Address)
	}
	cl, err := client.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.clients = append(c.clients, cl)
	return cl
}

// Running returns the members that run.
func (c *Cluster) Running() []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool { return m.Node == nil })
}

// Others returns all members but one.
func (c *Cluster) Others(but *Member) []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool { return m == but })
}

// Leader waits for a node that runs, is not isolated, and has the greatest published term.
func (c *Cluster) Leader() *Member {
	c.t.Helper()
	var leader *Member
	c.Eventually("a leader", func() bool {
		reachable := slices.DeleteFunc(c.Running(), func(m *Member) bool { return c.away[m.Name] })
		leader = LeaderOf(reachable, func(m *Member) *node.Node { return m.Node })
		return leader != nil
	})
	return leader
}

// Isolate cuts a node off from everybody.
func (c *Cluster) Isolate(m *Member) {
	c.away[m.Name] = true
	c.Network.Isolate(m.Address)
}

// Heal mends all links.
func (c *Cluster) Heal() {
	clear(c.away)
	c.Network.Heal()
}

// Kill ends nodes as a crash would: no peer is told, and their storage stays.
func (c *Cluster) Kill(members ...*Member) {
	c.t.Helper()
	for _, m := range members {
		c.Network.Kill(m.Address)
		c.stop(m)
	}
}

func (c *Cluster) stop(m *Member) {
	c.t.Helper()
	if m.Node == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := m.Node.Kill(ctx); err != nil {
		c.t.Errorf("kill %s: %v", m.Name, err)
	}
	m.Node = nil
}

// Eventually polls until a condition holds. It polls less often the longer it has waited, so what a
// test measures with it is at most 2 % late.
func (c *Cluster) Eventually(what string, holds func() bool) {
	c.t.Helper()
	for began := time.Now(); !holds(); time.Sleep(max(5*time.Millisecond, time.Since(began)/50)) {
		if time.Since(began) > Patience {
			for _, m := range c.Running() {
				s, state, alarms := m.Node.Status()
				c.t.Logf("%s: %v\n%v\n%v", m.Name, s, state, alarms)
			}
			c.t.Fatalf("waited %v for %s", Patience, what)
		}
	}
}

// RequireConverged waits until all running nodes have applied the same entries, and compares their
// digests.
func (c *Cluster) RequireConverged() {
	c.t.Helper()
	c.Eventually("equal digests at one index", func() bool {
		var all []Replica
		for _, m := range c.Running() {
			all = append(all, m.Replica(m.Node))
		}
		return Converged(all)
	})
}

// Close ends clients and nodes.
func (c *Cluster) Close() {
	c.t.Helper()
	c.Heal()
	for _, cl := range c.clients {
		if err := cl.Close(); err != nil {
			c.t.Errorf("close client: %v", err)
		}
	}
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	for _, m := range c.Members {
		c.stop(m)
	}
}

// Conn returns a bare connection to one node; the cluster closes it.
func (c *Cluster) Conn(m *Member) *grpc.ClientConn {
	c.t.Helper()
	return c.ConnAs(c.Access, m)
}

// ConnAs is Conn with another credential.
func (c *Cluster) ConnAs(cfg client.Config, m *Member) *grpc.ClientConn {
	c.t.Helper()
	cfg.Dial = c.Network.Dialer("client")
	conn, err := cfg.NewConn(m.Address)
	if err != nil {
		c.t.Fatal(err)
	}
	c.conns = append(c.conns, conn)
	return conn
}
