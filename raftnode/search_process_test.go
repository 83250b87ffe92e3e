package raftnode_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/testing/ledger"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// A goroutine cannot be killed. So a process that dies loses its sockets, and the server keeps a
// copy of its disk. The node then closes in order, but none of its actions counts.

// searchServer is a machine, whose processes come and go. Its name is also its address.
type searchServer struct {
	name       string
	disk       *ledger.Disk
	syncedTerm uint64 // the last term whose write has returned without an error
	store      *storage.Store
	process    atomic.Pointer[searchProcess] // the latest that has started
	owner      atomic.Pointer[searchProcess] // of the disk; it may still be starting
}

// searchProcess is one process of a server.
type searchProcess struct {
	*searchServer
	run     *seedRun
	sockets *raftnodetest.Sockets
	node    *raftnode.Node
	machine *searchMachine
	term    atomic.Pointer[raftnode.Term] // the latest
	life    context.Context
	endLife context.CancelFunc
	// usable has one element while the node has started and is not being closed.
	usable chan struct{}
	// installed wakes a goroutine that waits for the installation of a leader's snapshot.
	installed chan struct{}

	own          *ledger.Disk  // that of the server until the process dies
	writing      chan struct{} // capacity one: the log takes one write after the other
	stalledUntil time.Time
	fullUntil    time.Time
	hasTruncated bool // the last write of the log has deleted its end
}

func (r *seedRun) start(s *searchServer) {
	p := &searchProcess{
		searchServer: s, run: r, sockets: r.network.NewSockets(s.name), usable: make(chan struct{}, 1), writing: make(chan struct{}, 1),
		installed: make(chan struct{}),
	}
	p.life, p.endLife = context.WithCancel(context.Background())
	p.machine = &searchMachine{process: p}
	r.note("%s starts", s.name)
	r.locked(func() {
		p.own = s.disk
		if s.disk.Values[ledger.VoteKey] != nil { // Its write may not have returned.
			term, candidate := s.disk.Vote()
			r.ledger.Term(term).Votes[s.name] = candidate
		}
		if s.disk.HasReplacedLog() {
			r.reach(installCutShort)
		}
	})
	s.owner.Store(p)
	var err error
	if s.store == nil {
		s.store, err = storage.New(s.name, p.log(), searchSnapshots{s})
	} else {
		s.store, err = s.store.Reopen(p.log())
	}
	if err == nil {
		p.node, err = raftnode.Start(p.config())
	}
	if err != nil {
		r.fail("runs", "%s does not start: %v", s.name, err)
	}
	s.process.Store(p)
	r.clients.Go(p.followTerms)
	p.usable <- struct{}{}
}

func (p *searchProcess) config() raftnode.Config {
	cfg := raftnode.Config{
		Name: p.name, Advertise: p.name, Storage: p.store, Listener: p.sockets.Listen(), Dial: p.dial, Machine: p.machine,
		TermStart:    func() *musterv1.TermStart { return &musterv1.TermStart{} },
		Logger:       searchLogger{Logger: hclog.NewNullLogger(), process: p, mayPause: true},
		TrailingLogs: p.run.trailingLogs, SnapshotBytes: p.run.snapshotBytes * oneOf[int64](p.run.dice, 1, 1, 1, 10),
	}
	for _, s := range p.run.servers {
		cfg.Peers = append(cfg.Peers, peers.Peer{Name: s.name, Address: s.name})
	}
	raftnode.AfterReadIndex(&cfg, func() { p.pause(0.3) })
	raftnode.BeforeEvent(&cfg, func(*raftnode.Term) { p.pause(0.2) })
	return cfg
}

func (p *searchProcess) dial(ctx context.Context, address string) (net.Conn, error) {
	var until time.Time
	p.run.locked(func() { until = p.run.refused[[2]string{p.name, address}] })
	if time.Now().Before(until) {
		return nil, syscall.ECONNREFUSED
	}
	conn, err := p.sockets.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: conn, run: p.run}, nil
}

func (p *searchProcess) isAlive() bool { return p.life.Err() == nil }

// die ends the process for all others. It returns false if it has ended before.
func (p *searchProcess) die() bool {
	p.sockets.Close()
	p.run.mu.Lock()
	defer p.run.mu.Unlock()
	if !p.isAlive() {
		return false
	}
	p.run.note("%s dies", p.name)
	p.endLife()
	p.disk = p.own.Detach()
	return true
}

// close takes turns with other callers by a channel. Waiting inside Close would stop virtual time.
func (p *searchProcess) close() {
	<-p.usable
	defer func() { p.usable <- struct{}{} }()
	ctx, cancel := context.WithTimeout(context.Background(), recoveryLimit)
	defer cancel()
	if err := p.node.Close(ctx); err != nil {
		p.run.fail("leak", "%s does not close: %v", p.name, err)
	}
}

// sleep returns early if the process dies.
func (p *searchProcess) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-p.life.Done():
	}
}

// pause may delay the calling goroutine. No other one may wait for a mutex that it holds.
func (p *searchProcess) pause(probability float64) {
	if p.run.strikes(pauses, probability) {
		d := p.run.faultTime()
		p.run.note("FAULT a goroutine of %s pauses for %v", p.name, d)
		p.sleep(d)
	}
}

// searchLogger adds the log of a process to the trace. Its calls also let a goroutine pause in the
// middle of Raft's code, as it does when the log is a full pipe.
type searchLogger struct {
	hclog.Logger
	process  *searchProcess
	mayPause bool
}

func (l searchLogger) Named(name string) hclog.Logger {
	l.mayPause = l.mayPause && name == "raft" // the others log while they hold mutexes
	return l
}

func (l searchLogger) Warn(message string, args ...any)  { l.Info(message, args...) }
func (l searchLogger) Error(message string, args ...any) { l.Info(message, args...) }

func (l searchLogger) Info(message string, args ...any) {
	p, r := l.process, l.process.run
	if !p.isAlive() {
		return
	}
	r.note("%s: %s %v", p.name, message, args)
	switch {
	case message == "the node has parked", message == "the node does not run":
		r.fail("runs", "%s: %s %v", p.name, message, args)
	case message == "Installed remote snapshot":
		r.reach(snapshotInstalled)
		select {
		case p.installed <- struct{}{}:
			r.reach(snapshotOvertaken)
		default:
		}
	case message == "starting snapshot up to" && r.strikes(pauses, r.overtakenShare):
		r.overtakeSnapshot(p)
	case strings.HasPrefix(message, "standing for election: a majority agrees"):
		r.reach(fastFailover)
	case strings.HasPrefix(message, "restarting Raft"):
		r.reach(raftRestarted)
		p.pause(0.5)
	}
	if l.mayPause {
		p.pause(0.02)
	}
}
