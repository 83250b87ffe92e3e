package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const (
	// An attempt waits this long for the first dial of a server. A dial after redialNow has less time,
	// because the server was dead a moment ago.
	connectTimeout, redialTimeout = time.Second, 100 * time.Millisecond
	// handshakeTimeout is as long as a server lets a handshake wait for its turn.
	handshakeTimeout = 3 * time.Second
	// A page of 10,000 procs is a few MiB, and gRPC's default limit is 4 MiB.
	maxAnswer = 64 << 20
	// Pauses before a dead server is dialled again. Thousands of clients that dial a dead server
	// delay the next leader. redialNow ends the pause, and so does the loss of all servers.
	firstRedial, longestRedial = time.Second, 3 * time.Second
	// readBuffer is per connection. Thousands of clients may share a process.
	readBuffer = 8 << 10
	// writeBuffer lets each write fill its records of TLS. A connection has one only while it writes.
	writeBuffer = 64 << 10
	// The flow control windows have a fixed size. For windows that grow, gRPC sends a ping after
	// nearly every message of a quiet connection.
	streamWindow, connWindow = 1 << 20, 4 << 20
	// maxServers limits the addresses that servers can make a client store.
	maxServers = 32
	scheme     = "passthrough:///"
)

// errNotConnected means that there was no connection, so nothing was sent.
var errNotConnected = errors.New("cannot connect")

// servers are the known servers, with one connection to each.
type servers struct {
	options    []grpc.DialOption
	dialer     dialFunc
	witness    atomic.Pointer[versionGuard]
	redialMs   atomic.Uint32 // as SessionResponse.redial_within_ms
	configured []string
	file       string // Config.ServersFile

	storing sync.Mutex
	stored  []string // in file

	mu         sync.Mutex
	addresses  []string // those of Config first
	byAddress  map[string]*server
	present    []string // the members, as a server has listed them
	closed     bool
	turn       int  // of next
	recognized bool // a server has been connected
}

type server struct {
	received *activity // over all sessions of the connection

	// Guarded by servers.mu.
	conn      *grpc.ClientConn
	timeout   time.Duration // of a dial
	failure   error         // of the last dial
	notBefore time.Time     // of the next dial
	standby   bool          // see Client.standBy
	current   bool          // a member has answered there, which may be a proxy
	former    bool          // it is no longer a member
}

func newServers(cfg Config, identity *identity) (*servers, error) {
	s := &servers{byAddress: make(map[string]*server), configured: slices.Clone(cfg.Servers), file: cfg.ServersFile}
	s.dialer = func(ctx context.Context, address string) (net.Conn, error) {
		return s.dial(ctx, identity, cfg.Dial, address)
	}
	s.options = append(identity.options(),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: firstRedial, Multiplier: 1.6, Jitter: 0.2, MaxDelay: longestRedial},
			MinConnectTimeout: handshakeTimeout,
		}),
		grpc.WithReadBufferSize(readBuffer), grpc.WithWriteBufferSize(writeBuffer),
		grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithIdleTimeout(0), grpc.WithChainUnaryInterceptor(s.discover),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)),
	)
	for _, address := range cfg.Servers {
		if err := s.add(address); err != nil {
			return nil, errors.Join(err, s.close())
		}
	}
	s.load()
	return s, nil
}

// dial connects to a server, unless a large fleet must wait longer after a failure than gRPC does.
func (s *servers) dial(ctx context.Context, identity *identity, dial dialFunc, address string) (net.Conn, error) {
	s.mu.Lock()
	server := s.byAddress[address]
	if server == nil {
		s.mu.Unlock()
		return nil, net.ErrClosed
	}
	early, failure := time.Now().Before(server.notBefore), server.failure
	s.mu.Unlock()
	if early && failure != nil && !s.noneReachable() {
		return nil, failure
	}
	conn, err := identity.dial(ctx, func(ctx context.Context, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		return dial(ctx, address)
	}, address)
	s.mu.Lock()
	defer s.mu.Unlock()
	server.failure, server.notBefore, s.recognized = err, time.Now().Add(s.redialPause()), s.recognized || err == nil
	return conn, err
}

// rejection returns why the client trusts none of its servers, once it has tried all. It returns
// nil if it has ever trusted one.
func (s *servers) rejection() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, address := range s.addresses {
		failure := s.byAddress[address].failure
		if failure == nil || s.recognized {
			return nil
		}
		if err == nil && Unrecognized(failure) {
			err = fmt.Errorf("did not connect to %s: %w", address, failure)
		}
	}
	return err
}

// add stores a server. It ignores known servers, and new ones once there are maxServers.
func (s *servers) add(address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || address == "" || s.byAddress[address] != nil || len(s.addresses) >= maxServers {
		return nil
	}
	conn, err := s.newConn(address)
	if err != nil {
		return fmt.Errorf("client: server %q: %w", address, err)
	}
	s.byAddress[address] = &server{conn: conn, timeout: connectTimeout, received: newActivity()}
	s.addresses = append(s.addresses, address)
	return nil
}

