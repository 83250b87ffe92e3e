package raftnode

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"muster/raftnode/peers"
	"muster/raftnode/storage"
)

// Role is what a node is doing.
type Role string

// The roles. A parked node keeps its role.
const (
	RoleStarting  Role = "starting"  // looking for its cluster
	RoleWaiting   Role = "waiting"   // empty or damaged: waiting for `muster cluster rejoin`, or for its repair
	RoleFollower  Role = "follower"  // following a leader, or looking for one
	RoleCandidate Role = "candidate" // standing for election
	RoleLeader    Role = "leader"    // leading; its Term may not be published yet
	RoleStopped   Role = "stopped"   // closed
)

// Server is one member of the Raft configuration.
type Server struct {
	ID      string // the node's name, a hyphen, 8 hexadecimal digits
	Name    string // of the node
	Address string // host:port, as reported by the node or as configured; may be empty
	Voter   bool   // false while the server is catching up, or is surplus
	// HealthySince is zero if the server does not keep up, or if this node does not lead.
	HealthySince time.Time
}

// Leader is the leader that a node knows.
type Leader struct {
	Name    string // of the leader's node
	Address string // host:port
	Self    bool   // whether the node itself leads
	Term    uint64 // the latest Raft term that the node knows
}

// Status is a node's view of itself and its cluster. The fields are read one after another, so they
// may be inconsistent for a moment.
type Status struct {
	Name          string // of the node
	ServerID      string // changes when the node gets a new data directory
	ClusterID     string // empty while the node has no cluster
	Role          Role
	Term          uint64 // the latest Raft term that the node knows
	LastIndex     uint64 // of the log
	CommitIndex   uint64 // as far as the node knows
	AppliedIndex  uint64
	SnapshotIndex uint64 // where the newest snapshot ends
	// LastContact is the time since the last message from a leader, negative without one. On the
	// leader it is 0, or the age of a disk write that hangs.
	LastContact time.Duration
	// Serving reports whether the node takes part in its cluster. Even then Problem may describe
	// trouble, for example with another node.
	Serving bool
	// Problem describes for the operator what is wrong and what to do. Empty: nothing is wrong.
	Problem string
	// Servers is the Raft configuration, sorted by id. Empty while the log is.
	Servers []Server
	// FailureTolerance is how many more voters may fail. Only the leader knows it.
	FailureTolerance int
}

// Status returns the node's status. It never blocks.
func (n *Node) Status() Status {
	id := n.storage.Identity()
	s := Status{Name: n.cfg.Name, ServerID: id.ServerID, ClusterID: id.ClusterID, LastContact: -1}
	n.stateMu.Lock()
	s.Role, s.Problem = n.role, n.problem
	n.stateMu.Unlock()
	if s.Role != RoleStopped {
		s.Problem = cmp.Or(n.fence.Problem(), s.Problem, n.filesProblem())
	}
	// The state is restored from a snapshot before Raft runs.
	s.AppliedIndex, s.SnapshotIndex = n.applier.index.value.Load(), n.storage.SnapshotIndex()
	r := n.raft.Load()
	if r == nil {
		return s
	}
	if s.Role != RoleStopped {
		s.Role = roleOf(r.State())
	}
	if s.Role == RoleLeader && n.isStuckAsLeader(r) {
		s.Role = RoleFollower
	}
	s.Term, s.LastIndex, s.CommitIndex = r.CurrentTerm(), r.LastIndex(), r.CommitIndex()
	if last := r.LastContact(); s.Role == RoleLeader {
		s.LastContact = n.fence.Overdue() // another node may lead since then
	} else if !last.IsZero() {
		s.LastContact = time.Since(last)
	}
	s.Servers = n.servers()
	s.Serving = s.Role != RoleStopped && !n.impaired()
	if len(s.Servers) > 0 && !slices.ContainsFunc(s.Servers, func(m Server) bool { return m.ID == s.ServerID }) {
		s.Serving = false
		if _, replaced := n.server(s.Name); !replaced && n.leaderName() == "" { // with a leader, it is catching up
			s.Problem = cmp.Or(s.Problem, peers.Removed(s.ServerID))
		}
	}
	if t := n.term.Load(); t != nil && t.health.Load() != nil {
		s.FailureTolerance = t.health.Load().FailureTolerance
	}
	divergence := ""
	if text := n.divergence.Load(); text != nil {
		divergence = *text
	}
	s.Problem = cmp.Or(s.Problem, n.applier.problem(), divergence, n.network.Problem())
	return s
}

