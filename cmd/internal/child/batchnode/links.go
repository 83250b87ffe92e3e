package batchnode

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/yamux"
)

// A link is the one connection between a worker and the head. It lasts as long as the attempt, and
// carries any number of streams, each with its own flow control.
//
// Both ends derive the same key pair from the key of the attempt. Each proves in the handshake that
// it has the private key, so no authority and no clock takes part.
//
// A node cannot know whether a missing worker has started: the job may be back in the queue for a
// host. So the head and the connected workers wait without a bound. A broken network still ends the
// job, since the worker behind it gives up.

const (
	// handshakeTimeout bounds what a stranger's connection to the head can cost.
	handshakeTimeout = 30 * time.Second
	// joinTimeout is how long a worker tries to reach the head. No worker starts before the host of
	// the head has fetched its upload, and has named its port.
	joinTimeout = 10 * time.Minute
	// pingTimeout is how long a node waits for the response to a ping while the job ends.
	pingTimeout = 5 * time.Second
	// The pause between attempts to connect doubles from firstPause to maxPause.
	firstPause, maxPause = 2 * time.Millisecond, 250 * time.Millisecond
	// streamWindow is how much of a stream may be in flight, in bytes.
	streamWindow = 1 << 20
	// forever replaces the timeouts of yamux. The cluster decides whether a silent host is lost.
	forever = 100 * 365 * 24 * time.Hour
)

// keepAlive keeps firewalls from forgetting a link, and gives up only after a quarter of an hour.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Minute, Interval: time.Minute, Count: 15}

type link struct {
	*yamux.Session
	control *stream
}

// dropIfSilent closes the link unless the peer answers a ping in time. Call it when the job ends: a
// host without power closes nothing, so its streams would wait out the grace period.
func (l *link) dropIfSilent() {
	silence := time.AfterFunc(pingTimeout, func() { _ = l.Close() })
	go func() {
		_, _ = l.Ping()
		silence.Stop()
	}()
}

// tlsConfig returns the configuration of both ends.
func tlsConfig(attemptKey []byte) (*tls.Config, error) {
	if len(attemptKey) != ed25519.SeedSize {
		return nil, errors.New("the cluster has given this attempt no key: secure the cluster, and submit the job again")
	}
	key := ed25519.NewKeyFromSeed(attemptKey)
	certificate, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // VerifyConnection checks the peer instead
		VerifyConnection: func(state tls.ConnectionState) error {
			if !key.Public().(ed25519.PublicKey).Equal(state.PeerCertificates[0].PublicKey) {
				return errors.New("the peer does not have the key of this attempt")
			}
			return nil
		},
	}, nil
}

func muxConfig() *yamux.Config {
	cfg := yamux.DefaultConfig()
	cfg.EnableKeepAlive = false
	cfg.StreamOpenTimeout, cfg.StreamCloseTimeout = 0, 0 // no timeouts
	cfg.ConnectionWriteTimeout = forever
	cfg.MaxStreamWindowSize = streamWindow
	cfg.LogOutput = io.Discard
	return cfg
}

// arrival is a worker that has connected.
type arrival struct {
	hello
	link *link
}

