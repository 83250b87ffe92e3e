package node

import musterv1 "muster/proto/muster/v1"

const awaitsRestore = "this new cluster is waiting for `muster state restore` (--await-restore); members and worlds are refused until then"

// declines returns the leader's reason not to propose a command, or nil. The reasons are that the
// cluster awaits a restore, and that the disk is nearly full.
func (n *Node) declines(c *musterv1.Command) *musterv1.Refusal {
	if (c.GetJoin() != nil || c.GetUpsertWorld() != nil) && n.awaitsRestore() {
		return &musterv1.Refusal{Reason: musterv1.Reason_REASON_RESTORING, Message: awaitsRestore}
	}
	return n.refuseGrowth(c)
}

// awaitsRestore reports whether this is a new cluster that is to get its state from a file. Until
// then, hosts and members of the lost cluster are refused, retry, and keep their programs running.
// If the new cluster admitted them, it would end those programs as unknown.
func (n *Node) awaitsRestore() (waits bool) {
	if n.cfg.AwaitRestore {
		n.raft.Read(func() { waits = n.machine.state.Unused() })
	}
	return waits
}
