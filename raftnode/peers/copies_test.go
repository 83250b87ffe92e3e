package peers

import (
	"context"
	"net"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// A clone advertises the address of its original. It may be the first of the two to call a node
// that has just started, or call one that has no connection to the original at present.
func TestCheckClaimant_ProbesTheAddressThatACallerAdvertises(t *testing.T) {
	const server, address = "n2-0000abcd", "n2:7700"
	const former, original, clone = 1, 2, 3
	store, err := storage.Open(t.TempDir(), "n1", storage.Bolt)
	require.NoError(t, err)
	defer store.Close()
	require.NoError(t, store.Adopt("0123456789abcdef"))
	dialOriginal := func(context.Context, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			if _, err := readHello(far); err == nil {
				_ = writeFrame(far, "", &musterv1.PeerWelcome{ServerId: server, ProcessId: original})
			}
		}()
		return near, nil
	}
	caller := func(process uint64) claimant {
		return claimant{server: server, cluster: store.Identity().ClusterID, process: process, address: address, host: "clone"}
	}
	for _, known := range []uint64{0, former, original} {
		synctest.Test(t, func(t *testing.T) {
			n := New(Config{
				Peers: []Peer{{Name: "n2", Address: address}}, Storage: store, Dial: dialOriginal,
				Logger: hclog.NewNullLogger(), Members: func() []string { return []string{server} },
			})
			n.makeHolder(caller(known))
			require.ErrorContains(t, n.checkClaimant(t.Context(), caller(clone)), "has a copy at clone")
			require.NoError(t, n.checkClaimant(t.Context(), caller(original)))
		})
	}
}

// The original is down, and this node does not know how far its log had reached.
func TestAddresses_NoProbeMovesAMember(t *testing.T) {
	const server, original, copied = "n2-0000abcd", "n2:7700", "copy:7700"
	n := newTestNetwork(t)
	require.NoError(t, n.cfg.Storage.Adopt("0123456789abcdef"))
	cluster := n.cfg.Storage.Identity().ClusterID
	n.addresses.set("n2", original, confirmed)
	n.cfg.Members = func() []string { return []string{server} }
	n.cfg.Indexes = func() (_, _ uint64) { return 0, 0 }
	n.cfg.Dial = func(_ context.Context, address string) (net.Conn, error) {
		if address != copied {
			return nil, syscall.ECONNREFUSED
		}
		near, far := net.Pipe()
		go func() {
			_, _ = readHello(far)
			_ = writeFrame(far, "", &musterv1.PeerWelcome{Name: "n2", ServerId: server, ClusterId: cluster, ProcessId: 7})
		}()
		return near, nil
	}
	n.noteAddress(&musterv1.PeerHello{Purpose: musterv1.PeerHello_PURPOSE_PROBE, ServerId: server, ClusterId: cluster, Address: copied}, true)
	require.Equal(t, original, n.Address("n2"), "after its probe")
	_, err := n.Probe(t.Context(), "n2")
	require.NoError(t, err)
	require.Equal(t, original, n.Address("n2"), "after its answer to a probe")
	require.Equal(t, original, n.memberAddresses()["n2"])

	c, err := n.dialRaft(t.Context(), server) // It runs Raft there, so it has moved.
	require.NoError(t, err)
	defer c.Close()
	require.Equal(t, copied, n.Address("n2"))
	require.Equal(t, copied, n.holders[server].address)
}

// A follower may die between storing an entry and hearing of its commit.
func TestCheckClaimant_KnowsACommitThatTheFollowerHasNotConfirmed(t *testing.T) {
	const server = "n2-0000abcd"
	stored := &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 4, Entries: []*raft.Log{{}}, LeaderCommitIndex: 4}
	for name, events := range map[string]func(*Transport){
		"stored first":    func(trans *Transport) { trans.recordStored(server, stored); trans.Committed(6, 2, false) },
		"committed first": func(trans *Transport) { trans.Committed(6, 2, false); trans.recordStored(server, stored) },
	} {
		trans := &Transport{network: newTestNetwork(t)}
		trans.network.makeHolder(claimant{server: server, process: 1})
		events(trans)
		require.EqualValues(t, 5, trans.network.holders[server].committed, name)
	}
}
