package raftnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

const (
	// commitTimeout is how often an idle leader sends its followers the commit index, within a factor
	// of two. Usually announceCommit is sooner. It also paces a follower that catches up.
	commitTimeout = 50 * time.Millisecond
	// heartbeatsPerTimeout is how many heartbeats a follower must miss before it suspects the leader.
	heartbeatsPerTimeout = 4
	// maxAppendEntries limits one Raft message to 64 entries of 256 KiB.
	maxAppendEntries = 64
	// Raft also takes snapshots by itself, by time and number of entries. These limits are so high
	// that takeSnapshots is always earlier, except with tiny entries.
	snapshotInterval  = 2 * time.Minute
	snapshotThreshold = 1 << 18
	// restartTimeout limits the shutdown of a Raft that is being restarted.
	restartTimeout = 30 * time.Second
)

// Node is one Raft node. Its methods may be called concurrently.
type Node struct {
	cfg      Config
	logger   hclog.Logger
	storage  *storage.Store
	fence    *storage.Fence
	space    *storage.SpaceMonitor
	network  *peers.Network
	applier  *applier
	failover *failover
	scrubber *storage.Scrubber // nil without files
	files    filesReport
	repairs  repairTurn

	ctx       context.Context // ends when Close begins
	cancel    context.CancelFunc
	done      chan struct{} // closed when run has returned
	closeOnce sync.Once
	closeErr  error

	raft       atomic.Pointer[engine] // nil until the node has a cluster
	term       atomic.Pointer[Term]   // nil while no term is published
	divergence atomic.Pointer[string] // describes how the state of other nodes differs
	elections  atomic.Uint64

	// Signals of capacity one.
	terms        chan *Term
	renewals     chan *Term
	resignations chan resignation
	parked       chan struct{}
	adopted      chan struct{} // the node has received its cluster id
	outdated     chan struct{} // Raft must be restarted
	fenceChanged chan struct{}
	reopen       chan error

	starting      sync.Mutex    // held while Raft starts
	reconfiguring chan struct{} // capacity one: full during a change of the members
	transferring  chan struct{} // capacity one: full while a transfer of leadership keeps the log as it is
	snapshotting  chan struct{} // capacity one: full during a call of snapshot

	stateMu sync.Mutex
	role    Role // while raft is nil
	problem string

	pendingMu sync.Mutex
	pending   map[*pendingEntry]struct{} // of all terms

	tasksMu sync.Mutex
	closing bool           // no more tasks
	tasks   sync.WaitGroup // goroutines that call Raft
}

