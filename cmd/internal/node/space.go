package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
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

// checkSpaceForRestore returns an error unless this leader and each voter that answers can store
// some more bytes. The leader must keep its --min-free, or it would refuse the rest of the restore.
// Another voter takes entries until its disk is full, and then no longer counts for a majority.
func (n *Node) checkSpaceForRestore(ctx context.Context, bytes int64) error {
	var obstacles []string
	if own := n.raft.Space(); own.Known && own.Free-own.Min < bytes {
		obstacles = append(obstacles, fmt.Sprintf("the leader, node %s, has %s free and must keep %s (--min-free)",
			n.cfg.Name, mebibytes(own.Free), mebibytes(own.Min)))
	}
	voters := n.askVoters(ctx, func(raftnode.Server) bool { return true })
	for _, id := range slices.Sorted(maps.Keys(voters)) {
		voter := voters[id].Nodes[0]
		isKnown := voter.DiskFreeBytes > 0 || isShortOfSpace(voters[id])
		if isKnown && voter.DiskFreeBytes < bytes {
			obstacles = append(obstacles, fmt.Sprintf("node %s has %s free", voter.Name, mebibytes(voter.DiskFreeBytes)))
		}
	}
	if len(obstacles) == 0 {
		return nil
	}
	return fmt.Errorf("the backup does not fit: it needs %s of disk space on each server, but %s; nothing was changed: "+
		"free some space or enlarge the disk, and restore again", mebibytes(bytes), strings.Join(obstacles, ", and "))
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
