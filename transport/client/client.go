package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"muster/transport/input"
	"muster/transport/tlsconf"
)

type dialFunc = func(ctx context.Context, address string) (net.Conn, error)

// Config configures a Client.
//
// The credential is the first of CertFile, Token, TokenFile, Keys, SecretFile and UnixLogin that is
// set. By default it is the first of MUSTER_TOKEN, MUSTER_TOKEN_FILE, MUSTER_SECRET,
// MUSTER_SECRET_FILE, the user's login for these servers, the user's secret, and the Unix login. So
// a program that a host has started needs no configuration.
type Config struct {
	// Servers are the addresses of at least one server: host:port, a host with the port 7380, a URL
	// such as https://host:7380/, or a range such as node[1-3]. The client learns the others. If
	// empty, MUSTER_SERVERS is used, which separates addresses by commas, or else the servers of the
	// login.
	Servers []string
	// ServersFile keeps the servers that the client learns, for the next client with the same
	// Servers. That one finds the cluster even if all of those were replaced.
	ServersFile string
	// RememberServers uses a ServersFile beside the user's logins, unless one is given.
	RememberServers bool
	// Dial opens a connection to an address. It gets those of Servers as they are written. The
	// default is TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	// CertFile and KeyFile have a certificate of the servers' --client-ca. CAFile has the authority of
	// the servers; the default is those of the system.
	CertFile, KeyFile, CAFile string
	// Token is a token, a pass or an invitation.
	Token string
	// TokenFile has a token. The client updates it when the cluster's secret is rotated.
	TokenFile string
	// Keys, or SecretFile, have the cluster's secret, which gives all rights.
	Keys       *tlsconf.Keyring
	SecretFile string
	// UnixLogin selects the Unix login, for which the agent of this machine vouches. A program in a
	// job sets it to act as its user, instead of with the rank's pass. A client with a Dial uses that
	// login only if this is set.
	UnixLogin bool
	// Insecure allows connections without TLS, for an open cluster. So does MUSTER_INSECURE=1,
	// or true.
	Insecure bool
}

// ErrNoServers means that neither Config nor the environment nor a login names a server.
var ErrNoServers = errors.New("client: Servers is empty; give at least one host:port")

func (cfg Config) withDefaults() (Config, *identity, error) {
	if len(cfg.Servers) == 0 {
		cfg.Servers = input.Entries(os.Getenv("MUSTER_SERVERS"))
	}
	if i := slices.Index(cfg.Servers, ""); i >= 0 {
		return cfg, nil, fmt.Errorf("client: Servers[%d] is empty; give host:port", i)
	}
	if cfg.Dial == nil { // another dialer may have addresses of any form
		addresses, err := input.Servers(strings.Join(cfg.Servers, ","))
		if len(addresses) == 0 && err != nil {
			return cfg, nil, fmt.Errorf("client: Servers or MUSTER_SERVERS: %w", err)
		}
		cfg.Servers = addresses
	}
	identity, err := cfg.identity()
	if err != nil {
		return cfg, nil, err
	}
	if len(cfg.Servers) == 0 {
		cfg.Servers = identity.servers
		cfg.RememberServers = cfg.RememberServers && identity.unix == nil // the agent knows the present ones
	}
	if len(cfg.Servers) == 0 {
		return cfg, nil, ErrNoServers
	}
	if cfg.RememberServers && cfg.ServersFile == "" {
		cfg.ServersFile = rememberedPath(cfg.Servers)
	}
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", address)
		}
	}
	return cfg, identity, nil
}

// Client is connected to one cluster. New makes it and Close ends it.
type Client struct {
	servers    *servers
	identity   *identity
	dial       dialFunc
	leader     leader
	number     atomic.Uint64 // the greatest in any answer
	reconnect  spread
	pace       atomic.Int32 // a reconnectPace; see declarePace
	mayGuess   atomic.Bool  // see guessLeader
	created    time.Time
	busyLeader atomic.Pointer[confirmation] // see pollBeside
	searches   singleflight.Group
	suspended  func() time.Duration // machineSuspended, except in tests

	// ctx ends with Close. The goroutines of members run in it.
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	closed  bool
	members sync.WaitGroup // grows only with mu held and while not closed
}

// New returns a client. It connects when the first call is made.
func New(cfg Config) (*Client, error) {
	cfg, identity, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	set, err := newServers(cfg, identity)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	if login := identity.unixLogin(); login != nil {
		go login.keepFresh(ctx)
	}
	return &Client{
		servers: set, identity: identity, dial: cfg.Dial,
		created: time.Now(), suspended: machineSuspended, ctx: ctx, cancel: cancel,
	}, nil
}

// Close ends all members and pending calls of this client, and closes its connections. The members
// do not leave: the cluster holds their ranks until their leases end. Later calls of Close do
// nothing.
func (c *Client) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.cancel()
	c.members.Wait()
	return c.servers.close()
}

// Cluster returns the calls of operators.
func (c *Client) Cluster() *Cluster {
	return &Cluster{client: c}
}

// Number returns the greatest number of the cluster's state in any answer so far. It is 0 before
// the first answer. A watch from this number misses nothing that happens later.
func (c *Client) Number() uint64 {
	return c.number.Load()
}

func (c *Client) observeNumber(number uint64) {
	for {
		before := c.number.Load()
		if number <= before || c.number.CompareAndSwap(before, number) {
			return
		}
	}
}

// addMember makes Close wait for another member. It returns false if the client is closed.
func (c *Client) addMember() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.members.Add(1)
	return true
}

// newID returns 16 random bytes: a request id or a nonce.
func newID() []byte {
	id := make([]byte, 16)
	_, _ = rand.Read(id) // never fails
	return id
}
