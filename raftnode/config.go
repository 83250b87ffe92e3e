package raftnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

// Config of a Node. Zero durations and sizes mean the defaults.
type Config struct {
	Name      string         // letters, digits, '.', '_' and '-', at most 63
	Advertise string         // the address that other nodes use for this one, host:port
	Peers     []peers.Peer   // the nodes that bootstrap the cluster, including this one; empty: only this one
	Join      []string       // addresses of nodes whose cluster an empty node joins instead
	Storage   *storage.Store // the node closes it
	Listener  net.Listener   // for other nodes; the node closes it
	Dial      func(ctx context.Context, address string) (net.Conn, error)
	// Verify is that of peers.Config.
	Verify  func(c net.Conn, node string) error
	Machine StateMachine
	// TermStart returns settings, wall clock and execution id for the first entry of a leadership
	// term. The node adds server id, cluster id and voters.
	TermStart func() *musterv1.TermStart

	// Timeout of heartbeats, elections and the leader's lease. If a leader's machine vanishes, another
	// leader follows soon after the timeout, or after four at worst. A timeout that is shorter
	// than the pauses of a machine causes needless elections.
	Timeout time.Duration

	// CleanupDeadAfter is how long a server may be silent before this node, as leader, removes it. 0:
	// forever.
	CleanupDeadAfter time.Duration

	// GuardRemoval may refuse the removal of a server, and must be quick. It gets the names of the
	// voters that would remain, and of all servers that answer. Unless it refuses, done is called
	// after the change. May be nil.
	GuardRemoval func(ctx context.Context, remaining, live []string) (done func(), err error)

	// SnapshotBytes is how much log is applied between snapshots.
	SnapshotBytes int64
	// TrailingLogs is how many entries a snapshot leaves in the log, for followers that missed few.
	// It leaves fewer if they are large.
	TrailingLogs uint64

	// DiskFence is how late a write to the disk may be before the node stops leading and voting.
	DiskFence time.Duration
	// DiskHangs is called with a description when a write is later than storage.HangLimit. The process
	// should exit, because the write cannot be abandoned. May be nil.
	DiskHangs func(what string)

	// MinFree is how many bytes should be free on the disk; see Node.Space. Negative: no limit.
	MinFree int64
	// FreeBytes returns how many bytes are free. nil: as the file system reports.
	FreeBytes func() (int64, error)

	// Observer receives measurements. May be nil.
	Observer Observer

	// Logger of the node and, named "raft", of Raft. nil: silent.
	Logger hclog.Logger

	// For this package's tests.
	afterReadIndex  func()       // called between the read index and the proof of leadership
	beforeEvent     func(*Term)  // called before the run goroutine waits for an event, with the published term
	beforeBootstrap func() error // called when all nodes have adopted the cluster; an error ends the start
}

// Profile is a distance between nodes, with a suitable timeout.
type Profile struct {
	Name     string        // as an operator types it
	Timeout  time.Duration // over ten round trips, so that one lost packet causes no election
	Distance string        // in words
}

// Profiles lists all profiles, the default first.
var Profiles = []Profile{
	{Name: "lan", Timeout: DefaultTimeout, Distance: "nodes of one data center, round trips below 10ms"},
	{Name: "wan", Timeout: 1500 * time.Millisecond, Distance: "nodes of several regions, round trips to 150ms"},
}

// Defaults of Config.
const (
	// DefaultTimeout: two busy cores lost no leader in ten minutes of full load with 200 ms.
	DefaultTimeout       = 200 * time.Millisecond
	DefaultSnapshotBytes = 64 << 20
	DefaultMinFree       = 256 << 20 // or minFreeSnapshots times SnapshotBytes, if that is more
	defaultTrailingLogs  = 4096
	defaultDiskFence     = 2 * time.Second

	// minFreeSnapshots: while a snapshot is written, two older ones exist and the log keeps growing.
	minFreeSnapshots = 4

	minTimeout = 50 * time.Millisecond
)

func (c Config) withDefaults() Config {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	if c.DiskFence == 0 {
		c.DiskFence = defaultDiskFence
	}
	if c.SnapshotBytes == 0 {
		c.SnapshotBytes = DefaultSnapshotBytes
	}
	if c.MinFree == 0 {
		c.MinFree = max(DefaultMinFree, minFreeSnapshots*c.SnapshotBytes)
	}
	if c.TrailingLogs == 0 {
		c.TrailingLogs = defaultTrailingLogs
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	if c.Observer == nil {
		c.Observer = noObserver{}
	}
	if len(c.Peers) == 0 {
		c.Peers = []peers.Peer{{Name: c.Name, Address: c.Advertise}}
	}
	return c
}

// Validate returns an error that names the invalid field.
func (c Config) Validate() error {
	switch err := c.ValidateOptions(); {
	case err != nil:
		return err
	case c.Storage == nil || c.Listener == nil || c.Dial == nil || c.Machine == nil || c.TermStart == nil:
		return errors.New("storage, listener, dial, machine and term start are required")
	case c.Storage.Identity().Name != c.Name:
		return fmt.Errorf("the storage belongs to node %s, this node is %s", c.Storage.Identity().Name, c.Name)
	}
	return nil
}

// ValidateOptions is Validate for only the fields that a user chooses.
func (c Config) ValidateOptions() error {
	c = c.withDefaults()
	if err := storage.CheckName(c.Name); err != nil {
		return err
	}
	switch {
	case c.Advertise == "":
		return errors.New("no address to advertise: give the host:port that other nodes use for this one")
	case c.Timeout < minTimeout:
		return fmt.Errorf("timeout %v is below %v: every pause of a machine would cause an election", c.Timeout, minTimeout)
	case c.DiskFence < 0 || c.DiskFence >= storage.HangLimit:
		return fmt.Errorf("disk fence %v: give more than 0 and less than %v", c.DiskFence, storage.HangLimit)
	case c.SnapshotBytes < 0:
		return fmt.Errorf("snapshot bytes %d is negative", c.SnapshotBytes)
	}
	return c.validatePeers()
}

func (c Config) validatePeers() error {
	names, addresses := map[string]bool{}, map[string]string{}
	for _, p := range c.Peers {
		if storage.CheckName(p.Name) != nil || p.Address == "" {
			return fmt.Errorf("peer %q at %q: each peer needs a valid name and an address", p.Name, p.Address)
		}
		if names[p.Name] {
			return fmt.Errorf("peer %s is listed twice", p.Name)
		}
		if other, taken := addresses[p.Address]; taken {
			return fmt.Errorf("peers %s and %s have the same address %s", other, p.Name, p.Address)
		}
		names[p.Name], addresses[p.Address] = true, p.Name
	}
	if len(c.Join) > 0 {
		return nil // the peers are only hints
	}
	if !names[c.Name] {
		return fmt.Errorf("node %s is not among its peers: list all nodes of the cluster, including this one", c.Name)
	}
	if addresses[c.Advertise] != c.Name {
		return fmt.Errorf("node %s advertises %s, which is not its address in the list of peers", c.Name, c.Advertise)
	}
	return nil
}
