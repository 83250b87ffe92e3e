package mustertest

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
	"muster/system/archives"
	"muster/transport/tlsconf"
)

// electionTimeout is shorter than the default, because Start waits for the first election. On a
// busy machine it may cause further elections, which clients and members survive.
const electionTimeout = 125 * time.Millisecond

// server holds what survives a kill: the name, the port and the data.
type server struct {
	peers.Peer
	cfg   node.Config
	log   *raft.InmemStore
	port  []io.Closer  // see reservePort
	first net.Listener // for the first start; nil afterwards
	node  *node.Node   // nil while the server is down
}

// newServer chooses a port for a server, and creates its empty storage.
func newServer(name string, settings *musterv1.Settings, secret *tlsconf.Secret, log io.Writer) (*server, error) {
	s := &server{Peer: peers.Peer{Name: name}, log: raft.NewInmemStore()}
	store, err := storage.New(name, s.log, raft.NewInmemSnapshotStore())
	if err != nil {
		return nil, err
	}
	if err := s.reservePort(); err != nil {
		return nil, err
	}
	s.cfg = node.Config{
		Name: name, Advertise: s.Address, Dial: node.DialTCP, Keys: tlsconf.NewKeyring(secret), Timeout: electionTimeout,
		Storage: store, Archives: archives.NewMemory(), Settings: proto.CloneOf(settings), Version: "mustertest",
		Logger: hclog.New(&hclog.LoggerOptions{Name: name, Output: log, TimeFormat: "15:04:05.000"}),
	}
	return s, nil
}

// reservePort opens the first listener of the server, and keeps one connection to it until the test
// finishes. While the server is down, that connection stops the kernel from assigning the port to
// another test. New connections are still refused, which is how the other servers detect a crash.
func (s *server) reservePort() error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	s.Address = listener.Addr().String()
	dialed, err := net.Dial("tcp", s.Address)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	accepted, err := listener.Accept()
	if err != nil {
		return errors.Join(err, dialed.Close(), listener.Close())
	}
	s.port, s.first = []io.Closer{dialed, accepted}, listener
	return nil
}

func (s *server) start(all []peers.Peer) (err error) {
	cfg := s.cfg
	cfg.Peers = all
	cfg.Storage, err = cfg.Storage.Reopen(s.log)
	if err != nil {
		return err
	}
	cfg.Listener, err = s.listen()
	if err != nil {
		return err
	}
	s.cfg.Storage = cfg.Storage
	s.node, err = node.Start(cfg)
	return err
}

// listen returns a listener on the server's port. It retries, because a child process that the test
// is starting holds a copy of the previous listener for a moment.
func (s *server) listen() (net.Listener, error) {
	if first := s.first; first != nil {
		s.first = nil
		return first, nil
	}
	for began := time.Now(); ; time.Sleep(pollInterval) {
		listener, err := net.Listen("tcp", s.Address)
		if !errors.Is(err, syscall.EADDRINUSE) || time.Since(began) > patience {
			return listener, err
		}
	}
}

func (s *server) kill() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	running := s.node
	s.node = nil
	return running.Kill(ctx)
}

// close stops the server for good, and releases its port.
func (s *server) close() (err error) {
	if s.node != nil {
		err = s.kill()
	}
	if s.first != nil {
		_ = s.first.Close()
	}
	for _, conn := range s.port {
		_ = conn.Close()
	}
	return err
}

// testLog passes log lines to a test. It drops them after close, because t.Log panics once the test
// has finished.
type testLog struct {
	mu sync.Mutex
	t  testing.TB // nil after close
}

func (l *testLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.t != nil {
		l.t.Log(strings.TrimSuffix(string(line), "\n"))
	}
	return len(line), nil
}

func (l *testLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t = nil
}
