package peers

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// withCaller runs f with both ends of a connection that Raft has accepted.
func withCaller(t *testing.T, f func(t *testing.T, caller, callee net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNetwork(t)
		caller, accepted := net.Pipe()
		defer caller.Close()
		go func() { n.accepted <- &conn{Conn: accepted, network: n} }()
		callee, err := n.newStreams().Accept()
		require.NoError(t, err)
		f(t, caller, callee)
	})
}

// passByte sends a byte after a pause, and returns the error of its reader.
func passByte(from, to net.Conn, pause time.Duration) error {
	send := time.AfterFunc(pause, func() { _, _ = from.Write([]byte{0}) })
	defer send.Stop()
	_, err := to.Read(make([]byte, 1))
	return err
}

func TestStall_CallerMayBeIdleOrSlow(t *testing.T) {
	withCaller(t, func(t *testing.T, caller, callee net.Conn) {
		for range 2 {
			require.NoError(t, passByte(caller, callee, time.Hour), "idle")
			for range 10 {
				require.NoError(t, passByte(caller, callee, rpcTimeout-time.Millisecond), "slow")
				time.Sleep(time.Minute) // virtual: the callee's own disk is slow
			}
			require.NoError(t, passByte(callee, caller, time.Hour), "the response")
		}
	})
}

func TestStall_CallerStopsInARequest(t *testing.T) {
	withCaller(t, func(t *testing.T, caller, callee net.Conn) {
		require.NoError(t, passByte(caller, callee, 0))
		require.ErrorIs(t, passByte(caller, callee, rpcTimeout+time.Millisecond), os.ErrDeadlineExceeded)
		require.ErrorIs(t, passByte(caller, callee, 0), io.ErrClosedPipe, "the late rest")
	})
}

func TestStall_CallerTakesNoResponse(t *testing.T) {
	withCaller(t, func(t *testing.T, _, callee net.Conn) {
		_, err := callee.Write([]byte{0})
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	})
}

// slowFollower is node n2. It reads a snapshot in parts of 1 MiB, and never responds to it.
type slowFollower struct {
	parts       int
	pause       time.Duration // before each part
	answersTill time.Time     // greetings
}

func (f slowFollower) dial(context.Context, string) (net.Conn, error) {
	caller, c := net.Pipe()
	go func() {
		hello, _ := readHello(c)
		if time.Now().After(f.answersTill) {
			return
		}
		_ = writeFrame(c, "", &musterv1.PeerWelcome{Name: "n2"})
		if hello.GetPurpose() != musterv1.PeerHello_PURPOSE_RAFT {
			return
		}
		for range f.parts {
			time.Sleep(f.pause)
			_, _ = io.CopyN(io.Discard, c, 1<<20)
		}
	}()
	return caller, nil
}

func TestStall_LeaderWaitsOnlyForAFollowerThatProgresses(t *testing.T) {
	const (
		size        = 32 << 20
		allParts    = size>>20 + 1 // with the request
		raftsLimit  = size / raft.DefaultTimeoutScale * rpcTimeout
		failedProbe = followerTimeout + greetingTimeout
	)
	for name, c := range map[string]struct {
		parts              int
		pause, lives, want time.Duration
	}{
		"it stops reading":           {parts: 1, lives: time.Hour, want: followerTimeout},
		"it reads slowly at first":   {parts: 20, pause: 6 * time.Second, lives: time.Hour, want: 2*time.Minute + followerTimeout},
		"it hangs in a long restore": {parts: allParts, lives: 3 * time.Minute, want: 3*time.Minute + failedProbe},
		"its restore never ends":     {parts: allParts, lives: time.Hour, want: raftsLimit + maxBuffered/slowestLink*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				cfg := newTestNetwork(t).cfg
				cfg.Peers = []Peer{{"n2", "n2:1"}}
				cfg.Dial = slowFollower{c.parts, c.pause, began.Add(c.lives)}.dial
				cfg.Indexes = func() (_, _ uint64) { return 0, 0 }
				cfg.Members = func() []string { return nil }
				trans := New(cfg).NewTransport()
				defer trans.Close()
				state := bytes.NewReader(make([]byte, size))
				err := trans.InstallSnapshot("n2", "n2", &raft.InstallSnapshotRequest{Size: size}, &raft.InstallSnapshotResponse{}, state)
				require.Error(t, err)
				require.Equal(t, c.want, time.Since(began), "virtual time until: %v", err)
			})
		})
	}
}

