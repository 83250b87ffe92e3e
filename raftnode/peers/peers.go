package peers

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// Peer is a node of the cluster as the operator configured it.
type Peer struct {
	Name    string // of the node
	Address string // host:port
}

// Config of a Network. All fields but Verify, Standing, Electorate, Repair and Forgot are
// required. The functions are called concurrently.
type Config struct {
	Self     Peer           // this node at the address that the others use
	Peers    []Peer         // the nodes that bootstrap the cluster, with or without Self
	Storage  *storage.Store // of this node
	Fence    *storage.Fence // of Storage
	Listener net.Listener   // for other nodes; the Network closes it
	Dial     func(ctx context.Context, address string) (net.Conn, error)
	Logger   hclog.Logger

	// Verify refuses an accepted connection that does not prove the name of a node. Nil accepts all.
	Verify func(c net.Conn, node string) error
	// Indexes returns the last log index and the last applied one.
	Indexes func() (last, applied uint64)
	// Members returns the server ids in the latest configuration; none if it is unknown.
	Members func() []string
	// Voters returns those of the members that have a vote.
	Voters func() []string
	// Electorate returns the servers that may have a vote.
	Electorate func() storage.Electorate
	// Leader returns the name of the leader; empty if none is known.
	Leader func() string
	// Standing reports whether this node is a candidate.
	Standing func() bool
	// Impaired reports whether this node has parked, is in doubt, or its disk is at fault.
	Impaired func() bool
	// Admit adds a server without a vote. Unless it refuses the server, it calls accepted before.
	Admit func(ctx context.Context, server string, accepted func()) error
	// Repair decides a request of RequestRepair.
	Repair func(ctx context.Context, server, replaces string) error
	// Forgot is called when the log of a follower ends before an index that it has acknowledged.
	Forgot func(server string, last, acknowledged uint64)
	// Digests returns the latest digests of this node's state.
	Digests func(from uint64) *musterv1.PeerDigests
	// Adopted is called after another node has given this one its cluster id.
	Adopted func()
	// Disconnected is called when a server closes a connection, with the id of its process.
	Disconnected func(server string, process uint64)
	// PreVote answers a request in place of Raft. If ok is false, Raft answers it.
	PreVote func(*raft.RequestPreVoteRequest) (granted, ok bool)
	// Promised reports whether PreVote has granted the request that preceded this one.
	Promised func(*raft.RequestVoteRequest) bool

	// Heartbeat is the interval of heartbeats to followers that respond; 0: Raft's own.
	Heartbeat time.Duration
}

// Network holds the connections with other nodes. Its methods may be called concurrently.
type Network struct {
	cfg       Config
	processID uint64 // random, so that another process of the same server is recognized
	others    []Peer // sorted by name
	addresses *addressBook
	changed   chan struct{} // capacity one: the members have changed

	ctx      context.Context // ends at Close
	cancel   context.CancelFunc
	tasks    sync.WaitGroup
	accepted chan *conn  // connections that other nodes have opened for Raft
	open     atomic.Bool // Raft runs

	digestConns sync.Map // *conn by server id, between two calls of Digests

	mu       sync.Mutex
	conns    map[*conn]struct{}
	closed   bool
	spares   map[string]*spares  // by node name
	progress map[string]progress // by node name
	refusals map[string]string   // why a node refuses connections, by name
	logged   map[string]bool     // refusals by this node

	milestones []milestone // oldest first; about one a second

	holders map[string]holder     // by server id
	copies  map[uint64]*knownCopy // by process id
}

// New returns a Network. Start it.
func New(cfg Config) *Network {
	n := &Network{
		cfg: cfg, processID: rand.Uint64(), spares: map[string]*spares{}, accepted: make(chan *conn),
		conns: map[*conn]struct{}{}, refusals: map[string]string{}, logged: map[string]bool{},
		progress: map[string]progress{}, changed: make(chan struct{}, 1),
		holders: map[string]holder{}, copies: map[uint64]*knownCopy{},
	}
	for _, p := range cfg.Peers {
		if p.Name != cfg.Self.Name {
			n.others = append(n.others, p)
		}
	}
	slices.SortFunc(n.others, func(a, b Peer) int { return strings.Compare(a.Name, b.Name) })
	n.addresses = newAddressBook(n.others, cfg.Storage.Addresses())
	if doubt := cfg.Storage.Identity().Doubt; doubt != nil && doubt.Known != nil {
		for node, address := range doubt.Known.Addresses {
			n.addresses.set(node, address, relayed)
		}
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n
}

// Start begins to accept connections. Until Open, it refuses those for Raft.
func (n *Network) Start() { n.tasks.Go(n.accept) }

// Open accepts connections for Raft from now on, and keeps some to each node ready.
func (n *Network) Open() {
	n.open.Store(true)
	n.tasks.Go(n.followMembers)
}

// Close closes the listener and all connections. Wait waits for their goroutines.
func (n *Network) Close() error {
	n.cancel()
	err := n.cfg.Listener.Close()
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.closeConns(func(*conn) bool { return true })
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Wait waits for all goroutines after Close.
func (n *Network) Wait() { n.tasks.Wait() }

// Others returns the configured nodes without this one, sorted by name.
func (n *Network) Others() []Peer { return n.others }

// Address returns where a node most likely serves; empty for an unknown node.
func (n *Network) Address(node string) string {
	if node == n.cfg.Self.Name {
		return n.cfg.Self.Address
	}
	if addresses := n.addresses.of(node); len(addresses) > 0 {
		return addresses[0]
	}
	return ""
}

// Problem describes why other nodes refuse this one; empty if none does.
func (n *Network) Problem() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var reasons []string
	for _, node := range slices.Sorted(maps.Keys(n.refusals)) {
		reasons = append(reasons, n.refusals[node])
	}
	return strings.Join(slices.Compact(reasons), "; ")
}

// conn is a connection to or from another node.
type conn struct {
	net.Conn
	network *Network
	inUse   atomic.Bool // by Raft
	closed  atomic.Bool // by this node

	// The server at the other end and its process. They are written with network.mu held, after the
	// greeting and before Raft gets the connection.
	server  string
	process uint64
}

// track registers a connection, so that Close closes it.
func (n *Network) track(c net.Conn, server string, process uint64) (*conn, error) {
	tracked := &conn{Conn: c, network: n, server: server, process: process}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	n.conns[tracked] = struct{}{}
	return tracked, nil
}

func (n *Network) closeConns(match func(*conn) bool) {
	n.mu.Lock()
	conns := slices.Collect(maps.Keys(n.conns))
	n.mu.Unlock()
	for _, c := range conns {
		if match(c) {
			_ = c.Close()
		}
	}
}

// connected reports whether a server that matches has a connection with this node.
func (n *Network) connected(match func(server string) bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.server != "" && match(c.server) {
			return true
		}
	}
	return false
}

// Read also detects that the other end has closed the connection.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && c.server != "" && !c.closed.Load() && !isTimeout(err) {
		c.network.cfg.Disconnected(c.server, c.process)
	}
	return n, err
}

func (c *conn) Close() error {
	c.closed.Store(true)
	c.network.mu.Lock()
	delete(c.network.conns, c)
	c.network.mu.Unlock()
	return c.Conn.Close()
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}
