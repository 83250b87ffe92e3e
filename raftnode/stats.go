package raftnode

import (
	"time"

	"muster/raftnode/storage"
)

// Observer receives measurements. Its methods are called concurrently and must not block.
type Observer interface {
	// Sealed is called when an entry is handed to Raft, with its number of commands and its size.
	Sealed(commands, bytes int)
	// Committed is called when such an entry has been applied here, with the time that took.
	Committed(time.Duration)
	// Stored is called when entries have been written to the log, with the duration of the write.
	Stored(time.Duration)
}

type noObserver struct{}

func (noObserver) Sealed(int, int)         {}
func (noObserver) Committed(time.Duration) {}
func (noObserver) Stored(time.Duration)    {}

// Stats are measurements of a node. Counters begin with the process.
type Stats struct {
	Elections     uint64 // how often this node was elected
	Entries       uint64 // log entries applied here, including those replayed at the start
	Parked        bool   // the node has stopped applying entries; see Status.Problem
	Fenced        bool   // the disk hangs or refuses writes, so the node neither leads nor votes
	Waiting       int    // commands that wait for an entry; 0 without a published term
	LogBytes      int64  // size of the log's files; 0 in memory
	FreshLogBytes int64  // log applied since the newest snapshot began
	SnapshotBytes int64  // size of the newest snapshot; 0 without one
	// Space is that of the disk.
	Space storage.Space
	// Files is the condition of the data directory.
	Files FileStats
	// Followers has, on a leader, the time since each follower last accepted a message, by name. It
	// lacks followers that never did.
	Followers map[string]time.Duration
}

// Stats returns the node's measurements. It reads the sizes of the log's files.
func (n *Node) Stats() Stats {
	s := Stats{
		Elections: n.elections.Load(), Entries: n.applier.entries.Load(), Parked: n.applier.problem() != "",
		Fenced: n.fence.Closed(), Space: n.Space(), Files: n.fileStats(),
		LogBytes: n.storage.LogBytes(), FreshLogBytes: n.applier.bytes.Load(), SnapshotBytes: n.storage.SnapshotBytes(),
		Followers: map[string]time.Duration{},
	}
	if t := n.term.Load(); t != nil {
		t.mu.Lock()
		s.Waiting = len(t.queue)
		t.mu.Unlock()
		for _, server := range n.servers() {
			if at, _ := n.raft.Load().transport.LastAck(server.ID); !at.IsZero() {
				s.Followers[server.Name] = time.Since(at)
			}
		}
	}
	return s
}

// Space returns how much space the disk has left. It never blocks.
func (n *Node) Space() storage.Space { return n.space.Space() }

// DiskProblem describes for the operator that the disk hangs or refuses writes, or did recently,
// and what follows from that. Empty: the disk works.
func (n *Node) DiskProblem() string { return n.fence.Problem() }