func (n *Node) impaired() bool {
	return n.applier.problem() != "" || n.fence.Closed() || n.storage.IsStandIn() || n.isInDoubt()
}

func (n *Node) isCandidate() bool {
	r := n.raft.Load()
	return r != nil && r.State() == raft.Candidate
}

// isStuckAsLeader reports whether Raft has not stepped down although its disk refuses writes. It
// may wait for a write that must succeed, and the other nodes elect another leader meanwhile.
func (n *Node) isStuckAsLeader(r *engine) bool {
	return r.State() == raft.Leader && n.fence.Closed() && n.fence.Overdue() == 0
}

// hasLostLeaderInDoubt reports whether Raft's timer would have expired, if it ran during a doubt.
func (n *Node) hasLostLeaderInDoubt(r *engine) bool {
	return n.isInDoubt() && time.Since(r.LastContact()) > n.cfg.Timeout
}

// setState sets what Status reports while Raft does not run.
func (n *Node) setState(role Role, problem string) {
	n.stateMu.Lock()
	defer n.stateMu.Unlock()
	if n.role == RoleStopped {
		return
	}
	if problem != "" && problem != n.problem {
		n.logger.Info("the node waits", "role", role, "problem", problem)
	}
	n.role, n.problem = role, problem
}

func roleOf(state raft.RaftState) Role {
	switch state {
	case raft.Leader:
		return RoleLeader
	case raft.Candidate:
		return RoleCandidate
	case raft.Shutdown:
		return RoleStopped
	}
	return RoleFollower
}

// Leader returns the leader; false if this node knows none.
func (n *Node) Leader() (Leader, bool) {
	r := n.raft.Load()
	if r == nil {
		return Leader{}, false
	}
	_, id := r.LeaderWithID()
	if id == "" || n.isStuckAsLeader(r) || n.hasLostLeaderInDoubt(r) {
		return Leader{}, false
	}
	name := storage.NodeName(string(id))
	return Leader{Name: name, Address: n.network.Address(name), Self: string(id) == n.storage.Identity().ServerID, Term: r.CurrentTerm()}, true
}

// Known returns all nodes that this one has an address of, also before it is in a cluster.
func (n *Node) Known() []peers.Peer { return n.network.Known() }

// Copies describes for the operator each copy of a server that this node keeps out at present.
func (n *Node) Copies() []string { return n.network.Copies() }

// servers returns the latest configuration in this node's log, sorted by id.
func (n *Node) servers() []Server {
	r := n.raft.Load()
	if r == nil {
		return nil
	}
	future := r.GetConfiguration() // does not wait
	if future.Error() != nil {
		return nil
	}
	var servers []Server
	for _, s := range future.Configuration().Servers {
		name := storage.NodeName(string(s.ID))
		servers = append(servers, Server{ID: string(s.ID), Name: name, Address: n.network.Address(name), Voter: s.Suffrage == raft.Voter})
		if health := n.healthOf(s.ID); health.Healthy {
			servers[len(servers)-1].HealthySince = health.StableSince
		}
	}
	slices.SortFunc(servers, func(a, b Server) int { return strings.Compare(a.ID, b.ID) })
	return servers
}

// members returns the ids of all servers.
func (n *Node) members() (ids []string) {
	for _, s := range n.servers() {
		ids = append(ids, s.ID)
	}
	return ids
}

// voters returns the sorted ids of the servers that have a vote.
func (n *Node) voters() (ids []string) {
	for _, s := range n.servers() {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// indexes returns the indexes of the last log entry and of the last applied one.
func (n *Node) indexes() (last, applied uint64) {
	if r := n.raft.Load(); r != nil {
		return r.LastIndex(), n.applier.index.value.Load()
	}
	last, _, _ = n.storage.LastEntry()
	return last, 0
}
