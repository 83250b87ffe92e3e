package simulation

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"muster/cmd/internal/node"
	"muster/fsm"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
	"muster/system/archives"
)

// server is a machine that runs a node.
type server struct {
	machine
	// joins is true unless it is one of the first three.
	joins bool

	upgraded  atomic.Bool  // it knows the rules of version 2
	clock     atomic.Int64 // by how much its wall clock is wrong
	diskShort gate         // less than --min-free is left
	diskLost  atomic.Bool  // the next process finds an empty one
	node      atomic.Pointer[node.Node]

	// Only run uses these.
	content  *diskContent
	store    *storage.Store
	archives archives.Store // it syncs each one
}

func (s *server) run(p *process) error {
	if s.diskLost.Swap(false) {
		s.content, s.store = nil, nil
	}
	disk := mount(s, p)
	defer func() { s.content = disk.detach() }()
	if s.store == nil {
		s.store, s.archives = raftnodetest.NewStorageOn(s.name, disk), archives.NewMemory()
	} else {
		store, err := s.store.Reopen(disk)
		if err != nil {
			return fmt.Errorf("open its storage: %w", err)
		}
		s.store = store
	}
	hangs, hung := context.WithCancelCause(p.wanted)
	defer hung(nil)
	cfg := s.config(p)
	cfg.DiskHangs = func(what string) {
		s.cluster.record.Reach(diskHung, s.name)
		hung(errors.New(what))
	}
	s.cluster.moments.pass(serverStarted, s.name)
	n, err := node.Start(cfg)
	if err != nil {
		return err
	}
	s.node.Store(n)
	p.atEnd(func() { s.node.Store(nil) })
	<-hangs.Done()
	if p.alive.Err() == nil && p.wanted.Err() != nil {
		return n.Close(context.Background())
	}
	p.kill()
	return errors.Join(context.Cause(hangs), n.Kill(context.Background()))
}

func (s *server) config(p *process) node.Config {
	setup := s.cluster.setup
	cfg := node.Config{
		Name: s.name, Advertise: addressOf(s.name).String(), Storage: s.store, Listener: p.sockets.listen(), Dial: p.sockets.dial,
		Version: "simulated", Keys: s.cluster.keys(), Settings: fsm.DefaultSettings(), Logger: s.cluster.logger(s.name, p, s.read),
		Timeout: setup.raftTimeout, SnapshotBytes: setup.snapshotBytes, TrailingLogs: trailingLogs, Archives: s.archives,
		Now: func() time.Time { return time.Now().Add(time.Duration(s.clock.Load())) },
		FreeBytes: func() (int64, error) {
			if s.diskFull.isHeld() || s.diskShort.isHeld() {
				return 0, nil
			}
			return 1 << 40, nil
		},
	}
	cfg.Settings.Timeouts.LeaseNs, cfg.Settings.OrphanNs = int64(lease), int64(setup.orphanAfter)
	if !s.upgraded.Load() {
		cfg.Rules = 1
		cfg.Settings.UnrequestedDevices, cfg.Settings.MinRunNs, cfg.Settings.PreemptWaitNs = "", 0, 0 // it lacks these
	}
	if s.joins || s.cluster.wasReplaced.Load() {
		cfg.Join = s.cluster.addresses()
		return cfg
	}
	for _, name := range firstServers {
		cfg.Peers = append(cfg.Peers, peers.Peer{Name: name, Address: addressOf(name).String()})
	}
	return cfg
}

// read gets the messages of the node's log.
func (s *server) read(message string) {
	switch message {
	case "leading":
		s.cluster.record.Notef("", "%s leads", s.name)
		s.cluster.moments.pass(leaderElected, s.name)
	case "Installed remote snapshot":
		s.cluster.record.Reach(snapshotInstalled, s.name)
	}
}

func (s *server) hasJoined() bool {
	n := s.node.Load()
	return n != nil && len(n.Members()) > 0
}

// term returns that in which the server leads; 0 if it does not.
func (s *server) term() uint64 {
	if n := s.node.Load(); n != nil {
		if _, term, leads := n.System().Leading(); leads {
			return term
		}
	}
	return 0
}
