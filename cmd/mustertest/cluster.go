package mustertest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/peers"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

const (
	defaultLease = time.Minute
	// patience limits each wait. It is long, because tests often share a busy machine.
	patience     = 2 * time.Minute
	pollInterval = 2 * time.Millisecond
)

// Config configures a cluster. The zero value is a single server.
type Config struct {
	// Servers is the number of servers, 1 or 3. The default is 1. They are named n1, n2 and n3.
	Servers int
	// Lease is how long a member or a host may be silent before it expires. The default is one
	// minute, so that members survive a busy machine. To test an expiry, use a few seconds. The
	// heartbeat interval and the related timeouts are adjusted to fit.
	Lease time.Duration
}

// settings returns the default settings of a cluster, adjusted to the lease.
func (cfg Config) settings() (*musterv1.Settings, error) {
	lease := int64(cmp.Or(cfg.Lease, defaultLease))
	s := fsm.DefaultSettings()
	s.MaxGraceNs = new(fsm.Never)
	s.GraceNs = min(s.GraceNs, lease/5)
	s.OrphanNs = max(s.OrphanNs, 2*lease)
	s.Timeouts.LeaseNs = lease
	s.Timeouts.ReportIntervalNs = min(s.Timeouts.ReportIntervalNs, lease/5)
	s.Timeouts.DeliveryNs = max(s.Timeouts.DeliveryNs, lease)
	return s, fsm.ValidateSettings(s)
}

// Cluster is a running cluster. It is safe for concurrent use. The methods that take a testing.TB
// report errors with Fatalf, so call them from the goroutine of that test or subtest.
type Cluster struct {
	secret *tlsconf.Secret
	peers  []peers.Peer
	client *client.Client

	mu      sync.Mutex
	servers []*server // nil after the test has finished
}

// Start starts a cluster, and returns when it has a leader. It registers a cleanup with t that
// closes the client and stops the servers. Start fails the test if cfg is invalid.
func Start(t testing.TB, cfg Config) *Cluster {
	t.Helper()
	count := cmp.Or(cfg.Servers, 1)
	if count != 1 && count != 3 {
		t.Fatalf("mustertest: Config.Servers is %d; use 1 or 3", cfg.Servers)
	}
	settings, err := cfg.settings()
	if err != nil {
		t.Fatalf("mustertest: Config.Lease is %v: %v", cfg.Lease, err)
	}
	c := &Cluster{secret: tlsconf.NewSecret()}
	log := &testLog{t: t}
	t.Cleanup(func() {
		defer log.close()
		if err := c.stop(); err != nil {
			t.Errorf("mustertest: stop the cluster: %v", err)
		}
	})
	if err := c.start(count, settings, log); err != nil {
		t.Fatalf("mustertest: start the cluster: %v", err)
	}
	return c
}

func (c *Cluster) start(count int, settings *musterv1.Settings, log *testLog) (err error) {
	for i := range count {
		s, err := newServer(fmt.Sprint("n", i+1), settings, c.secret, log)
		if err != nil {
			return err
		}
		c.servers = append(c.servers, s)
		c.peers = append(c.peers, s.Peer)
	}
	for _, s := range c.servers {
		if err := s.start(c.peers); err != nil {
			return err
		}
	}
	if _, err := c.awaitLeader(); err != nil {
		return err
	}
	c.client, err = client.New(c.ClientConfig())
	return err
}

func (c *Cluster) stop() (err error) {
	if c.client != nil {
		err = c.client.Close()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.servers {
		err = errors.Join(err, s.close())
	}
	c.servers = nil
	return err
}

// Client returns a client with all rights. Every call returns the same client, which is closed when
// the test finishes.
func (c *Cluster) Client() *client.Client { return c.client }

// ClientConfig returns the configuration for another client with all rights. The caller must close
// that client. Closing it earlier simulates the crash of a process: its members become silent.
//
// To connect another process, set MUSTER_SERVERS to the Servers of the result, separated by commas,
// and MUSTER_SECRET to Keys.Current().Text().
func (c *Cluster) ClientConfig() client.Config {
	cfg := client.Config{Keys: tlsconf.NewKeyring(c.secret)}
	for _, p := range c.peers {
		cfg.Servers = append(cfg.Servers, p.Address)
	}
	return cfg
}

// KillLeader stops the leader as a crash would, and returns its name. It does not wait for the next
// leader, but the calls of a client do.
//
// KillLeader fails the test if the cluster would lose its quorum: if it has only one server, or if
// a killed server has not been restarted.
func (c *Cluster) KillLeader(t testing.TB) (name string) {
	t.Helper()
	name, err := c.killLeader()
	if err != nil {
		t.Fatalf("mustertest: KillLeader: %v", err)
	}
	t.Logf("mustertest: killed the leader %s", name)
	return name
}

var errStopped = errors.New("the cluster has stopped, because the test that started it has finished")

func (c *Cluster) killLeader() (name string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.servers == nil {
		return "", errStopped
	}
	if len(c.servers) == 1 {
		return "", errors.New("a cluster of one server cannot elect another leader; set Config.Servers to 3")
	}
	for _, s := range c.servers {
		if s.node == nil {
			return "", fmt.Errorf("%s is still down, so the cluster would lose its quorum; call Restart first", s.Name)
		}
	}
	leader, err := c.awaitLeader()
	if err != nil {
		return "", err
	}
	return leader.Name, leader.kill()
}

// Restart starts a killed server again, with the same address and data. It returns when the server
// knows the leader. Restart fails the test if the server is unknown or still running.
func (c *Cluster) Restart(t testing.TB, name string) {
	t.Helper()
	if err := c.restart(name); err != nil {
		t.Fatalf("mustertest: Restart: %v", err)
	}
	t.Logf("mustertest: restarted %s", name)
}

func (c *Cluster) restart(name string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.servers, func(s *server) bool { return s.Name == name })
	switch {
	case c.servers == nil:
		return errStopped
	case i < 0:
		return fmt.Errorf("there is no server %q; pass the name that KillLeader returned", name)
	case c.servers[i].node != nil:
		return fmt.Errorf("%s is still running; pass the name that KillLeader returned", name)
	}
	if err := c.servers[i].start(c.peers); err != nil {
		return err
	}
	_, err := c.awaitLeader()
	return err
}

// awaitLeader waits until all servers agree on a leader that accepts requests. All must be running.
func (c *Cluster) awaitLeader() (*server, error) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(pollInterval) {
		for _, candidate := range c.servers {
			disagrees := func(s *server) bool { return !follows(s.node, candidate.Name) }
			if !slices.ContainsFunc(c.servers, disagrees) {
				return candidate, nil
			}
		}
	}
	return nil, fmt.Errorf("the servers did not agree on a leader within %v; see their logs", patience)
}

// follows reports whether a node has joined its cluster, and regards the named server as leader.
func follows(n *node.Node, leader string) bool {
	return n.Leader().GetNode() == leader && len(n.Members()) > 0
}
