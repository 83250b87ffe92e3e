package node

import musterv1 "muster/proto/muster/v1"

const awaitsRestore = "this new cluster is waiting for `muster state restore` (--await-restore); members and worlds are refused until then"

// declines returns why this node, which leads, does not propose a command; nil if it does.
func (n *Node) declines(c *musterv1.Command) *musterv1.Refusal {
	if (c.GetJoin() != nil || c.GetUpsertWorld() != nil) && n.awaitsRestore() {
		return &musterv1.Refusal{Reason: musterv1.Reason_REASON_RESTORING, Message: awaitsRestore}
	}
	return n.refuseGrowth(c)
}

// awaitsRestore reports whether this is a new cluster that is to get its state from a file. Hosts
// and members of the lost cluster then keep trying to join, and their programs go on. A new cluster
// that took them in would not know these programs and end them.
func (n *Node) awaitsRestore() (waits bool) {
	if n.cfg.AwaitRestore {
		n.raft.Read(func() { waits = n.machine.state.Unused() })
	}
	return waits
}
