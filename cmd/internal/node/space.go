package node

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
	"muster/system"
)

// refuseGrowth refuses a command that adds to the state while this node leads and its disk is
// nearly full. It returns nil for other commands.
func (n *Node) refuseGrowth(c *musterv1.Command) *musterv1.Refusal {
	space := n.raft.Space()
	if !space.Short {
		return nil
	}
	var grows bool
	var number uint64
	n.raft.Read(func() {
		grows = system.GrowsState(n.machine.state, c)
		number = n.machine.state.Number()
	})
	if !grows {
		return nil
	}
	return &musterv1.Refusal{
		Reason: musterv1.Reason_REASON_DISK, Number: number,
		Message: fmt.Sprintf("the disk of the leader, node %s, is short of space: %s are free, --min-free is %s; it hands over "+
			"if a healthy voter has free space; otherwise free some space, and try again", n.cfg.Name, mebibytes(space.Free), mebibytes(space.Min)),
	}
}

// spaceAlarms returns an alarm if the disk is nearly full.
func (n *Node) spaceAlarms() []string {
	space := n.raft.Space()
	if !space.Short {
		return nil
	}
	return []string{fmt.Sprintf("the disk of node %s is short of space: %s are free, --min-free is %s; while it leads, new members, worlds, "+
		"requested restarts and restores are refused; free some space", n.cfg.Name, mebibytes(space.Free), mebibytes(space.Min))}
}

// Disk returns the problems of this node's disk.
func (n *Node) Disk() []string {
	problems := n.spaceAlarms()
	if problem := n.raft.DiskProblem(); problem != "" {
		problems = append(problems, fmt.Sprintf("node %s: %s", n.cfg.Name, problem))
	}
	return problems
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
