package raftnode_test

import (
	"bytes"
	"time"

	"github.com/hashicorp/raft"

	"muster/cmd/testing/ledger"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
)

// latestMessage is the longest delay of a message. Its sender has given up by then.
const latestMessage = callTimeout + 500*time.Millisecond

func (r *diskRun) lateness() time.Duration {
	return r.upTo(oneOf(r.dice, 20*time.Millisecond, 300*time.Millisecond, latestMessage))
}

// newTap delays any write to a connection, so that other connections overtake it.
func (r *diskRun) newTap(caller, callee string) raftnodetest.Tap {
	return func(bool, []byte) time.Duration {
		if share := r.mix.Load().lateShare; share == 0 || !r.chance(share) {
			return 0
		}
		r.reach(messageLate)
		return r.lateness()
	}
}

// sendLateSnapshot delivers a snapshot that the leader could have sent earlier in its term. A real
// one is rarely late enough to meet a log that has left it far behind.
func (r *diskRun) sendLateSnapshot() {
	p := r.leader()
	if p == nil {
		return
	}
	status := p.node.Status()
	to := oneOf(r.dice, status.Servers...)
	var last *ledger.Entry
	r.locked(func() {
		last = r.ledger.Committed.UpTo(status.AppliedIndex - uint64(r.below(int(min(status.AppliedIndex, 200)))))
	})
	if to.ID == status.ServerID || last.Type != raft.LogCommand || last.Index == 0 {
		return
	}
	members := last
	for members.Type != raft.LogConfiguration {
		members = members.Previous
	}
	var state bytes.Buffer
	_, _ = tally{last.Index, last.Index}.WriteTo(&state) // A buffer takes all.
	request := &raft.InstallSnapshotRequest{
		RPCHeader: p.node.Transport().(*peers.Transport).Header(), SnapshotVersion: raft.SnapshotVersionMax, Term: status.Term,
		LastLogIndex: last.Index, LastLogTerm: last.Term, Size: int64(state.Len()),
		Configuration: members.Data, ConfigurationIndex: members.Index,
	}
	time.AfterFunc(r.lateness(), func() {
		r.note("FAULT a snapshot up to %v of term %d reaches %s", last, status.Term, to.ID)
		sender := raftnodetest.Intruder{Network: r.network, Cluster: status.ClusterID, As: status.ServerID, To: to.ID}.Transport()
		defer sender.Close()
		if sender.InstallSnapshot("", raft.ServerAddress(to.Address), request, &raft.InstallSnapshotResponse{}, &state) == nil {
			r.reach(snapshotLate)
		}
	})
}
