package peers

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
)

// TestResend_OverBrokenConnections: every connection that Raft has kept may lead to a process that
// has exited. After them comes a new one.
func TestResend_OverBrokenConnections(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	reset := fmt.Errorf("read: %w", syscall.ECONNRESET)
	for name, c := range map[string]struct {
		errs []error
		want error
	}{
		"no connection is broken": {[]error{nil}, nil},
		"three are broken":        {[]error{io.EOF, net.ErrClosed, reset, nil}, nil},
		"the server is down":      {[]error{io.EOF, refused}, refused},
		"all are broken":          {[]error{io.EOF, io.EOF, io.EOF, io.EOF}, io.EOF},
		"another error":           {[]error{io.ErrUnexpectedEOF}, io.ErrUnexpectedEOF},
	} {
		t.Run(name, func(t *testing.T) {
			sent := 0
			require.Equal(t, c.want, resend(func() error { sent++; return c.errs[sent-1] }))
			require.Len(t, c.errs, sent)
		})
	}
}

// newTestNetwork returns a Network of node n1 that has no connections.
func newTestNetwork(t *testing.T) *Network {
	t.Helper()
	s, err := storage.New("n1", raft.NewInmemStore(), raft.NewInmemSnapshotStore())
	require.NoError(t, err)
	return New(Config{Storage: s, Fence: s.Fence(time.Second, storage.Events{}), Logger: hclog.NewNullLogger()})
}

// bareStreams is a StreamLayer without greetings.
type bareStreams struct {
	net.Listener
	network *raftnodetest.Network
}

func (s bareStreams) Dial(address raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return s.network.Dialer(s.Addr().String())(context.Background(), string(address))
}

// TestTransport_ImplausibleTermInResponse: Raft would adopt the greatest term, so it does not
// receive the response.
func TestTransport_ImplausibleTermInResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := raftnodetest.NewNetwork()
		server := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: bareStreams{network.Listen("n2"), network}, Logger: hclog.NewNullLogger(),
		})
		defer server.Close()
		go func() {
			for {
				var rpc raft.RPC
				select {
				case rpc = <-server.Consumer():
				case <-t.Context().Done():
					return
				}
				if rpc.Reader != nil {
					_, _ = io.Copy(io.Discard, rpc.Reader)
				}
				switch rpc.Command.(type) {
				case *raft.RequestVoteRequest:
					rpc.Respond(&raft.RequestVoteResponse{Term: math.MaxUint64}, nil)
				case *raft.RequestPreVoteRequest:
					rpc.Respond(&raft.RequestPreVoteResponse{Term: math.MaxUint64}, nil)
				case *raft.AppendEntriesRequest:
					rpc.Respond(&raft.AppendEntriesResponse{Term: math.MaxUint64}, nil)
				case *raft.InstallSnapshotRequest:
					rpc.Respond(&raft.InstallSnapshotResponse{Term: math.MaxUint64}, nil)
				}
			}
		}()
		trans := newTransport(newTestNetwork(t), bareStreams{network.Listen("n1"), network})
		defer trans.Close()
		trans.network.cfg.Voters = func() []string { return []string{string(trans.LocalAddr())} }
		for name, err := range map[string]error{
			"vote":     trans.RequestVote("n2", "n2", &raft.RequestVoteRequest{Term: 1}, &raft.RequestVoteResponse{}),
			"pre-vote": trans.RequestPreVote("n2", "n2", &raft.RequestPreVoteRequest{Term: 1}, &raft.RequestPreVoteResponse{}),
			"entries":  trans.AppendEntries("n2", "n2", &raft.AppendEntriesRequest{Term: 1}, &raft.AppendEntriesResponse{}),
			"snapshot": trans.InstallSnapshot("n2", "n2", &raft.InstallSnapshotRequest{Term: 1, SnapshotVersion: 1, Size: 5},
				&raft.InstallSnapshotResponse{}, bytes.NewReader([]byte("state"))),
		} {
			require.ErrorContains(t, err, "implausible", name)
		}
		p, err := trans.AppendEntriesPipeline("n2", "n2")
		require.NoError(t, err)
		_, err = p.AppendEntries(&raft.AppendEntriesRequest{Term: 1}, &raft.AppendEntriesResponse{})
		require.NoError(t, err)
		require.Zero(t, (<-p.Consumer()).Response().Term)
		require.NoError(t, p.Close())
	})
}
