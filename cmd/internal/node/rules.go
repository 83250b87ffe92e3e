package node

import (
	"context"
	"fmt"
	"time"

	"muster/fsm"
	"muster/raftnode/storage"
	"muster/system/clock"
)

// CheckRules refuses a data directory whose cluster has moved to rules that this binary lacks.
func (cfg Config) CheckRules(id storage.Identity) error {
	if rules := id.Rules; rules > fsm.MachineVersion {
		return fmt.Errorf("this binary is too old: the cluster has moved to rules of version %d, and muster %s supports version %d; "+
			"start the newer binary again, or restore a state from before the upgrade on a new cluster", rules, cfg.Version, fsm.MachineVersion)
	}
	return nil
}

// followRules calls storeRules regularly, and when the node stops.
func (n *Node) followRules(ctx context.Context) {
	clock.Every(ctx, time.Second, n.storeRules)
	n.storeRules()
}

// storeRules writes the version of the state machine's rules to the data directory. After a
// downgrade, CheckRules reads the version there, before the node joins its cluster.
func (n *Node) storeRules() {
	var rules uint32
	n.raft.Read(func() { rules = n.machine.state.MachineVersion() })
	if err := n.cfg.Storage.SetRules(rules); err != nil {
		n.log.Error("cannot store the version of the rules", "error", err)
	}
}