// Start starts a node and returns at once. The node then looks for its cluster; Status reports the
// progress. On success the node closes storage and listener, otherwise the caller does.
func Start(cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	n := &Node{
		cfg: cfg, logger: cfg.Logger, storage: cfg.Storage, done: make(chan struct{}),
		terms: make(chan *Term, 1), renewals: make(chan *Term, 1), resignations: make(chan resignation, 1),
		parked: make(chan struct{}, 1), adopted: make(chan struct{}, 1), outdated: make(chan struct{}, 1), fenceChanged: make(chan struct{}, 1),
		role: RoleStarting, pending: map[*pendingEntry]struct{}{}, reconfiguring: make(chan struct{}, 1),
		transferring: make(chan struct{}, 1), snapshotting: make(chan struct{}, 1), reopen: make(chan error, 1),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.applier = &applier{machine: cfg.Machine, logger: n.logger, snapshotBytes: cfg.SnapshotBytes, snapshotDue: make(chan struct{}, 1),
		snapshotTurn: make(chan struct{}, 1), onPark: func() { signal(n.parked) }, onCommit: n.announceCommit}
	n.failover = &failover{n: n, disconnects: make(chan process, 16), agreed: make(chan struct{}, 1)}
	n.fence = n.storage.Fence(cfg.DiskFence, storage.Events{
		Changed:  func() { signal(n.fenceChanged) },
		Hung:     n.diskHung,
		Stored:   cfg.Observer.Stored,
		Outdated: func() { signal(n.outdated) },
	})
	n.scrubber = n.storage.Scrubber(n.applier.index.value.Load)
	n.space = n.storage.MonitorSpace(cfg.MinFree, cfg.FreeBytes, n.logger)
	n.network = peers.New(peers.Config{
		Self: peers.Peer{Name: cfg.Name, Address: cfg.Advertise}, Peers: cfg.Peers, Storage: n.storage, Fence: n.fence,
		Listener: cfg.Listener, Dial: cfg.Dial, Verify: cfg.Verify, Logger: n.logger.Named("peers"),
		Indexes: n.indexes, Members: n.members, Digests: n.applier.digests.encode, Adopted: func() { signal(n.adopted) },
		Voters: n.voters, Electorate: n.electorate, Leader: n.leaderName, Standing: n.isCandidate, Impaired: n.impaired, Admit: n.admit,
		Disconnected: n.failover.disconnected, PreVote: n.failover.answerPreVote, Promised: n.failover.hasPromised,
		Heartbeat: cfg.Timeout / heartbeatsPerTimeout, Repair: n.answerRepair, Forgot: n.followerForgot,
	})
	n.applier.onMembers = n.membersCommitted
	n.applier.tail.maxEntries = cfg.TrailingLogs
	n.reportDropped()
	n.network.Start()
	go n.run()
	return n, nil
}

// run finds the node's cluster, starts Raft, and leads when Raft elects this node.
func (n *Node) run() {
	defer close(n.done)
	n.spawn(func() { n.fence.Run(n.ctx, n.logger) })
	n.spawn(func() { n.space.Run(n.ctx) })
	if n.storage.IsStandIn() {
		n.awaitRepair()
		return
	}
	err := n.findCluster()
	if err == nil {
		err = n.stayOutIfCopy()
	}
	if err == nil {
		err = n.startRaft()
	}
	if err == nil {
		n.network.Open()
		n.failover.standAlone()
		var tasks sync.WaitGroup
		tasks.Go(n.takeSnapshots) // these end with n.ctx
		tasks.Go(n.discover)
		tasks.Go(n.compareDigests)
		tasks.Go(n.failover.run)
		if n.scrubber != nil {
			tasks.Go(n.resolveDoubt)
			tasks.Go(n.finishRepair)
			tasks.Go(n.scrub)
			tasks.Go(n.watchFiles)
			tasks.Go(n.reclaimSpace)
		}
		defer tasks.Wait()
		err = n.serve()
	}
	if err != nil && n.ctx.Err() == nil {
		n.logger.Error("the node does not run", "error", err)
		n.setState(RoleStarting, "not running: "+err.Error())
		if damage, _ := n.storage.Damaged(); damage != nil {
			go n.scrubber.GiveUp(damage)
		}
	}
}

// copyReminderInterval is how often a copy greets the other nodes, so that they keep reporting it.
const copyReminderInterval = time.Second

// stayOutIfCopy returns nil unless this node runs on a copy of another server's data directory. A
// copy waits until it is stopped, even if its original stops first: it lacks the later votes and
// entries of the original.
func (n *Node) stayOutIfCopy() error {
	verdict := n.network.CheckMove(n.ctx)
	if verdict == nil {
		return nil
	}
	n.setState(RoleStarting, verdict.Error())
	for n.ctx.Err() == nil {
		n.sleep(copyReminderInterval)
		_ = n.network.CheckMove(n.ctx)
	}
	return n.ctx.Err()
}

// serve leads or follows until the node stops. It restarts Raft when its view of the log is old.
func (n *Node) serve() error {
	for {
		if n.lead(); n.ctx.Err() != nil {
			return nil
		}
		n.logger.Info("restarting Raft after a snapshot that replaced a longer log")
		ctx, cancel := context.WithTimeout(n.ctx, restartTimeout)
		err := n.stopRaft(ctx)
		cancel()
		if err != nil {
			return err
		}
		if err := n.startRaft(); err != nil {
			return err
		}
	}
}

func (n *Node) startRaft() error {
	n.setState(RoleStarting, "")
	if err := n.storage.Prepare(n.applier.checkSnapshot); err != nil {
		return fmt.Errorf("compare the log with the snapshot: %w", err)
	}
	n.starting.Lock()
	defer n.starting.Unlock()
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.storage.Identity().ServerID)
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = n.cfg.Timeout, n.cfg.Timeout, n.cfg.Timeout
	if n.isInDoubt() {
		c.HeartbeatTimeout, c.ElectionTimeout = noElection, noElection
	}
	c.CommitTimeout, c.MaxAppendEntries = commitTimeout, maxAppendEntries
	c.SnapshotInterval, c.SnapshotThreshold, c.TrailingLogs = snapshotInterval, snapshotThreshold, n.cfg.TrailingLogs
	c.ShutdownOnRemove, c.NoLegacyTelemetry = false, true
	c.BatchApplyCh = true // Otherwise the leader writes each entry of a restore by itself: see maxPendingChunks.
	c.Logger = n.logger.Named("raft")
	t := n.network.NewTransport()
	logs, stable, snapshots := n.storage.Raft()
	r, err := raft.NewRaft(c, n.applier, logs, stable, snapshots, t)
	if err != nil {
		return errors.Join(fmt.Errorf("start Raft: %w", err), t.Close())
	}
	n.raft.Store(&engine{Raft: r, transport: t, stopped: make(chan struct{})})
	return nil
}

