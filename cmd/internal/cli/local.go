package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"muster/cmd/internal/node"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
	"muster/transport/client"
)

// localCluster is a cluster whose nodes run in this process, on loopback.
type localCluster struct {
	addresses []string
	nodes     []*node.Node
}

// startLocal starts the nodes n1, n2, … on consecutive ports. Port 0 picks free ports; with an
// empty dataDir the nodes keep their data in memory. cfg has what all nodes have in common.
func startLocal(count, port int, dataDir string, cfg node.Config, logLevel string, log io.Writer) (_ *localCluster, err error) {
	if _, err := newLogger("", logLevel, log); err != nil {
		return nil, err
	}
	cfg.Dial = dialTCP
	c := &localCluster{}
	defer func() {
		if err != nil {
			c.close()
		}
	}()
	listeners, peers, err := listenLocal(count, port)
	if err != nil {
		return nil, err
	}
	for i, p := range peers {
		c.addresses = append(c.addresses, p.Address)
		n, err := startNode(p, peers, listeners[i], dataDir, cfg, logLevel, log)
		if err != nil {
			return nil, err
		}
		c.nodes = append(c.nodes, n)
	}
	return c, nil
}

// startNode starts one node of a cluster in this process.
func startNode(
	p peers.Peer, all []peers.Peer, listener net.Listener, dataDir string, cfg node.Config, logLevel string, log io.Writer,
) (*node.Node, error) {
	logger, err := newLogger(p.Name, logLevel, log)
	if err != nil {
		return nil, err
	}
	store, err := openStore(dataDir, p.Name)
	if err != nil {
		return nil, err
	}
	cfg.Name, cfg.Advertise, cfg.Peers, cfg.Storage, cfg.Listener = p.Name, p.Address, all, store, listener
	cfg.Version, cfg.Logger = version, logger
	return node.Start(cfg)
}

func openStore(dataDir, name string) (*storage.Store, error) {
	if dataDir == "" {
		return storage.New(name, raft.NewInmemStore(), raft.NewInmemSnapshotStore())
	}
	return storage.Open(filepath.Join(dataDir, name), name, storage.Bolt)
}

// listenLocal opens one port for each node.
func listenLocal(count, port int) ([]net.Listener, []peers.Peer, error) {
	var listeners []net.Listener
	var nodes []peers.Peer
	for i := range count {
		next := port
		if port != 0 {
			next += i
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", next))
		if err != nil {
			for _, l := range listeners {
				_ = l.Close()
			}
			return nil, nil, fmt.Errorf("%w; if a cluster is running there already, choose other ports with --port", err)
		}
		listeners = append(listeners, l)
		nodes = append(nodes, peers.Peer{Name: fmt.Sprintf("n%d", i+1), Address: l.Addr().String()})
	}
	return listeners, nodes, nil
}

// close kills the nodes: no node is left that could take over leadership.
func (c *localCluster) close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for _, n := range c.nodes {
		_ = n.Kill(ctx)
	}
}

// ownAccess returns the credential of this process for a cluster that it runs itself, with the
// user's secret.
func (c *cli) ownAccess() (client.Config, error) {
	keys, err := c.nodeKeys(storage.Identity{}, "", hclog.NewNullLogger())
	return client.Config{Keys: keys, Insecure: keys == nil, Dial: dialTCP}, err
}
