package node

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/peers"
	"muster/raftnode/storage"
	"muster/system/archives"
)

// Local is a cluster whose nodes run in this process, on loopback.
type Local struct {
	Addresses []string
	Nodes     []*Node
}

// StartLocal starts the nodes n1, n2, … on consecutive ports. Port 0 picks free ports; with an
// empty dataDir the nodes keep their data in memory. cfg has what all nodes have in common.
func StartLocal(count, port int, dataDir string, cfg Config) (_ *Local, err error) {
	cfg.Dial = DialTCP
	c := &Local{}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()
	listeners, peers, err := listenLocal(count, port)
	if err != nil {
		return nil, err
	}
	for i, p := range peers {
		c.Addresses = append(c.Addresses, p.Address)
		n, err := StartPeer(p, peers, listeners[i], dataDir, cfg)
		if err != nil {
			return nil, err
		}
		c.Nodes = append(c.Nodes, n)
	}
	return c, nil
}

// StartPeer starts one node of a cluster in this process.
func StartPeer(p peers.Peer, all []peers.Peer, listener net.Listener, dataDir string, cfg Config) (*Node, error) {
	store, err := openStore(dataDir, p.Name)
	if err != nil {
		return nil, err
	}
	cfg.Name = p.Name
	cfg.Advertise = p.Address
	cfg.Peers = all
	cfg.Storage = store
	cfg.Listener = listener
	if dataDir == "" {
		cfg.Archives = archives.NewTemporary()
	}
	if cfg.Logger != nil {
		cfg.Logger = cfg.Logger.ResetNamed(p.Name)
	}
	return Start(cfg)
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

// Close kills all nodes. A graceful stop would try to hand leadership to nodes that also stop.
func (c *Local) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), CloseTimeout)
	defer cancel()
	for _, n := range c.Nodes {
		_ = n.Kill(ctx)
	}
}

// CloseTimeout limits the shutdown of a server. It is longer than storage.HangLimit, so that a
// hanging disk is reported as such.
const CloseTimeout = storage.HangLimit + time.Second

// DialTCP is the Config.Dial of a node on a real network.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}
