package raftnode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// A node in doubt needs a bound: a position that covers whatever it has lost (see storage.Doubt).
// It asks the voters where their logs end, and takes the newest log of either group:
//
//   - All voters, by the newest configuration that any of them has. Each entry that the node has
//     acknowledged is in the log of the leader of that time. Voters in doubt count, so a power cut
//     of all servers needs no operator.
//   - A leader, with a majority in its term that does not include this node. No later leader can
//     have existed before the start. The bound is the leader's last entry and not its commit index,
//     since the leader may still count this node's lost copy of an uncommitted entry.
//
// For example, n1 and n2 have committed entry 41, n3 lags at 30, and n2 restarts with 40. While n1
// is down, n2 denies n3 its vote and does not stand, so there is no leader. Once n1 has answered,
// the bound is 41. Only n1 can then win, even if it dies again before it does.

func (n *Node) isInDoubt() bool { return n.storage.Identity().Doubt != nil }

// resolveDoubt returns when the node is not in doubt, or stops.
func (n *Node) resolveDoubt() {
	doubt := n.storage.Identity().Doubt
	if doubt == nil {
		return
	}
	n.logger.Warn("the last write is damaged or torn, and may be lost: this node asks the others before it votes", "cause", doubt.Cause)
	for err := n.advanceDoubt(); err != nil; err = n.advanceDoubt() {
		n.files.setObstacle(err)
		n.sleep(askInterval)
		if n.ctx.Err() != nil {
			return
		}
	}
	n.files.setObstacle(nil)
	if len(n.voters()) > 1 {
		n.logger.Info("the log is complete again: this node votes as usual")
		return
	}
	n.notice("doubt", fmt.Sprintf("node %s has started without its last write, and no other server has a copy (%s); "+
		"after a power cut that is harmless, and otherwise check the disk and repeat the last change", n.cfg.Name, doubt.Cause))
}

// advanceDoubt ends the doubt, or returns what prevents that. It stores a bound that it finds.
func (n *Node) advanceDoubt() error {
	doubt := *n.storage.Identity().Doubt
	index, term, err := n.storage.LastEntry()
	if err != nil {
		return err
	}
	own := &musterv1.PeerLog{LastIndex: index, LastTerm: term, Voters: n.voters()}
	if doubt.Bound == nil {
		bound, err := n.findBound(own)
		if err != nil {
			return err
		}
		doubt.Bound = &bound
		if err := n.storage.SetDoubt(&doubt); err != nil {
			return err
		}
	}
	if !doubt.Allows(endOf(own)) {
		return fmt.Errorf("it waits for a leader with log entry %d of term %d", doubt.Bound.Index, doubt.Bound.Term)
	}
	return n.storage.SetDoubt(nil)
}

func endOf(log *musterv1.PeerLog) storage.Position {
	return storage.Position{Term: log.GetLastTerm(), Index: log.GetLastIndex()}
}

func (n *Node) findBound(own *musterv1.PeerLog) (storage.Position, error) {
	self := n.storage.Identity().ServerID
	newest, all := own, answers{}
	for asked := []string{self}; ; {
		further := slices.DeleteFunc(slices.Clone(newest.Voters), func(id string) bool { return slices.Contains(asked, id) })
		if len(further) == 0 {
			break
		}
		asked = append(asked, further...)
		maps.Copy(all, ask(n.ctx, further, n.network.ProbeLog))
		for _, w := range all {
			if endOf(w.Log).Compare(endOf(newest)) > 0 {
				newest = w.Log
			}
		}
	}
	var silent []string
	for _, id := range newest.Voters {
		if id != self && all[id] == nil {
			silent = append(silent, storage.NodeName(id))
		}
	}
	switch {
	case len(newest.Voters) == 0:
		return storage.Position{}, errors.New("its log is empty, so it waits for a leader")
	case len(silent) > 0 && !all.confirmLeader():
		return storage.Position{}, fmt.Errorf("it waits for %s, which may have that write", strings.Join(silent, " and "))
	}
	return endOf(newest), nil
}

// confirmLeader reports whether a leader has answered, and most of its voters are in its term.
func (all answers) confirmLeader() bool {
	for _, leader := range all {
		term, followers := leader.Log.Term, 0
		for _, id := range leader.Log.Voters {
			if all[id].GetLog().GetTerm() == term {
				followers++
			}
		}
		leads := leader.Leader == leader.Name && leader.Log.LastTerm == term
		if leads && followers > len(leader.Log.Voters)/2 {
			return true
		}
	}
	return false
}
