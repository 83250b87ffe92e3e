// Package output serves the output, stacks and curves of ranks. None of it enters the Raft log.
//
// Output stays on its host. The leader queries it over the host's session, one excerpt at a time,
// so reports never wait for much of it.
//
// A machine can die without warning, so hosts also send the new end of each log every second. The
// leader copies these tails to the other nodes before it confirms them, and a host sends no more
// until then. That bounds the load of any number of hosts. Each node keeps the tails in memory and
// on its disk, until the state forgets their world.
//
// Tails are also the index of runs that have ended: they name the host that has the whole log.
// That host also has the run's series. A run with a series and no output has an empty tail.
//
// Hosts ask for the fates of the worlds whose logs they have, and delete the logs themselves. Logs
// outlast their tails: see forgotten.go.
package output

import (
	"context"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/share"
)

// Config of a Service.
type Config struct {
	// Read calls a function with the state of this node.
	Read func(func(*fsm.State))
	// Send queues a message for a host, and reports whether the host has a session.
	Send func(*musterv1.ProcRef, *musterv1.SessionResponse) bool
	// Proves reports whether a run has its own pass.
	Proves func(*musterv1.OutputRun) bool
	// DataDir is that of the node; empty keeps tails in memory only.
	DataDir string
	// HasRoom reports whether the disk has space to spare.
	HasRoom func() bool
	Logger  hclog.Logger
}

// Peers are the other nodes.
type Peers interface {
	// Others returns their names and addresses.
	Others() []*musterv1.NodeStatus
	// Tails calls Service.Tails on one of them.
	Tails(context.Context, *musterv1.NodeStatus, *musterv1.TailsRequest) (*musterv1.TailsResponse, error)
}

// Service is the part of one node. Safe for concurrent use.
type Service struct {
	cfg   Config
	store *store
	lanes share.Lanes   // of queries, by host
	wake  chan struct{} // the backlog is not empty
	term  atomic.Pointer[termStart]

	mu           sync.Mutex
	lastQuery    uint64
	queries      map[queryKey]chan<- *musterv1.HostOutput
	backlog      []waiting
	backlogBytes int
	backlogOf    map[uint32]int // bytes by host
}

// New returns a Service. Run runs it.
func New(cfg Config) *Service {
	dir := ""
	if cfg.DataDir != "" {
		dir = filepath.Join(cfg.DataDir, "output")
	}
	return &Service{
		cfg: cfg, store: newStore(dir, maxStored), wake: make(chan struct{}, 1),
		queries: map[queryKey]chan<- *musterv1.HostOutput{}, backlogOf: map[uint32]int{},
	}
}

const (
	// saveDelay is how long new tails are only in memory.
	saveDelay = time.Second
	// expiryInterval is how often the tails of forgotten worlds are dropped.
	expiryInterval = time.Minute
)

// Run loads, copies, saves and expires tails until ctx ends.
func (s *Service) Run(ctx context.Context, peers Peers) {
	var copying sync.WaitGroup
	defer copying.Wait()
	copying.Go(func() { s.copyBacklog(ctx, peers) })
	damaged := s.store.load()
	if len(damaged) > 0 && s.cfg.Logger != nil {
		s.cfg.Logger.Warn("dropped damaged copies of the last output of ranks; hosts and other servers keep theirs; "+
			"check the disk, unless this machine has crashed", "files", len(damaged), "first", damaged[0])
	}
	expiry := time.NewTicker(expiryInterval)
	defer expiry.Stop()
	for failed := false; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-s.store.changed:
			clock.Sleep(ctx, saveDelay)
		case <-expiry.C:
			s.store.expire(s.isForgotten)
		}
		err := s.store.save(s.cfg.HasRoom)
		if err != nil && !failed {
			s.cfg.Logger.Warn("saving the last output of ranks failed; it stays in memory", "error", err)
		}
		failed = err != nil
	}
}

// isForgotten reports whether the state has had a world, and no longer has it.
func (s *Service) isForgotten(key worldKey, name string) (forgotten bool) {
	s.cfg.Read(func(st *fsm.State) {
		forgotten = st.Number() >= key.created && st.Record(fsm.AllRights(), name, key.generation).GetCreated() != key.created
	})
	return forgotten
}

func poke(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
