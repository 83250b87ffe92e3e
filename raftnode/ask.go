package raftnode

import (
	"context"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

const (
	// askInterval separates two attempts of a node that waits for the others.
	askInterval = 200 * time.Millisecond
	// askTimeout limits a round of probes.
	askTimeout = time.Second
)

// answers are the welcomes of servers, by what they were called with: ids or node names.
type answers map[string]*musterv1.PeerWelcome

// ask calls some servers at once, and leaves out those that fail.
func ask(ctx context.Context, servers []string, call func(context.Context, string) (*musterv1.PeerWelcome, error)) answers {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	all := answers{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range servers {
		calls.Go(func() {
			if w, err := call(ctx, id); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[id] = w
			}
		})
	}
	calls.Wait()
	return all
}

// otherNodes returns the sorted names of the other nodes that this one has an address of.
func (n *Node) otherNodes() (names []string) {
	for _, p := range n.Known() {
		if p.Name != n.cfg.Name {
			names = append(names, p.Name)
		}
	}
	return names
}

// askMembers probes the nodes of the other members. Another server may answer for one.
func (n *Node) askMembers(ctx context.Context) answers {
	others := slices.DeleteFunc(n.members(), func(id string) bool { return storage.NodeName(id) == n.cfg.Name })
	return ask(ctx, others, func(ctx context.Context, id string) (*musterv1.PeerWelcome, error) {
		return n.network.Probe(ctx, storage.NodeName(id))
	})
}

// soundVoters returns the other voters that serve, have caught up, and have sound files.
func (n *Node) soundVoters(all answers) []string {
	return slices.DeleteFunc(n.voters(), func(id string) bool { return all[id] == nil || isUnsound(all[id]) || !n.keepsUp(id) })
}

func isUnsound(w *musterv1.PeerWelcome) bool {
	return w.GetFiles() != musterv1.PeerWelcome_FILES_SOUND && w.GetFiles() != musterv1.PeerWelcome_FILES_UNSPECIFIED
}
