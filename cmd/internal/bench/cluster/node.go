package cluster

import (
	"fmt"
	"path/filepath"
	"strings"

	"muster/cmd/internal/bench/netns"
	"muster/cmd/internal/bench/scratch"
)

// Node describes how a server starts.
type Node struct {
	Name, Address string
	Dir           string // its data directory
	Flags         []string
	Prefix        []string // a command line that runs the binary, such as "ip netns exec"
}

// Args returns the arguments of the muster binary. Every release accepts them.
func (n Node) Args() []string {
	return append([]string{"server", "--node", n.Name, "--listen", n.Address, "--data-dir", n.Dir}, n.Flags...)
}

// Plan describes the servers that form a new cluster.
type Plan struct {
	Size  int
	Dir   string // the parent of their data directories
	Flags []string
	// Addresses are those of the servers; nil chooses free loopback ports.
	Addresses []string
	// Network, if not nil, overrides Addresses: the servers run on its machines from Skip+1 on.
	Network *netns.Network
	Skip    int
}

// Nodes returns the servers n1, n2 and so on. The first flag of each is --peers.
func (p Plan) Nodes() (nodes []Node, err error) {
	if p.Addresses == nil && p.Network == nil {
		p.Addresses, err = scratch.FreeAddresses(p.Size)
		if err != nil {
			return nil, err
		}
	}
	for i := range p.Size {
		n := newNode(p.Dir, i+1)
		if p.Network != nil {
			n.Address, n.Prefix = p.Network.Machine(p.Skip + i + 1)
		} else {
			n.Address = p.Addresses[i]
		}
		nodes = append(nodes, n)
	}
	for i := range nodes {
		nodes[i].Flags = append(peersFlag(nodes), p.Flags...)
	}
	return nodes, nil
}

func newNode(dir string, number int) Node {
	name := fmt.Sprint("n", number)
	return Node{Name: name, Dir: filepath.Join(dir, name)}
}

func peersFlag(nodes []Node) []string {
	var peers []string
	for _, n := range nodes {
		peers = append(peers, n.Name+"="+n.Address)
	}
	return []string{"--peers", strings.Join(peers, ",")}
}
