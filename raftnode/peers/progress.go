package peers

import (
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// The number of entries that a server lacks does not show whether writes could rely on it: forty
// entries of a restore may take minutes on a slow link, while its heartbeats still arrive. So lag
// is also measured in time. An entry is due on all servers MaxDelay after this node or its leader
// has applied it, and a server that lacks a due entry is late.

// MaxDelay leaves room for the age of a server's last answer, which is usually up to two seconds.
const MaxDelay = 8 * time.Second

// progress is the state of a node at its last answer to a call.
type progress struct {
	server  string
	applied uint64
	lag     uint64
	serves  bool
	files   musterv1.PeerWelcome_Files
}

// noteProgress records an answer. applied is this node's index before the call.
func (n *Network) noteProgress(node string, w *musterv1.PeerWelcome, applied uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	// A claimant's progress does not count, since an older greeting of it may be under way.
	if h, ok := n.holders[w.GetServerId()]; ok && h.process == w.GetProcessId() {
		h.committed = max(h.committed, w.GetAppliedIndex())
		n.holders[w.GetServerId()] = h
	}
	n.progress[node] = progress{
		server: w.GetServerId(), applied: w.GetAppliedIndex(),
		lag: applied - min(applied, w.GetAppliedIndex()), serves: !w.GetImpaired(), files: w.GetFiles(),
	}
}

// Lag returns by how many applied entries a server trailed this one when it last answered a call,
// and whether it applied entries at all.
func (n *Network) Lag(server string) (entries uint64, serves bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.progress[storage.NodeName(server)]
	return p.lag, p.serves && p.server == server
}

// IsLate reports whether a server has yet to answer that it has applied all entries that are due.
func (n *Network) IsLate(server string) bool {
	due := n.DueIndex()
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.progress[storage.NodeName(server)]
	return p.server != server || p.applied < due
}

// milestone is how far the cluster had applied the log at some time.
type milestone struct {
	index uint64
	at    time.Time
}

func (m milestone) isDue() bool { return time.Since(m.at) >= MaxDelay }

// noteMilestone records the present. The leader's index lets a follower see that it is late itself.
func (n *Network) noteMilestone() {
	_, applied := n.cfg.Indexes()
	leader, members := n.cfg.Leader(), n.cfg.Members()
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.progress[leader]; slices.Contains(members, p.server) {
		applied = max(applied, p.applied)
	}
	n.milestones = append(n.milestones, milestone{applied, time.Now()})
	for len(n.milestones) > 1 && n.milestones[1].isDue() {
		n.milestones = n.milestones[1:]
	}
}

// DueIndex returns the last entry that each server should have applied by now; 0 if none is known.
func (n *Network) DueIndex() (index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range n.milestones {
		if m.isDue() {
			index = m.index
		}
	}
	return index
}