// announceCommit passes a commit on to the followers, if this node has any.
func (n *Node) announceCommit(index, term uint64, commands int) {
	if e := n.raft.Load(); e != nil {
		e.transport.Committed(index, term, commands >= manyCommands)
	}
}

// stopRaft shuts Raft down. That may hang if Raft is taking a snapshot or changing its
// configuration (raft#268, raft#312).
func (n *Node) stopRaft(ctx context.Context) error {
	e := n.raft.Load()
	if e == nil {
		return nil
	}
	e.stop()
	if err := wait(ctx, e.stopped); err != nil {
		return fmt.Errorf("stop Raft: it did not end in time; its files stay open until the process exits: %w", err)
	}
	return nil
}

func (n *Node) diskHung(what string) {
	n.logger.Error("the disk hangs", "what", what)
	if n.cfg.DiskHangs != nil {
		n.cfg.DiskHangs(what)
	}
}

// Terms returns the channel with the latest leadership term of this node. The term may have ended.
func (n *Node) Terms() <-chan *Term { return n.terms }

// Read calls f while no entry is applied. f must be short. It must not keep references into the
// state machine, except to values that are never changed in place.
func (n *Node) Read(f func()) {
	n.applier.mu.RLock()
	defer n.applier.mu.RUnlock()
	f()
}

// Close stops the node and closes storage and listener. If ctx ends first it returns an error, and
// files may stay open until the process exits. It does not transfer leadership.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() { n.closeErr = n.close(ctx) })
	return n.closeErr
}

func (n *Node) close(ctx context.Context) error {
	n.setState(RoleStopped, "")
	n.cancel()
	if err := wait(ctx, n.done); err != nil {
		_ = n.network.Close()
		return fmt.Errorf("stop the node: it is still busy starting Raft: %w", err)
	}
	// A Raft that stops leaves the outcome of pending calls unknown. So they first get the time in
	// which an isolated leader steps down and answers them.
	pending, cancel := context.WithTimeout(ctx, 4*n.cfg.Timeout)
	defer cancel()
	unanswered := wait(pending, n.lastTask())
	n.applier.isClosing.Store(true)
	err := n.stopRaft(ctx)
	n.failPending("it has stopped")
	err = errors.Join(err, n.network.Close())
	n.network.Wait()
	if err != nil {
		return err // the log may still be written
	}
	if unanswered != nil {
		n.logger.Warn("stopped although Raft had not answered all calls")
	}
	return n.storage.Close()
}

// Disconnect closes all connections to other nodes, for a process that must exit without Close.
func (n *Node) Disconnect() { _ = n.network.Close() }

// spawn runs f in a goroutine that Close waits for. It returns false after Close has begun.
func (n *Node) spawn(f func()) bool {
	n.tasksMu.Lock()
	defer n.tasksMu.Unlock()
	if n.closing {
		return false
	}
	n.tasks.Go(f)
	return true
}

// lastTask ends spawn, and returns a channel that is closed when all tasks have returned.
func (n *Node) lastTask() <-chan struct{} {
	n.tasksMu.Lock()
	n.closing = true
	n.tasksMu.Unlock()
	done := make(chan struct{})
	go func() {
		n.tasks.Wait()
		close(done)
	}()
	return done
}

// await runs a call into Raft that may never return.
func (n *Node) await(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	if !n.spawn(func() { done <- f() }) {
		return ErrNotServing
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// wait returns nil when done is closed, or the cause if ctx ends first.
func wait(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	default:
		return context.Cause(ctx)
	}
}

// signal sends to a channel of capacity one, unless a signal is pending.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// replace sends v to a channel of capacity one, in place of a pending value.
func replace[T any](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	select {
	case c <- v:
	default:
	}
}
