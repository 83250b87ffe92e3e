package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
	"muster/system/clock"
	"muster/transport/version"
)

// CheckRules refuses a data directory whose cluster has moved to rules that this binary lacks.
func (cfg Config) CheckRules(id storage.Identity) error {
	if rules := id.Rules; rules > fsm.MachineVersion {
		return fmt.Errorf("this binary is too old: the cluster has moved to rules of version %d, and muster %s supports version %d; "+
			"start the newer binary again, or restore a state from before the upgrade on a new cluster", rules, cfg.Version, fsm.MachineVersion)
	}
	return nil
}

// rules returns the version of the rules that the applied state follows; 0 for an empty state.
func (n *Node) rules() (rules uint32) {
	n.raft.Read(func() { rules = n.machine.state.MachineVersion() })
	return rules
}

// leaveOldRules leads a term whose rules are too old to be served. The rules move only at the start
// of a term, and a voter can register its new binary only during one. So the node begins another
// term as soon as all voters have registered.
func (n *Node) leaveOldRules(t term) {
	n.wait.Go(func() {
		clock.Every(t.Context(), watchInterval, func() {
			if len(n.oldVoters()) == 0 {
				t.Renew()
			}
		})
	})
	n.system.LeadUnderOldRules(t)
}

// oldVoters returns the names of the voters that have not registered at least version.Oldest.
func (n *Node) oldVoters() (names []string) {
	servers := n.raft.Status().Servers
	n.raft.Read(func() {
		for _, s := range servers {
			if s.Voter && n.machine.state.RulesOfNode(s.ID) < version.Oldest {
				names = append(names, s.Name)
			}
		}
	})
	return names
}

// WhyRulesAreOld says what keeps the cluster below version.Oldest, and what to do about it.
func (n *Node) WhyRulesAreOld() string {
	remedy := "it moves to the new rules in a moment"
	if old := n.oldVoters(); len(old) > 0 {
		remedy = fmt.Sprintf("it moves to the new rules by itself once every voter has started with %s or later; "+
			"upgrade and start %s, or remove a lost server with 'muster cluster remove NAME'", version.OldestRelease, strings.Join(old, ", "))
	}
	return fmt.Sprintf("the cluster follows rules of version %d, and muster %s serves only from version %d on; %s",
		n.rules(), n.cfg.Version, version.Oldest, remedy)
}

// upgradeAlarms names the servers that keep the cluster from newer rules.
func (n *Node) upgradeAlarms(s *musterv1.NodeStatus, state *musterv1.StateStatus) []string {
	switch {
	case state.MachineVersion > 0 && state.MachineVersion < version.Oldest && s.Ready: // A node that is not ready may still replay old entries.
		return []string{n.WhyRulesAreOld()}
	case state.MachineVersion >= version.Oldest && len(state.HeldBackBy) > 0:
		return []string{fmt.Sprintf("the rules stay at version %d until %s run a newer binary and the leader changes after that",
			state.MachineVersion, strings.Join(state.HeldBackBy, ", "))}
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
	if err := n.cfg.Storage.SetRules(n.rules()); err != nil {
		n.log.Error("cannot store the version of the rules", "error", err)
	}
}
