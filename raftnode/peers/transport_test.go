package peers

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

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

// pipes is a StreamLayer of one transport that is connected with that of another.
type pipes struct {
	accepted, dialled chan net.Conn
	once              sync.Once
	closed            chan struct{}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	here, there := net.Pipe()
	p.dialled <- there
	return here, nil
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return serverAddr("n1") }

// TestTransport_ImplausibleTermInResponse: Raft would adopt the greatest term, so it does not
// receive the response.
func TestTransport_ImplausibleTermInResponse(t *testing.T) {
	conns := make(chan net.Conn)
	server := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &pipes{accepted: conns, closed: make(chan struct{})}, Logger: hclog.NewNullLogger(),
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
	trans := newTransport(newTestNetwork(t), &pipes{dialled: conns, closed: make(chan struct{})})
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
}
