package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/netns"
	"muster/cmd/internal/bench/scratch"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// The servers' timeouts are short, so that a demonstration ends quickly. The lease has room for two
// report intervals and the grace.
const (
	reportInterval = 400 * time.Millisecond
	Lease          = 3 * time.Second
	Grace          = 2 * time.Second
)

// Size is the number of servers of a Cluster.
const Size = 3

// Cluster is three servers. Only the goroutine that got it from Run may start and end processes.
type Cluster struct {
	*local.Group
	Muster  string // the binary
	Servers []*Server
	Client  *client.Client // connected while the servers run

	// Insecure runs the cluster without authentication.
	Insecure bool
	// Flags are added to the command line of each server.
	Flags []string
	// Addresses are those of the servers. The first Start chooses them.
	Addresses []string
	// Network, if not nil, gives each server a network namespace of its own.
	Network *netns.Network

	secret *tlsconf.Secret
	added  int // the number of servers that Replace has started
}

// Server is one node, whether it runs or not.
type Server struct {
	Node
	Process *local.Process
}

// Run calls do with a cluster that is not started. Afterwards it ends all processes and removes
// their data.
func Run(ctx context.Context, muster string, limit time.Duration, do func(ctx context.Context, c *Cluster) error) error {
	muster, err := filepath.Abs(muster)
	if err != nil {
		return fmt.Errorf("find the muster binary: %w", err)
	}
	return local.Run(ctx, limit, func(ctx context.Context, g *local.Group) error {
		c := &Cluster{Group: g, Muster: muster, secret: tlsconf.NewSecret()}
		g.Env = []string{"MUSTER_SECRET=" + c.secret.Text(), "MUSTER_TOKEN=", "MUSTER_TOKEN_FILE=", "MUSTER_INSECURE="}
		return errors.Join(do(ctx, c), c.disconnect())
	})
}

// Start starts the servers with empty data directories and waits until they form a cluster.
func (c *Cluster) Start(ctx context.Context) error {
	nodes, err := Plan{Size: Size, Dir: c.Dir, Addresses: c.Addresses, Network: c.Network}.Nodes()
	if err != nil {
		return err
	}
	c.Servers, c.Addresses = nil, nil
	for _, node := range nodes {
		s := &Server{Node: node}
		c.Servers = append(c.Servers, s)
		c.Addresses = append(c.Addresses, s.Address)
		if err := errors.Join(os.RemoveAll(s.Dir), c.StartServer(s)); err != nil {
			return err
		}
	}
	c.Client, err = client.New(c.Root())
	if err != nil {
		return err
	}
	return c.AwaitHealthy(ctx)
}

// Root returns the configuration of a client with the cluster's secret.
func (c *Cluster) Root() client.Config {
	if c.Insecure {
		return client.Config{Servers: c.Addresses, Insecure: true}
	}
	return client.Config{Servers: c.Addresses, Keys: tlsconf.NewKeyring(c.secret)}
}

// Operator returns the configuration of a client with a new operator token. Such calls cost more
// than calls with the secret, since each carries the token.
func (c *Cluster) Operator(ctx context.Context) (client.Config, error) {
	if c.Insecure {
		return c.Root(), nil
	}
	return c.Identity(ctx, "bench", &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR})
}

// Identity adds an identity, and returns the configuration of a client with its token.
func (c *Cluster) Identity(ctx context.Context, name string, grant *musterv1.Grant) (client.Config, error) {
	token := tlsconf.NewToken(tlsconf.KindIdentity, c.secret.Fingerprint())
	_, err := c.Client.Cluster().Invite(ctx, &musterv1.InviteRequest{Name: name, Grant: grant, TokenHash: token.Hash()})
	return client.Config{Servers: c.Addresses, Token: token.Text()}, err
}

// StartServer starts a server, also again after a crash.
func (c *Cluster) StartServer(s *Server) (err error) {
	line := slices.Concat(s.Prefix, []string{c.Muster}, s.Args(), []string{
		"--report-interval", reportInterval.String(), "--lease", Lease.String(), "--grace", Grace.String(),
		"--open-metrics", fmt.Sprint("--insecure=", c.Insecure),
	}, c.Flags)
	s.Process, err = c.Group.Start(s.Name, exec.Command(line[0], line[1:]...))
	return err
}

