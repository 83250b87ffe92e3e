package node

import musterv1 "muster/proto/muster/v1"

const awaitsRestore = "this new cluster is waiting for `muster state restore` (--await-restore); members and worlds are refused until then"

// declines returns the leader's reason not to propose a command, or nil. The reasons are that the
// cluster awaits a restore, that a host is a stranger, and that the disk is nearly full.
func (n *Node) declines(c *musterv1.Command) *musterv1.Refusal {
	if (c.GetJoin() != nil || c.GetUpsertWorld() != nil) && n.awaitsRestore() {
		detail := &musterv1.Detail{Code: musterv1.Detail_CODE_AWAITS_RESTORE}
		return &musterv1.Refusal{Reason: musterv1.Reason_REASON_RESTORING, Message: awaitsRestore, Detail: detail}
	}
	if refusal := n.refuseStranger(c.GetJoin()); refusal != nil {
		return refusal
	}
	return n.refuseGrowth(c)
}

// awaitsRestore reports whether this is a new cluster that is to get its state from a file. Until
// then, hosts and members of the lost cluster are refused, retry, and keep their programs running.
func (n *Node) awaitsRestore() (waits bool) {
	if n.cfg.AwaitRestore {
		n.raft.Read(func() { waits = n.machine.state.Unused() })
	}
	return waits
}

// lacksItsState reports whether this is a new cluster that awaits a restore, or should: it has had
// no job, and the hosts of another cluster wait for it.
func (n *Node) lacksItsState() (lacks bool) {
	if len(n.waitingStrangers()) > 0 {
		n.raft.Read(func() { lacks = n.machine.state.Unused() })
	}
	return lacks || n.awaitsRestore()
}