// bufferedLink takes all that is written at once, and passes it on at a rate in bytes a second.
func bufferedLink(to net.Conn, rate int) net.Conn {
	near, far := net.Pipe()
	parts := make(chan []byte, 1<<12)
	go func() {
		defer close(parts)
		for {
			part := make([]byte, 16<<10)
			n, err := far.Read(part)
			if err != nil {
				return
			}
			parts <- part[:n]
		}
	}()
	go func() {
		defer to.Close()
		for part := range parts {
			time.Sleep(time.Duration(len(part)) * time.Second / time.Duration(rate))
			_, _ = to.Write(part)
		}
	}()
	go func() { _, _ = io.Copy(far, to) }()
	return near
}

// The caller has written all long before the follower has it.
func TestStall_CallsOutlastASlowLink(t *testing.T) {
	const size = 2 << 20
	entries := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: make([]byte, size)}}}
	for name, call := range map[string]func(*raft.NetworkTransport) error{
		"entries": func(trans *raft.NetworkTransport) error {
			return trans.AppendEntries("n2", "n2", entries, &raft.AppendEntriesResponse{})
		},
		"a snapshot": func(trans *raft.NetworkTransport) error {
			state := bytes.NewReader(make([]byte, size))
			return trans.InstallSnapshot("n2", "n2", &raft.InstallSnapshotRequest{Size: size}, &raft.InstallSnapshotResponse{}, state)
		},
		"a pipeline": func(trans *raft.NetworkTransport) error {
			p, err := trans.AppendEntriesPipeline("n2", "n2")
			if err != nil {
				return err
			}
			defer p.Close()
			go func() {
				for _, q := range []*raft.AppendEntriesRequest{entries, {}, entries} {
					_, _ = p.AppendEntries(q, &raft.AppendEntriesResponse{})
				}
			}()
			for i := 0; i < 3 && err == nil; i++ {
				err = (<-p.Consumer()).Error()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				follower := newTestNetwork(t)
				served := raft.NewNetworkTransportWithLogger(follower.newStreams(), 1, rpcTimeout, follower.cfg.Logger)
				defer served.Close()
				go func() {
					for {
						select {
						case rpc := <-served.Consumer():
							if rpc.Reader != nil {
								_, _ = io.Copy(io.Discard, rpc.Reader)
							}
							rpc.Respond(struct{}{}, nil)
						case <-t.Context().Done():
							return
						}
					}
				}()
				cfg := newTestNetwork(t).cfg
				cfg.Peers = []Peer{{"n2", "n2:1"}}
				cfg.Indexes = func() (_, _ uint64) { return 0, 0 }
				cfg.Members = func() []string { return nil }
				cfg.Dial = func(context.Context, string) (net.Conn, error) {
					caller, c := net.Pipe()
					go func() {
						hello, _ := readHello(c)
						_ = writeFrame(c, "", &musterv1.PeerWelcome{Name: "n2"})
						if hello.GetPurpose() == musterv1.PeerHello_PURPOSE_RAFT {
							follower.accepted <- &conn{Conn: c, network: follower}
						}
					}()
					return bufferedLink(caller, slowestLink), nil
				}
				trans := New(cfg).NewTransport()
				defer trans.Close()
				defer trans.CloseStreams()
				require.NoError(t, call(trans.NetworkTransport))
			})
		})
	}
}
