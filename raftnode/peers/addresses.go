package peers

import (
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

const (
	// MaxServers limits a cluster, so that all its addresses fit into a greeting.
	MaxServers = 15
	// maxAddress is the length of the longest host name with a port.
	maxAddress = 260
	// followInterval is how often followMembers checks for changes that it was not told of.
	followInterval = time.Second
)

// source is the origin of an address. Earlier ones are tried first.
type source int

const (
	latest     source = iota // a server with the node's name reported it, or answered there
	confirmed                // the same for a member; it survives a restart
	configured               // by the operator
	relayed                  // by another node
	claimed                  // in a probe by a member, or by a copy of it: see mayBeMember
	sources
)

// addressBook holds the addresses of the other nodes, by node name. The replicated log holds none:
// only a leader could correct them there, and nodes that have all moved would never elect one.
type addressBook struct {
	mu    sync.Mutex
	nodes map[string][sources]string
}

func newAddressBook(peers []Peer, stored map[string]string) *addressBook {
	b := &addressBook{nodes: map[string][sources]string{}}
	for _, p := range peers {
		b.set(p.Name, p.Address, configured)
	}
	for node, address := range stored {
		b.set(node, address, confirmed)
	}
	return b
}

// of returns the addresses where a node may serve, the likeliest first; none for an unknown node.
func (b *addressBook) of(node string) []string { return b.from(latest, node) }

// from is like of, without the sources before first.
func (b *addressBook) from(first source, node string) (addresses []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	known := b.nodes[node]
	for _, a := range known[first:] {
		if a != "" && !slices.Contains(addresses, a) {
			addresses = append(addresses, a)
		}
	}
	return addresses
}

// set records an address. It ignores invalid ones, and new nodes when the book is full.
func (b *addressBook) set(node, address string, from ...source) {
	const maxNodes = 1024
	b.mu.Lock()
	defer b.mu.Unlock()
	known, ok := b.nodes[node]
	if address == "" || len(address) > maxAddress || !ok && (len(b.nodes) >= maxNodes || storage.CheckName(node) != nil) {
		return
	}
	if slices.Contains(from, confirmed) {
		known[claimed] = ""
	}
	for _, s := range from {
		known[s] = address
	}
	b.nodes[node] = known
}

// mayBeMember reports whether a probe must not move the address of a server. A copy sends and
// answers probes although it is kept out, and this node may not know yet that it is one.
func (n *Network) mayBeMember(server, cluster string) bool {
	isOfThisCluster := cluster != "" && cluster == n.cfg.Storage.Identity().ClusterID
	return isOfThisCluster || slices.Contains(n.neededServers(), server)
}

// memberAddresses returns the addresses of the members, by node name.
func (n *Network) memberAddresses() map[string]string { return n.addressesOf(n.cfg.Members()) }

// neededServers returns the members, and the voters whose removal may not be committed. A later
// doubt would wait for those.
func (n *Network) neededServers() []string {
	return append(n.cfg.Storage.Identity().Electorate.IDs(), n.cfg.Members()...)
}

func (n *Network) addressesOf(servers []string) map[string]string {
	all := map[string]string{}
	for _, id := range servers {
		node := storage.NodeName(id)
		if node == n.cfg.Self.Name {
			all[node] = n.cfg.Self.Address
		} else if known := n.addresses.from(confirmed, node); len(known) > 0 {
			all[node] = known[0]
		}
	}
	return all
}

// Known returns this node and all others that it has an address of, sorted by name.
func (n *Network) Known() (all []Peer) {
	n.addresses.mu.Lock()
	names := slices.AppendSeq([]string{n.cfg.Self.Name}, maps.Keys(n.addresses.nodes))
	n.addresses.mu.Unlock()
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		all = append(all, Peer{name, n.Address(name)})
	}
	return all
}

// learn takes addresses from a node, unless it belongs to another cluster than this one.
func (n *Network) learn(w *musterv1.PeerWelcome) {
	if own := n.cfg.Storage.Identity().ClusterID; own == "" || own == w.GetClusterId() {
		for _, m := range w.GetMembers() {
			n.addresses.set(m.GetName(), m.GetAddress(), relayed)
		}
	}
}

// MembersChanged reports a new configuration. It never blocks.
func (n *Network) MembersChanged() {
	select {
	case n.changed <- struct{}{}:
	default:
	}
}

// followMembers keeps connections to all members ready, and their addresses on disk. It also keeps
// the milestones.
func (n *Network) followMembers() {
	for stored := n.cfg.Storage.Addresses(); ; {
		n.noteMilestone()
		n.keepSpares(n.memberAddresses())
		for server, c := range n.digestConns.Range {
			if !slices.Contains(n.cfg.Members(), server.(string)) && n.digestConns.CompareAndDelete(server, c) {
				_ = c.(*conn).Close()
			}
		}
		now := n.addressesOf(n.neededServers())
		if len(now) > 0 && !maps.Equal(now, stored) && n.cfg.Storage.SetAddresses(now) == nil { // the fence reports a bad disk
			stored = now
		}
		select {
		case <-n.changed:
		case <-time.After(followInterval):
		case <-n.ctx.Done():
			return
		}
	}
}