// Replace starts an empty server with a new name and address. Once the new server is a voter,
// Replace removes old from the cluster and ends its process.
func (c *Cluster) Replace(ctx context.Context, old *Server) error {
	free, err := scratch.FreeAddresses(1)
	if err != nil {
		return err
	}
	c.added++
	s := &Server{Node: newNode(c.Dir, Size+c.added)}
	i := slices.Index(c.Servers, old)
	s.Address = free[0]
	c.Addresses[i] = free[0]
	c.Servers[i] = s
	var peers []Node
	for _, peer := range c.Servers {
		peers = append(peers, peer.Node)
	}
	s.Flags = append(peersFlag(peers), "--join", old.Address)
	if err := c.StartServer(s); err != nil {
		return err
	}
	request := &musterv1.RemoveNodeRequest{ServerId: c.Nodes(ctx)[old.Name].GetServerId(), Successor: s.Name}
	if _, err := c.Client.Cluster().RemoveNode(ctx, request); err != nil {
		return err
	}
	return old.Process.Terminate(ctx)
}

// Leader returns the server that leads.
func (c *Cluster) Leader(ctx context.Context) (*Server, error) {
	ctx, cancel := context.WithTimeout(ctx, local.Patience)
	defer cancel()
	leader, err := c.Client.Cluster().FindLeader(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range c.Servers {
		if s.Name == leader.GetNode() {
			return s, nil
		}
	}
	return nil, fmt.Errorf("unknown leader %q", leader.GetNode())
}

// Nodes returns the status of each server that answers, by name.
func (c *Cluster) Nodes(ctx context.Context) map[string]*musterv1.NodeStatus {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nodes := map[string]*musterv1.NodeStatus{}
	status, _ := c.Client.Cluster().Status(ctx, &musterv1.StatusRequest{}) // callers retry, so errors are ignored
	for _, node := range status.GetNodes() {
		nodes[node.GetName()] = node
	}
	return nodes
}

// Term returns the latest Raft term that any server has seen.
func (c *Cluster) Term(ctx context.Context) (term uint64) {
	for _, node := range c.Nodes(ctx) {
		term = max(term, node.GetRaftTerm())
	}
	return term
}

// AwaitHealthy waits until one server leads and the others follow and have caught up with what was
// committed when it was called.
func (c *Cluster) AwaitHealthy(ctx context.Context) error {
	committed := uint64(0)
	for _, node := range c.Nodes(ctx) {
		committed = max(committed, node.GetCommitIndex())
	}
	return c.Await(ctx, "a healthy cluster", func(ctx context.Context) (bool, error) {
		nodes, leaders := c.Nodes(ctx), 0
		for _, s := range c.Servers {
			node := nodes[s.Name]
			leads := node.GetRole() == musterv1.NodeStatus_NODE_ROLE_LEADER && node.GetTermPublished()
			follows := node.GetRole() == musterv1.NodeStatus_NODE_ROLE_FOLLOWER && node.GetLastContactMs() >= 0 // -1 = never
			hasRole := leads || follows
			if !hasRole || node.GetProblem() != "" || node.GetAppliedIndex() < committed {
				return false, nil
			}
			if leads {
				leaders++
			}
		}
		return leaders == 1, nil
	})
}

// Stop asks all servers to end and waits for them.
func (c *Cluster) Stop(ctx context.Context) error {
	err := c.disconnect()
	for _, s := range c.Servers {
		err = errors.Join(err, s.Process.Terminate(ctx))
	}
	return err
}

func (c *Cluster) disconnect() error {
	if c.Client == nil {
		return nil
	}
	err := c.Client.Close()
	c.Client = nil
	return err
}

// URLs returns the base URL of each server, where its metrics are.
func (c *Cluster) URLs() (urls []string) {
	for _, address := range c.Addresses {
		urls = append(urls, "http://"+address)
	}
	return urls
}
