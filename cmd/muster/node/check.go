package node

import (
	"muster/raftnode"
	"muster/raftnode/storage"
)

// Validate returns the error with which Start would refuse the names, addresses or limits.
func (cfg Config) Validate() error {
	return raftnode.Config{
		Name: cfg.Name, Advertise: cfg.Advertise, Peers: cfg.Peers, Join: cfg.Join, Timeout: cfg.Timeout, SnapshotBytes: cfg.SnapshotBytes,
	}.ValidateOptions()
}

// CheckSecret returns the error with which Start would refuse Keys for a node with that identity.
func (cfg Config) CheckSecret(id storage.Identity) error {
	_, err := initialSecurity(cfg, id)
	return err
}
