package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/system"
	"muster/transport/server"
	"muster/transport/tlsconf"
	"muster/transport/version"
)

// Leader returns the leader that this node knows, or nil.
func (n *Node) Leader() *musterv1.LeaderHint {
	l, ok := n.raft.Leader()
	if !ok {
		return nil
	}
	hint := &musterv1.LeaderHint{Node: l.Name, Address: l.Address, RaftTerm: l.Term}
	if l.Self {
		epoch, raftTerm, serves := n.system.Serving()
		if !serves {
			return nil // elected, but not ready for requests
		}
		hint.Epoch, hint.RaftTerm = epoch, raftTerm
		return hint
	}
	n.raft.Read(func() { hint.Epoch = n.machine.state.Epoch() })
	return hint
}

// IsLeaderless reports whether this node neither leads nor follows a leader.
func (n *Node) IsLeaderless() bool {
	_, hasLeader := n.raft.Leader()
	return !hasLeader
}

// Name returns the name of this node.
func (n *Node) Name() string { return n.cfg.Name }

// Elected reports whether this node won the latest election. Leader names it only once it is ready
// for requests.
func (n *Node) Elected() bool {
	l, ok := n.raft.Leader()
	return ok && l.Self
}

// ClusterID returns the cluster's id; empty before the node has joined one.
func (n *Node) ClusterID() string { return n.raft.Status().ClusterID }

// Status returns the status of this node and of its state, and the alarms.
func (n *Node) Status() (*musterv1.NodeStatus, *musterv1.StateStatus, []*musterv1.Alarm) {
	s, state, alarms := n.checkAlarms()
	state.Pool, _ = n.steps().PoolStatus()
	return s, state, alarms
}

// checkAlarms returns the status of this node, the status of its state without the pool of hosts,
// and the alarms. It also records when each alarm began.
func (n *Node) checkAlarms() (*musterv1.NodeStatus, *musterv1.StateStatus, []*musterv1.Alarm) {
	r := n.raft.Status()
	leading := n.isLeading()
	s := &musterv1.NodeStatus{
		Name: n.cfg.Name, ServerId: r.ServerID, Address: n.cfg.Advertise, Role: role(r), RaftTerm: r.Term,
		LastIndex: r.LastIndex, CommitIndex: r.CommitIndex, SnapshotIndex: r.SnapshotIndex,
		LastContactMs: r.LastContact.Milliseconds(), Version: n.cfg.Version, TermPublished: leading, Problem: n.Problem(),
		DiskFreeBytes: n.raft.Space().Free, LogWriteP99Ns: int64(n.metrics.StoredP99()), StartedUnixMs: n.startedMs,
		Sessions: uint32(n.hub.Open()), MachineVersion: n.cfg.Rules, Security: n.security(), Fingerprints: n.cfg.Keys.Fingerprints(),
	}
	var state *musterv1.StateStatus
	n.Read(func(at StateAt) { // under one lock, since digests are compared at equal indexes
		digest := at.State.Digest()
		s.AppliedIndex = at.Index
		s.Number = at.State.Number()
		s.Digest = hex.EncodeToString(digest[:8])
		state = at.State.Status()
	})
	_, hasLeader := n.raft.Leader()
	s.Ready = r.Serving && hasLeader
	// HeldBackBy names the nodes whose old binaries delay an upgrade. Omit removed nodes, whose
	// records stay in the state.
	state.HeldBackBy = slices.DeleteFunc(state.HeldBackBy, func(name string) bool {
		return !slices.ContainsFunc(r.Servers, func(s raftnode.Server) bool { return s.Name == name })
	})
	if state.MachineVersion >= version.Oldest { // Older rules lack some settings.
		s.FlagsDiffer = differences(n.cfg.Settings, state.Settings, n.cfg.UnsetSettings...)
	}
	return s, state, n.alarmClock.Date(n.alarms(s, state)) // Date adds the time at which each alarm began.
}

// Problem returns why this node does not work as it should, or "". It does not read the state.
func (n *Node) Problem() string {
	problem := n.raft.Status().Problem
	if err := n.system.Unbuilt(); err != nil && problem == "" { // The node leads, but failed to set up its term.
		return err.Error()
	}
	return problem
}

// Staleness returns the possible age of this node's state, which is the time since its last contact
// with a leader. The age is -1 if there was no contact yet.
func (n *Node) Staleness() *musterv1.Staleness {
	r := n.raft.Status()
	return &musterv1.Staleness{Node: n.cfg.Name, AgeNs: max(int64(r.LastContact), -1)}
}