// newConn returns a connection that is dialled when it is first used.
func (s *servers) newConn(address string) (*grpc.ClientConn, error) {
	return newGuardedConn(address, s.dialer, &s.witness, s.options)
}

func (s *servers) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.candidates()
}

// next returns the servers in turn. It skips avoid if there is another one.
func (s *servers) next(avoid string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	addresses := s.candidates()
	if last := addresses[max(s.turn-1, 0)%len(addresses)]; avoid == "" && s.turn > 0 && len(s.addresses) > len(s.configured) &&
		s.byAddress[last].conn.GetState() == connectivity.Ready {
		return last // a client behind a proxy may not reach the servers that it has learned
	}
	address := addresses[s.turn%len(addresses)]
	if address == avoid {
		s.turn++
		address = addresses[s.turn%len(addresses)]
	}
	s.turn++
	return address
}

// received returns the activity of the connection to a known server.
func (s *servers) received(address string) *activity {
	s.mu.Lock()
	defer s.mu.Unlock()
	if server := s.byAddress[address]; server != nil {
		return server.received
	}
	return newActivity() // it was just dropped
}

// redialNow lets the next attempt dial a dead server without the usual pause, because another
// server named it as the leader. It replaces the connection: after a mere reset of the pause, gRPC
// would not show whether the new dial has failed.
func (s *servers) redialNow(address string) {
	s.mu.Lock()
	server := s.byAddress[address]
	if s.closed || server == nil || server.conn.GetState() != connectivity.TransientFailure {
		s.mu.Unlock()
		return
	}
	failed := server.conn
	if conn, err := s.newConn(address); err == nil {
		server.conn, server.timeout, server.notBefore = conn, redialTimeout, time.Time{}
	}
	s.mu.Unlock()
	_ = failed.Close()
}

// connect returns a connection that is ready. A failure before that proves that nothing was sent.
func (s *servers) connect(ctx context.Context, address string) (*grpc.ClientConn, error) {
	s.mu.Lock()
	server := s.byAddress[address]
	if server == nil {
		s.mu.Unlock()
		return nil, fmt.Errorf("server %s: %w: unknown address", address, errNotConnected)
	}
	conn, timeout := server.conn, server.timeout
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.Idle {
			conn.Connect()
		}
		if state == connectivity.TransientFailure && s.noneReachable() {
			conn.ResetConnectBackoff()
		}
		if state == connectivity.TransientFailure || state == connectivity.Shutdown || !conn.WaitForStateChange(ctx, state) {
			return nil, s.connectError(address)
		}
	}
	return conn, nil
}

// noneReachable reports whether all servers were dialled and none has a connection.
func (s *servers) noneReachable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, server := range s.byAddress {
		if state := server.conn.GetState(); state == connectivity.Ready || state == connectivity.Idle {
			return false
		}
	}
	return true
}

func (s *servers) connectError(address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if server := s.byAddress[address]; server != nil && server.failure != nil {
		return fmt.Errorf("server %s: %w: %w", address, errNotConnected, server.failure)
	}
	return fmt.Errorf("server %s: %w: no answer", address, errNotConnected)
}

func (s *servers) close() error {
	s.mu.Lock()
	s.closed = true
	var conns []*grpc.ClientConn
	for _, server := range s.byAddress {
		conns = append(conns, server.conn)
	}
	s.mu.Unlock() // Close waits for the network
	var errs []error
	for _, conn := range conns {
		// Canceled means that the connection was closed before.
		if err := conn.Close(); err != nil && status.Code(err) != codes.Canceled {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// activity is the time of the last message. All sessions over a connection share one, because a
// message on any of them shows that the server is alive. Its silence costs one timer for all of
// them.
type activity struct {
	created time.Time
	last    atomic.Int64 // nanoseconds since created

	mu      sync.Mutex
	silence chan struct{} // nil while no session waits for it
	timer   *time.Timer
}

func newActivity() *activity { return &activity{created: time.Now()} }

func (a *activity) now() { a.last.Store(int64(time.Since(a.created))) }

func (a *activity) at() time.Time { return a.created.Add(time.Duration(a.last.Load())) }

// silent returns a channel that is closed when nothing has been received for a time from now on.
// That limit may change meanwhile.
func (a *activity) silent(limit func() time.Duration) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.silence == nil {
		a.silence = make(chan struct{})
		start := time.Now()
		a.timer = time.AfterFunc(limit(), func() { a.check(start, limit()) })
	}
	return a.silence
}

// check closes the channel of silent, or waits for the rest of the limit.
func (a *activity) check(start time.Time, limit time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last := a.at(); last.After(start) {
		start = last
	}
	if rest := limit - time.Since(start); rest > 0 {
		a.timer.Reset(rest)
		return
	}
	close(a.silence)
	a.silence = nil
}
