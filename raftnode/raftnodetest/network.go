package raftnodetest

import (
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Network connects machines in memory. An address is the name of a machine, with or without a port.
// Its methods may be called concurrently.
type Network struct {
	// Unbounded lets every write to an open end succeed at once. It is for faults that hold data
	// back: writers hold mutexes, and virtual time stops while a goroutine waits for one. Set it
	// before the first dial.
	Unbounded bool

	mu        sync.Mutex // also guards all sockets, listeners and connections
	delay     time.Duration
	newTap    func(caller, callee string) Tap                         // may be nil
	stall     func(from, to string, data []byte) (int, time.Duration) // may be nil
	faults    []*Fault
	sockets   map[string]*Sockets // the newest of each address
	listeners map[string]*listener
	conns     map[*conn]struct{}
	mended    news
}

// Fault impairs the links from one machine to another. An empty name stands for all machines.
type Fault struct {
	From, To string
	Delay    time.Duration
	// Blocked holds dials and data back until the link is mended, as TCP does by sending again.
	Blocked bool
	// Paused holds data back too, but the kernel still accepts connections.
	Paused bool

	drops, refuses bool // only Heal mends these
}

// NewNetwork returns a network without listeners.
func NewNetwork() *Network {
	return &Network{sockets: map[string]*Sockets{}, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}}
}

// SetUnbounded sets Unbounded after the first dial.
func (n *Network) SetUnbounded() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.Unbounded = true
}

// SetDelay sets how long data takes over a sound link. A dial takes twice as long.
func (n *Network) SetDelay(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// Tap receives each write to one connection, and returns how long it is delayed. Later writes in
// the same direction wait for it, as with TCP. It must neither block nor call the Network.
type Tap func(byCaller bool, data []byte) time.Duration

// SetTaps registers f, which returns the Tap of each new connection between two machines.
func (n *Network) SetTaps(f func(caller, callee string) Tap) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.newTap = f
}

// SetStalls registers f, which may stall a connection in the middle of a write. The first prompt
// bytes arrive as usual. The rest is late, and later writes and the end of the connection wait for
// it. f is called after the Tap of the same write, and must neither block nor call the Network.
func (n *Network) SetStalls(f func(from, to string, data []byte) (prompt int, late time.Duration)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stall = f
}

// Impair adds a fault. Faults may overlap.
func (n *Network) Impair(f Fault) (mend func()) { return n.add(&f) }

// ImpairBoth is Impair in both directions.
func (n *Network) ImpairBoth(f Fault) (mend func()) {
	back := f
	back.From, back.To = f.To, f.From
	return n.add(&f, &back)
}

func (n *Network) add(faults ...*Fault) (mend func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, faults...)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.faults = slices.DeleteFunc(n.faults, func(f *Fault) bool { return slices.Contains(faults, f) })
		n.mended.announce()
		for c := range n.conns {
			c.readable.announce()
		}
	}
}

// Cut drops all that the machines of two addresses send each other, without an error, until Heal.
func (n *Network) Cut(a, b string) {
	n.ImpairBoth(Fault{From: machineOf(a), To: machineOf(b), drops: true})
}

// Isolate cuts all links of an address.
func (n *Network) Isolate(address string) { n.Cut(address, "") }

// Refuse closes the connections between two addresses, and refuses new ones until Heal.
func (n *Network) Refuse(a, b string) {
	n.ImpairBoth(Fault{From: machineOf(a), To: machineOf(b), refuses: true})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closeConns(func(c *conn) bool { return c.link().refuses })
}

// Heal undoes Cut, Isolate and Refuse. It closes connections that have lost data, at both ends.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = slices.DeleteFunc(n.faults, func(f *Fault) bool { return f.drops || f.refuses })
	n.mended.announce()
	n.closeConns(func(c *conn) bool { return c.lostData || c.peer.lostData || c.peer.closed })
}

// Reset breaks all connections of a machine. Data that has not been read is lost.
func (n *Network) Reset(machine string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.owner.machine == machine || c.peer.owner.machine == machine {
			c.queue = []segment{{at: time.Now(), err: syscall.ECONNRESET}}
			c.readable.announce()
		}
	}
}

// link returns the sum of all faults from one machine to another. It is called with mu held.
func (n *Network) link(from, to string) Fault {
	sum := Fault{Delay: n.delay}
	for _, f := range n.faults {
		if from != to && (f.From == "" || f.From == from) && (f.To == "" || f.To == to) {
			sum.Delay, sum.Blocked, sum.Paused = sum.Delay+f.Delay, sum.Blocked || f.Blocked, sum.Paused || f.Paused
			sum.drops, sum.refuses = sum.drops || f.drops, sum.refuses || f.refuses
		}
	}
	return sum
}

// closeConns is called with mu held.
func (n *Network) closeConns(matches func(*conn) bool) {
	for c := range n.conns {
		if matches(c) {
			c.close()
		}
	}
}

func machineOf(address string) string {
	machine, _, _ := strings.Cut(address, ":")
	return machine
}
