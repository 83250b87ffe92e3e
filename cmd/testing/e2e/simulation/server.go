package simulation

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"muster/cmd/internal/node"
	"muster/cmd/testing/e2e/inprocess"
	"muster/cmd/testing/ledger"
	"muster/fsm"
)

// server is a machine that runs a node.
type server struct {
	machine
	inprocess.Server // only run uses its disk
	// joins is true unless it is one of the first three.
	joins bool

	uploads   atomic.Value  // the archives.Store of its latest process
	rules     atomic.Uint32 // the newest version that its binary knows
	clock     atomic.Int64  // by how much its wall clock is wrong
	diskShort gate          // less than --min-free is left
	diskLost  atomic.Bool   // the next process finds an empty one
	node      atomic.Pointer[node.Node]

	disk    atomic.Pointer[serverDisk] // of its latest process
	content *ledger.Disk               // only run uses it
}

func (s *server) run(p *process) error {
	if s.diskLost.Swap(false) {
		s.content = nil
		s.Wipe()
	}
	disk := mount(s, p)
	defer func() { s.content = disk.detach() }()
	if err := s.Mount(disk, serverSnapshots{s}); err != nil {
		return fmt.Errorf("open its storage: %w", err)
	}
	hangs, hung := context.WithCancelCause(p.wanted)
	defer hung(nil)
	cfg := s.config(p)
	disk.label(cfg.Storage.Identity().ServerID)
	cfg.DiskHangs = func(what string) {
		s.cluster.record.Reach(diskHung, s.name)
		hung(errors.New(what))
	}
	s.cluster.moments.pass(serverStarted, s.name)
	s.uploads.Store(cfg.Archives)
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
	setup, cfg := s.cluster.setup, s.Config(p.sockets)
	cfg.Keys, cfg.Settings, cfg.Logger = s.cluster.keys(), fsm.DefaultSettings(), s.cluster.logger(s.name, p, s.read)
	cfg.Timeout, cfg.SnapshotBytes, cfg.TrailingLogs = setup.raftTimeout, setup.snapshotBytes, trailingLogs
	cfg.Now = func() time.Time { return time.Now().Add(time.Duration(s.clock.Load())) }
	cfg.FreeBytes = func() (int64, error) {
		if s.diskFull.isHeld() || s.diskShort.isHeld() {
			return 0, nil
		}
		return 1 << 40, nil
	}
	cfg.Settings.Timeouts.LeaseNs, cfg.Settings.OrphanNs = int64(lease), int64(setup.orphanAfter)
	cfg.Rules = s.rules.Load()
	if s.joins || s.cluster.wasReplaced.Load() {
		cfg.Join = s.cluster.addresses()
		return cfg
	}
	for _, name := range firstServers {
		cfg.Peers = append(cfg.Peers, inprocess.PeerAt(name))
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
