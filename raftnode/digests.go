package raftnode

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// State machines that applied the same entries are equal. Nodes verify that with digests of their
// states. A node whose state diverges, for example because of faulty memory, must stop serving.

const (
	// maxDigests is how many of the latest digests a node keeps.
	maxDigests = 1024
	// digestBytes is how many bytes of a digest are kept and compared.
	digestBytes = 16
	// compareInterval is how often a node requests the digests of the others.
	compareInterval = 2 * time.Second
)

type digest [digestBytes]byte

// digestLog holds the latest digests. Its methods may be called concurrently.
type digestLog struct {
	mu     sync.Mutex
	latest []indexedDigest
}

type indexedDigest struct {
	index  uint64
	digest digest
}

func (l *digestLog) add(index uint64, d [32]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latest = append(l.latest, indexedDigest{index, digest(d[:digestBytes])})
	if len(l.latest) > maxDigests {
		l.latest = l.latest[1:]
	}
}

func (l *digestLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latest = nil
}

// encode returns the digests from an index on, for other nodes.
func (l *digestLog) encode(from uint64) *musterv1.PeerDigests {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, _ := slices.BinarySearchFunc(l.latest, from, func(d indexedDigest, index uint64) int { return cmp.Compare(d.index, index) })
	out := &musterv1.PeerDigests{}
	for _, d := range l.latest[first:] {
		out.Indexes = append(out.Indexes, d.index)
		out.Digests = append(out.Digests, d.digest[:]...)
	}
	return out
}

// decodeDigests returns the digests by index; nil if they are malformed.
func decodeDigests(d *musterv1.PeerDigests) map[uint64]digest {
	if len(d.GetIndexes()) > maxDigests || len(d.GetDigests()) != len(d.GetIndexes())*digestBytes {
		return nil
	}
	out := make(map[uint64]digest, len(d.Indexes))
	for i, index := range d.Indexes {
		out[index] = digest(d.Digests[i*digestBytes:])
	}
	return out
}

// divergence is the first entry after which the states of voters differ.
type divergence struct {
	index    uint64
	others   []string // sorted names of the nodes whose state differs from this node's
	minority bool     // a majority of the voters agrees on a state that differs from this node's
	majority bool     // a majority of the voters agrees with this node
}

// findDivergence compares this node's digests with those of other voters, by name. It returns nil
// if all agree where they can be compared.
func findDivergence(own map[uint64]digest, others map[string]map[uint64]digest, voters int) *divergence {
	var first *divergence
	for index, mine := range own {
		if first != nil && first.index < index || allAgree(others, index, mine) {
			continue
		}
		d := &divergence{index: index}
		votes := map[digest]int{mine: 1}
		for name, digests := range others {
			theirs, known := digests[index]
			if !known {
				continue
			}
			votes[theirs]++
			if theirs != mine {
				d.others = append(d.others, name)
				d.minority = d.minority || votes[theirs] > voters/2
			}
		}
		d.majority = votes[mine] > voters/2
		slices.Sort(d.others)
		first = d
	}
	return first
}

// allAgree reports whether no voter has another digest for an index.
func allAgree(voters map[string]map[uint64]digest, index uint64, with digest) bool {
	for _, digests := range voters {
		if d, known := digests[index]; known && d != with {
			return false
		}
	}
	return true
}

// compareDigests compares this node's state with that of the others until the node stops.
func (n *Node) compareDigests() {
	t := time.NewTicker(compareInterval)
	defer t.Stop()
	var agreed uint64
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-t.C:
			agreed = n.compare(agreed)
		}
	}
}

// compare requests the digests of all other voters at once. It ignores those that do not answer.
// agreed is the latest index at which all had the same digest, so earlier ones are left out. The
// result is its new value.
func (n *Node) compare(agreed uint64) uint64 {
	voters := n.voters()
	others := n.fetchDigests(voters, agreed, compareInterval)
	own := decodeDigests(n.applier.digests.encode(agreed))
	d := findDivergence(own, others, len(voters))
	n.handleDivergence(d)
	if d != nil || len(others) < len(voters)-1 {
		return agreed
	}
	for _, theirs := range others {
		maps.DeleteFunc(own, func(index uint64, mine digest) bool { return theirs[index] != mine })
	}
	for index := range own {
		agreed = max(agreed, index)
	}
	return agreed
}

// fetchDigests returns the digests of the other voters from an index on, by name.
func (n *Node) fetchDigests(voters []string, from uint64, timeout time.Duration) map[string]map[uint64]digest {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	self := n.storage.Identity().ServerID
	var mu sync.Mutex
	var requests sync.WaitGroup
	others := map[string]map[uint64]digest{}
	for _, id := range voters {
		if id == self {
			continue
		}
		requests.Go(func() {
			if digests, err := n.network.Digests(ctx, id, from); err == nil {
				mu.Lock()
				defer mu.Unlock()
				others[storage.NodeName(id)] = decodeDigests(digests)
			}
		})
	}
	requests.Wait()
	return others
}

// isContradicted reports whether a voter's state differs now, and no majority confirms this node's.
func (n *Node) isContradicted() bool {
	voters := n.voters()
	others := n.fetchDigests(voters, 0, n.cfg.Timeout)
	d := findDivergence(decodeDigests(n.applier.digests.encode(0)), others, len(voters))
	return d != nil && !d.majority
}

// handleDivergence parks this node if a majority disagrees with it, or else reports the problem.
func (n *Node) handleDivergence(d *divergence) {
	text := ""
	switch {
	case d == nil:
	case d.minority:
		if n.applier.problem() == "" {
			n.parkDiverged(d)
		}
	case d.majority:
		text = fmt.Sprintf("after the entry at index %d the state of %v differs from that of a majority: it should have parked by itself", d.index, d.others)
	default:
		text = fmt.Sprintf("after the entry at index %d the state of %v differs from that of this node, and only a majority can decide which is "+
			"right: run `muster state save --stale FILE` on each running node, and then start the others (runbook: diverged.md)", d.index, d.others)
	}
	if old := n.divergence.Swap(&text); text != "" && (old == nil || *old != text) {
		n.logger.Error("the states of nodes differ", "index", d.index, "others", d.others)
	}
}
