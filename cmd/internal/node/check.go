package node

import (
	"fmt"

	"muster/raftnode"
	"muster/raftnode/storage"
)

// Validate returns the error with which Start would refuse the names, addresses or limits.
func (cfg Config) Validate() error {
	return raftnode.Config{
		Name: cfg.Name, Advertise: cfg.Advertise, Peers: cfg.Peers, Join: cfg.Join,
		Timeout: cfg.Timeout, SnapshotBytes: cfg.SnapshotBytes,
	}.ValidateOptions()
}

// CheckSecret returns the error with which Start would refuse Keys for a node with that identity.
func (cfg Config) CheckSecret(id storage.Identity) error {
	_, err := initialSecurity(cfg, id)
	return err
}

// Summary describes the node in a few words. It blocks while the state machine hangs.
func (n *Node) Summary() string {
	var applied uint64
	n.raft.Read(func() { applied = n.raft.Status().AppliedIndex })
	leader := n.Leader()
	if leader == nil || !n.ready.Load() {
		return "no leader; see 'muster status'"
	}
	return fmt.Sprintf("%s leads; applied index %d", leader.GetNode(), applied)
}
