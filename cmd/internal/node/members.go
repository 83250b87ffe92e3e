package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/system/archives"
	"muster/transport/server"
	"muster/transport/session"
)

// Members returns the servers of Raft's configuration. Only the leader knows their health.
func (n *Node) Members() (all []*musterv1.ClusterMember) {
	for _, s := range n.raft.Status().Servers {
		m := &musterv1.ClusterMember{Name: s.Name, ServerId: s.ID, Address: s.Address, Voter: s.Voter}
		if !s.HealthySince.IsZero() {
			m.HealthySinceUnixMs = s.HealthySince.UnixMilli()
		}
		all = append(all, m)
	}
	return all
}

// DueIndex returns the last log entry that each server should have applied by now.
func (n *Node) DueIndex() uint64 { return n.raft.DueIndex() }

// Peers returns this node and the members. Before it has members, it returns all known nodes.
func (n *Node) Peers() (all []*musterv1.NodeStatus) {
	for _, m := range n.Members() {
		all = append(all, &musterv1.NodeStatus{Name: m.Name, Address: m.Address, ServerId: m.ServerId})
	}
	if all == nil {
		for _, p := range n.raft.Known() {
			all = append(all, &musterv1.NodeStatus{Name: p.Name, Address: p.Address})
		}
	}
	if !slices.ContainsFunc(all, func(p *musterv1.NodeStatus) bool { return p.Name == n.cfg.Name }) {
		all = append(all, &musterv1.NodeStatus{Name: n.cfg.Name, Address: n.cfg.Advertise})
	}
	return all
}

// addresses returns the addresses of all members, for clients. It is empty in a cluster of one.
func (n *Node) addresses() []string { return addressesOf(n.raft.Status()) }

func addressesOf(r raftnode.Status) (all []string) {
	for _, s := range r.Servers {
		if s.Address != "" && (len(r.Servers) > 1 || s.ID != r.ServerID) {
			all = append(all, s.Address)
		}
	}
	return all
}

// ServerList returns the addresses that announceServers has stored, separated by commas, and
// whether they are up to date.
func (n *Node) ServerList() (list string, current bool) {
	list, _ = n.serverList.Load().(string)
	return list, n.ready.Load()
}

// announceServers stores the members' addresses, and sends them to open sessions if they changed.
func (n *Node) announceServers(r raftnode.Status) {
	addresses := addressesOf(r)
	if r.Role == raftnode.RoleWaiting { // Not a member yet; `cluster rejoin` must still find the leader.
		for _, p := range n.raft.Known() {
			addresses = append(addresses, p.Address)
		}
	}
	list := strings.Join(addresses, ",")
	before := n.serverList.Swap(list)
	if before != nil && before != list {
		n.hub.SendServers(addresses)
	}
	n.announceQuorum(r)
}

// announceQuorum tells the hosts which servers they must ask about an outage.
func (n *Node) announceQuorum(r raftnode.Status) {
	quorum := session.Quorum{LeaderTimeout: cmp.Or(n.cfg.Timeout, raftnode.DefaultTimeout)}
	for _, s := range r.Servers {
		if s.Voter {
			quorum.Voters = append(quorum.Voters, s.Address)
		}
	}
	n.hub.SetQuorum(quorum)
}

// Rejoin replaces the server id of a node whose data directory was lost.
func (n *Node) Rejoin(ctx context.Context, name string) (removed, added string, err error) {
	removed, added, err = n.raft.Rejoin(ctx, name)
	switch {
	case errors.Is(err, raftnode.ErrUnknownNode):
		err = server.ErrUnknownNode
	case added == "": // nothing has changed yet, so the next leader can start over
		err = asNotLeader(err)
	}
	return removed, added, err
}

// Remove takes a server out of the cluster. It waits while that would endanger uploaded archives.
func (n *Node) Remove(ctx context.Context, serverID, successor string) error {
	return asNotLeader(archives.AwaitCopies(ctx, func() error { return n.raft.Remove(ctx, serverID, successor) }))
}

// asNotLeader returns server.ErrNotLeader if the caller should ask the next leader, and else err.
func asNotLeader(err error) error {
	if errors.Is(err, raftnode.ErrNotLeader) || errors.Is(err, raftnode.ErrNotServing) {
		return server.ErrNotLeader
	}
	return err
}
