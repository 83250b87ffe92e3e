package inprocess

import (
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Agent is a host whose programs are entries in a table. By default they start at once and end when
// asked, with the exit code of a shell that got SIGTERM. The agent counts its orders.
type Agent struct {
	Member *client.Member // once it has joined
	// Offer is what the host offers: 8 slots by default.
	Offer *musterv1.HostSpec

	// At is called at each step of an order, by its name ("port", "spawn", "started", "stop rank",
	// "exited", "world ended"), and may wait.
	At func(step string)
	// Start reports whether a program starts at once; otherwise the test calls Started.
	Start func(*client.Rank) bool
	// Linger has programs that are asked to end go on until the test ends them.
	Linger bool

	mu      sync.Mutex
	spawned map[uint32]int // by rank
	stopped map[uint32]int
	ended   []string
	signals []string
	runs    map[uint32]*client.Rank
	orders  []uint64
}

// NewAgent returns an agent that has not joined yet. If worlds are given, it runs only these.
func NewAgent(worlds ...string) *Agent {
	offer := &musterv1.HostSpec{Slots: 8}
	for _, w := range worlds {
		offer.Worlds = append(offer.Worlds, &musterv1.ReservedWorld{World: w})
	}
	return &Agent{
		Offer: offer,
		At:    func(string) {}, Start: func(*client.Rank) bool { return true },
		spawned: map[uint32]int{}, stopped: map[uint32]int{}, runs: map[uint32]*client.Rank{},
	}
}

// Accept chooses a port.
func (a *Agent) Accept(r *client.Rank) error {
	a.At("port")
	if r.Order.GetExec() != nil && r.Order.GetMasterPort() == 0 {
		r.Order.MasterPort = 29500
	}
	return nil
}

// Resume is not called: no Agent follows another.
func (a *Agent) Resume(*client.Rank) bool { return false }

// Forget needs nothing.
func (a *Agent) Forget(*client.Rank) {}

// Spawn notes a run, and starts it.
func (a *Agent) Spawn(r *client.Rank) {
	a.mu.Lock()
	a.spawned[r.Order.Proc.Rank]++
	a.runs[r.Order.Proc.Rank] = r
	a.orders = append(a.orders, r.Number)
	a.mu.Unlock()
	a.At("spawn")
	if a.Start(r) {
		r.Started()
		a.At("started")
	}
}

// StopRank ends a run, or not.
func (a *Agent) StopRank(r *client.Rank, _ time.Duration, _ string) {
	a.mu.Lock()
	a.stopped[r.Order.Proc.Rank]++
	a.mu.Unlock()
	a.At("stop rank")
	if a.Linger {
		return
	}
	r.Exited(&musterv1.Exit{Code: 143})
	a.At("exited")
}

// SignalRank notes a signal.
func (a *Agent) SignalRank(r *client.Rank, signal syscall.Signal) {
	a.mu.Lock()
	a.signals = append(a.signals, fmt.Sprintf("%d: %v", r.Order.Proc.Rank, signal))
	a.mu.Unlock()
}

// WorldEnded notes the end of a world.
func (a *Agent) WorldEnded(e *musterv1.WorldEnded) {
	a.mu.Lock()
	a.ended = append(a.ended, fmt.Sprintf("%s %d %s", e.World, e.Generation, fsm.StatusName(e.Status)))
	a.mu.Unlock()
	a.At("world ended")
}

// Counts are how often each rank was spawned and stopped here.
func (a *Agent) Counts() (spawned, stopped map[uint32]int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	copied := func(m map[uint32]int) map[uint32]int {
		out := map[uint32]int{}
		for k, v := range m {
			out[k] = v
		}
		return out
	}
	return copied(a.spawned), copied(a.stopped)
}

// Ended are the worlds whose end the agent was told, with their generations and how they ended.
func (a *Agent) Ended() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.ended)
}

// Run is the newest run of a rank; nil if there was none.
func (a *Agent) Run(rank uint32) *client.Rank {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.runs[rank]
}

// Config is what the agent joins with.
func (a *Agent) Config(name string) client.MemberConfig {
	return client.MemberConfig{Key: name, Machine: name, Address: "tcp:" + name, Host: a, Offer: a.Offer}
}

// Join makes the agent a host of the pool, at a network address of its own.
func (a *Agent) Join(t *testing.T, c *Cluster, name string) *Agent {
	t.Helper()
	return a.JoinFrom(t, c, name, name)
}

// JoinFrom is Join at another network address than the host's name.
func (a *Agent) JoinFrom(t *testing.T, c *Cluster, name, address string) *Agent {
	t.Helper()
	m, err := c.ClientAt(address).Join(Soon(t), a.Config(name))
	require.NoError(t, err)
	a.Member = m
	return a
}
