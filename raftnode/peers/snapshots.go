package peers

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"muster/raftnode/internal/received"
)

// Raft installs every snapshot of its leader, and then deletes its whole log. But a snapshot may
// arrive late or twice. For example, a follower has confirmed the entries up to 120 when a second
// copy of the snapshot at 100 arrives. Raft would delete 101 to 120, which the leader has counted
// toward a majority.
//
// So Raft gets a snapshot only if this node lacks its last entry. Then all that the log has from
// that index on conflicts with a committed entry, and may be deleted. The transport confirms any
// other snapshot itself. If it cannot read that entry, it does not know, and refuses the snapshot.
//
// If the deleted log reached as far as the snapshot, Raft still remembers its end. It would vote by
// that, and panic when it applies a deleted entry. So until it has restarted, it gets only the
// heartbeats of other nodes, and requests no vote.

var errOutdated = errors.New("this node restarts Raft after a snapshot")

// deliverSnapshot returns when Raft has installed a snapshot, or does not need it.
func (t *Transport) deliverSnapshot(rpc raft.RPC, q *raft.InstallSnapshotRequest) {
	heartbeat, err := t.follow(q.RPCHeader, q.Term) // A snapshot has a configuration, too.
	if err != nil {
		refuse(rpc, err)
		return
	}
	hasEntry, err := t.network.hasCommitted(position{q.LastLogIndex, q.LastLogTerm})
	if err != nil {
		refuse(rpc, err)
		return
	}
	if hasEntry {
		go t.confirmSnapshot(rpc, heartbeat)
		return
	}
	var installed raft.RPCResponse
	_, _, snapshots := t.network.cfg.Storage.Raft()
	snapshots.(received.Store).Receive(q.LastLogIndex, func() { installed = t.callRaft(rpc) })
	rpc.Respond(installed.Response, installed.Error)
}

// hasCommitted reports whether the log or the loaded snapshot has an entry that is committed. The
// log comes first, since a compaction may move the entry to the snapshot meanwhile.
func (n *Network) hasCommitted(at position) (bool, error) {
	var entry raft.Log
	log, _, _ := n.cfg.Storage.Raft()
	err := log.GetLog(at.index, &entry)
	switch {
	case at.index <= n.loadedSnapshotIndex():
		return true, nil
	case errors.Is(err, raft.ErrLogNotFound):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("compare the snapshot with the log: %w", err)
	}
	return entry.Term == at.term, nil
}

// confirmSnapshot answers a snapshot as Raft has answered the heartbeat before it, and does not
// install it. It ends with the connection at the latest.
func (t *Transport) confirmSnapshot(rpc raft.RPC, heartbeat *raft.AppendEntriesResponse) {
	_, _ = io.Copy(io.Discard, rpc.Reader)
	rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: t.Header(), Term: heartbeat.Term, Success: heartbeat.Success}, nil)
}