// gather returns all nodes, and the links of the workers by their ranks. If that takes longer than
// handshakeTimeout, it calls waiting once with the ranks that are missing.
func gather(ctx context.Context, cfg Config, waiting func(ranks []int)) ([]Node, []*link, error) {
	if cfg.Nodes == 1 {
		return []Node{cfg.Own}, []*link{nil}, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	arrivals, err := listen(ctx, cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("listen for the other nodes: %w", err)
	}
	return awaitWorkers(ctx, cfg, arrivals, waiting)
}

func awaitWorkers(ctx context.Context, cfg Config, arrivals <-chan arrival, waiting func([]int)) ([]Node, []*link, error) {
	nodes, links := make([]Node, cfg.Nodes), make([]*link, cfg.Nodes)
	nodes[0] = cfg.Own
	missing := func() (ranks []int) {
		for rank := 1; rank < cfg.Nodes; rank++ {
			if links[rank] == nil {
				ranks = append(ranks, rank)
			}
		}
		return ranks
	}
	slow := time.After(handshakeTimeout)
	for arrived := 1; arrived < cfg.Nodes; {
		select {
		case a := <-arrivals:
			if links[a.Rank] == nil {
				arrived++
			}
			nodes[a.Rank], links[a.Rank] = a.Node, a.link // a worker calls again if its link broke
		case <-slow:
			waiting(missing())
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
	return nodes, links, nil
}

// listen accepts workers until ctx ends.
func listen(ctx context.Context, cfg Config) (<-chan arrival, error) {
	tlsCfg, err := tlsConfig(cfg.Key)
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(cfg.Head)
	if err != nil {
		return nil, err
	}
	if !net.ParseIP(host).IsLoopback() {
		host = "" // all interfaces, since the advertised address may not be local
	}
	listener, err := (&net.ListenConfig{KeepAliveConfig: keepAlive}).Listen(ctx, "tcp", net.JoinHostPort(host, port))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	arrivals := make(chan arrival)
	go acceptAll(listener, func(conn net.Conn) {
		a, err := admit(ctx, tls.Server(conn, tlsCfg))
		if err == nil && a.Rank > 0 && a.Rank < cfg.Nodes {
			select {
			case arrivals <- a:
				return
			case <-ctx.Done():
			}
		}
		_ = conn.Close()
	})
	return arrivals, nil
}

// admit authenticates a worker by the TLS handshake, and reads its hello.
func admit(ctx context.Context, conn *tls.Conn) (arrival, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(ctx); err != nil {
		return arrival{}, err
	}
	session, _ := yamux.Server(conn, muxConfig()) // the configuration is valid
	control, err := session.Accept()
	if err != nil {
		return arrival{}, err
	}
	l := &link{session, &stream{Conn: control}}
	m, err := l.control.receive()
	if m.Hello == nil {
		return arrival{}, errors.Join(errors.New("no hello"), err)
	}
	return arrival{*m.Hello, l}, nil
}

// acceptAll serves each connection in a goroutine, until the listener is closed.
func acceptAll(listener net.Listener, serve func(net.Conn)) {
	for {
		conn, err := listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // such as too many open files
			time.Sleep(maxPause)
		default:
			go serve(conn)
		}
	}
}

var errNoWelcome = errors.New("it has not welcomed this node")

// join connects a worker to the head, and returns all nodes once they have joined.
func join(ctx context.Context, cfg Config) ([]Node, *link, error) {
	tlsCfg, err := tlsConfig(cfg.Key)
	if err != nil {
		return nil, nil, err
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: handshakeTimeout, KeepAliveConfig: keepAlive}, Config: tlsCfg}
	deadline := time.Now().Add(joinTimeout)
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		began := time.Now()
		nodes, l, err := joinOnce(ctx, dialer, cfg)
		if err == nil {
			return nodes, l, nil
		}
		if errors.Is(err, errNoWelcome) { // the time for which it was connected does not count
			deadline = deadline.Add(time.Since(began))
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return nil, nil, fmt.Errorf(
				"cannot reach the first node of the job at %s: %w; check that the hosts reach each other there", cfg.Head, err)
		}
		time.Sleep(pause)
	}
}

func joinOnce(ctx context.Context, dialer tls.Dialer, cfg Config) ([]Node, *link, error) {
	conn, err := dialer.DialContext(ctx, "tcp", cfg.Head)
	if err != nil {
		return nil, nil, err
	}
	session, _ := yamux.Client(conn, muxConfig()) // the configuration is valid
	defer context.AfterFunc(ctx, func() { _ = session.Close() })()
	var m message
	control, err := session.Open()
	l := &link{session, &stream{Conn: control}}
	if err == nil {
		l.control.send(message{Hello: &hello{cfg.Rank, cfg.Own}})
		m, err = l.control.receive()
	}
	if len(m.Welcome) != cfg.Nodes {
		_ = session.Close()
		return nil, nil, fmt.Errorf("%w: %w", errNoWelcome, cmp.Or(err, io.ErrUnexpectedEOF))
	}
	return m.Welcome, l, nil
}
