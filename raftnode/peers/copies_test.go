package peers

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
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