func (n *Node) alarms(s *musterv1.NodeStatus, state *musterv1.StateStatus) []*musterv1.Alarm {
	out := n.securityAlarms()
	add := func(kind, node string, texts ...string) { out = append(out, server.NewAlarms(kind, node, texts...)...) }
	if s.Problem != "" {
		add("node", s.Name, fmt.Sprintf("node %s: %s", s.Name, s.Problem))
	}
	add("copy", "", n.raft.Copies()...) // duplicates of a server, which this node keeps out
	add("disk", s.Name, n.spaceAlarms()...)
	add("damage", s.Name, n.raft.DamageNotices()...)
	add("expiry", "", n.expiryAlarms()...) // identities of hosts that expire soon
	add("host", "", n.unwellAlarms()...)   // hosts that cannot start programs
	add("host", "", n.missingGPUAlarms()...)
	add("host", "", n.system.CloneAlarms()...)
	add("uploads", "", n.uploadAlarms()...)
	add("saves", s.Name, n.saveAlarms()...)
	if len(s.FlagsDiffer) > 0 {
		add("flags", s.Name, fmt.Sprintf("node %s: its flags differ from the cluster settings, which apply: %s",
			s.Name, strings.Join(s.FlagsDiffer, "; ")))
	}
	if n.system.StandsStill() {
		add("clock", s.Name, fmt.Sprintf("node %s leads but cannot write to its log: cluster time stands still and no member expires until it can", s.Name))
	}
	if n.awaitsRestore() {
		add("restore", "", awaitsRestore)
	}
	add("restore", "", n.strangerAlarms()...)
	if state.Restoring {
		add("restore", "", "a restore is in progress: no member expires and nothing changes until it ends")
	}
	if b := state.GetBrake(); b.GetState() == musterv1.Brake_STATE_ON {
		age := time.Duration(state.ClockNs - b.GetSinceNs()).Round(100 * time.Millisecond)
		add("brake", "", fmt.Sprintf("expiries have been suspended for %v, since %d of %d agents went silent at once; they resume after "+
			"one lease, or with 'muster alarm release'", age, b.GetSilent(), b.GetAgents()))
	}
	add("notify", "", n.notifyAlarms()...)
	add("notify", "", n.mail.Alarms()...)
	add("upgrade", "", n.upgradeAlarms(s, state)...)
	if state.Phase != musterv1.Phase_PHASE_RUNNING && state.Phase != musterv1.Phase_PHASE_UNSPECIFIED {
		add("phase", "", "the system is "+fsm.PhaseName(state.Phase)+": nothing may join or be created")
	}
	return out
}

func role(r raftnode.Status) musterv1.NodeStatus_NodeRole {
	switch r.Role {
	case raftnode.RoleLeader:
		return musterv1.NodeStatus_NODE_ROLE_LEADER
	case raftnode.RoleCandidate:
		return musterv1.NodeStatus_NODE_ROLE_CANDIDATE
	case raftnode.RoleStarting, raftnode.RoleWaiting:
		return musterv1.NodeStatus_NODE_ROLE_WAITING
	case raftnode.RoleStopped:
		return musterv1.NodeStatus_NODE_ROLE_UNSPECIFIED
	}
	for _, s := range r.Servers {
		if s.ID == r.ServerID && s.Voter {
			return musterv1.NodeStatus_NODE_ROLE_FOLLOWER
		}
	}
	return musterv1.NodeStatus_NODE_ROLE_NONVOTER
}

// differences lists the flags of a node that differ from the settings of the cluster. It omits
// URLs, which may be secret, and the flags that are unset.
func differences(flags, state *musterv1.Settings, unset ...string) []string {
	// A cluster that is older than unrequested-devices or max-grace could not take them from its
	// flags. So ignore the first if the cluster has none, and the second at its default.
	flags = proto.CloneOf(flags)
	if state.UnrequestedDevices == "" {
		flags.UnrequestedDevices = ""
	}
	if flags.GetMaxGraceNs() == fsm.ServerMaxGrace {
		flags.MaxGraceNs = state.MaxGraceNs
	}
	var out []string
	inForce := fsm.ListSettings(state)
	for i, own := range fsm.ListSettings(flags) {
		if slices.Contains(unset, own.Name) {
			continue
		}
		listDiffers := own.List != "" && own.List != inForce[i].List
		if own.Value != inForce[i].Value || listDiffers {
			out = append(out, fmt.Sprintf("%s=%s, not %s", own.Name, own, inForce[i]))
		}
	}
	return out
}

// connect returns a connection to the API of another node. The caller closes it.
func (n *Node) connect(address string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(n.dialer(tlsconf.ProtocolCluster)))
}

// System returns the API of this node for callers in the same process.
func (n *Node) System() *system.System { return n.system }

// StateAt is the state after the log entry at Index.
type StateAt struct {
	State *fsm.State
	Index uint64
}

// Read calls f with the applied state, under its read lock.
func (n *Node) Read(f func(StateAt)) {
	n.raft.Read(func() { f(StateAt{n.machine.state, n.raft.Status().AppliedIndex}) })
}

// TransferLeadership transfers leadership to the named node, or to any other one for "".
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	return asNotLeader(n.raft.TransferLeadership(ctx, to))
}
