package inprocess

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// A tap sees each entry before a node writes it to its log. The leader writes before the followers.
// The zero value is ready for use.
type tap struct {
	stores map[string]*storage.Store
	// decisions counts the writes of entries with commands of the scheduler, on all nodes.
	decisions atomic.Int64

	mu      sync.Mutex
	onPlace func(node string) (done bool)
}

func (p *tap) configure(cfg *node.Config) {
	if p.stores == nil {
		p.stores = map[string]*storage.Store{}
	}
	if p.stores[cfg.Name] == nil {
		p.stores[cfg.Name] = raftnodetest.NewStorageOn(cfg.Name, &tappedLog{raft.NewInmemStore(), p, cfg.Name})
	}
	cfg.Storage = p.stores[cfg.Name]
}

// atPlace calls f before each write of a Place, until it returns true. The write waits for it.
func (p *tap) atPlace(f func(node string) (done bool)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.onPlace = f
}

type tappedLog struct {
	*raft.InmemStore
	tap  *tap
	node string
}

func (l *tappedLog) StoreLogs(logs []*raft.Log) error {
	for _, log := range logs {
		e := &musterv1.Entry{}
		if log.Type != raft.LogCommand || proto.Unmarshal(log.Data, e) != nil {
			continue
		}
		l.tap.see(l.node, e)
	}
	return l.InmemStore.StoreLogs(logs)
}

func (p *tap) see(node string, e *musterv1.Entry) {
	places := slices.ContainsFunc(e.Commands, func(c *musterv1.Command) bool { return c.GetPlace() != nil || c.GetPlaceGang() != nil })
	if places || slices.ContainsFunc(e.Commands, func(c *musterv1.Command) bool { return c.GetPreempt() != nil || c.GetPostpone() != nil }) {
		p.decisions.Add(1)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if places && p.onPlace != nil && p.onPlace(node) {
		p.onPlace = nil
	}
}
