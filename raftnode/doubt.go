package raftnode

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// A node in doubt needs a bound: a position that covers whatever it has lost (see storage.Doubt).
// Its log may be wrong about the members, so it asks every node that it knows where its log ends.
// The bound is the newest log of the voters, once either group has answered:
//
//   - The whole electorate: each voter of any configuration that the node has stored or heard of,
//     unless a later one is known to be committed (see storage.Electorate). Voters in doubt count,
//     so a power cut of all servers needs no operator.
//   - A leader, with a majority in its term that does not include this node. No later leader can
//     have existed before the start. The bound is the leader's last entry and not its commit index,
//     since the leader may still count this node's lost copy of an uncommitted entry.
//
// The first group is enough for this reason. A leader counts only entries of its own term, and
// those follow the configuration that gave it its vote. So the node has recorded each leader that
// has counted on it, and that leader's log has the entry. If the node itself led, it has recorded
// the voters on whom it counted. Once a later configuration is committed, most of its voters have
// the entry.
//
// So if only this node has lost a committed entry, another voter has it, unless the node was the
// only one. Then the log of a server without a vote counts, too. It also does if it has an entry
// that is known to be committed, and that all voters lack. Such a server cannot lead, so it takes
// an operator to save the write. If it stays silent for spareWait, the only voter goes on without
// the write.
//
// For example, n1 was the only voter up to entry 30. It has since promoted n2 and n3, has committed
// 41 with n2, and n3 lags at 35. Now n1 restarts with a log that ends at 30, and names only itself.
// Its electorate still has all three. While n2 is down, n1 denies n3 its vote and does not stand,
// so there is no leader. Once n2 has answered, the bound is 41. Only n2 can then win, even if it
// dies again before it does.

// noElection replaces the timeouts of Raft during a doubt. The transport cannot keep a node from
// electing itself, since the only voter of a log sends no message.
const noElection = 100 * 365 * 24 * time.Hour

// spareWait keeps a single lost probe from costing a write that only a server without a vote has.
const spareWait = 5 * time.Second

func (n *Node) isInDoubt() bool { return n.storage.Identity().Doubt != nil }

// electorate returns the stored electorate, with what the applied entries prove. It does not wait
// for an entry that is being applied, since a node that answers late is taken for a hung one.
func (n *Node) electorate() storage.Electorate {
	stored := n.storage.Identity().Electorate
	if !n.applier.mu.TryRLock() {
		return stored
	}
	defer n.applier.mu.RUnlock()
	return stored.WithSnapshot(n.applier.at)
}

// membersCommitted is called after a configuration was applied, and before its proposer is
// answered.
func (n *Node) membersCommitted() {
	applied := n.applier.description()
	err := n.storage.ChangeElectorate(func(e storage.Electorate) storage.Electorate { return e.WithSnapshot(applied) })
	if err != nil {
		n.logger.Warn("the former voters stay recorded until the next start", "error", err)
	}
	n.network.MembersChanged()
}

// description returns the position and the members of the applied state.
func (a *applier) description() raft.SnapshotMeta {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.at
}

// resolveDoubt returns when the node is not in doubt, or stops.
func (n *Node) resolveDoubt() {
	doubt := n.storage.Identity().Doubt
	if doubt == nil {
		return
	}
	n.logger.Warn("the last write is damaged or torn, and may be lost: this node asks the others before it votes", "cause", doubt.Cause)
	q := &inquiry{self: n.storage.Identity().ServerID}
	began := time.Now()
	for err := n.advanceDoubt(q); err != nil; err = n.advanceDoubt(q) {
		n.files.setObstacle(err)
		n.sleep(askInterval)
		if n.ctx.Err() != nil {
			return
		}
		q.hasWaited = time.Since(began) >= spareWait
	}
	n.files.setObstacle(nil)
	if !slices.Equal(n.voters(), []string{q.self}) {
		n.logger.Info("the log is complete again: this node votes as usual")
		return
	}
	n.notice("doubt", fmt.Sprintf("node %s has started without its last write, and %s (%s); "+
		"after a power cut that is harmless, and otherwise check the disk and repeat the last change",
		n.cfg.Name, describeCopies(n.otherNodes(), q.answers), doubt.Cause))
}

// advanceDoubt ends the doubt, or returns what prevents that. It stores a bound that it finds.
func (n *Node) advanceDoubt(q *inquiry) error {
	index, term, err := n.storage.LastEntry()
	if err != nil {
		return err
	}
	q.own = &musterv1.PeerLog{LastIndex: index, LastTerm: term, Voters: n.voters()}
	if n.storage.Identity().Doubt.Bound == nil {
		if err := n.findBound(q); err != nil {
			return err
		}
	}
	if doubt := n.storage.Identity().Doubt; !doubt.Allows(endOf(q.own)) {
		return n.errBelowBound(doubt)
	}
	return n.endDoubt()
}

func (n *Node) endDoubt() error {
	n.starting.Lock() // A Raft that starts now must not keep the timeouts of the doubt.
	defer n.starting.Unlock()
	if err := n.storage.SetDoubt(nil); err != nil {
		return err
	}
	n.raft.Load().reload(func(c *raft.ReloadableConfig) {
		c.HeartbeatTimeout, c.ElectionTimeout = n.cfg.Timeout, n.cfg.Timeout
	})
	return nil
}

// findBound asks the other nodes once. It stores the bound, or returns whom it waits for.
func (n *Node) findBound(q *inquiry) error {
	q.asked, q.answers = n.askKnownNodes()
	if err := n.ctx.Err(); err != nil { // The calls were cut short.
		return err
	}
	applied := n.applier.description()
	err := n.storage.ChangeElectorate(func(e storage.Electorate) storage.Electorate {
		q.electorate = q.widen(e.WithSnapshot(applied))
		return q.electorate
	})
	if err != nil {
		return err
	}
	stored := n.storage.Identity().Doubt
	doubt := stored.Knowing(n.knownAddresses())
	holder := q.newest()
	missing := q.missing()
	hasBound := len(holder.Log.Voters) > 0 && (len(missing) == 0 || q.confirmsLeader())
	// Under a leader, the logs grow all the time, and this node's own log follows them.
	hasHeardMore := holder.ServerId != q.self && endOf(holder.Log).Compare(stored.Heard) > 0 && n.leaderName() == ""
	if hasBound {
		doubt.Bound = new(endOf(holder.Log))
	} else if hasHeardMore {
		doubt.Heard = endOf(holder.Log)
	}
	if hasBound || hasHeardMore {
		doubt.Holder, doubt.HolderHasVote = holder.Name, q.canStand(holder)
	}
	if hasBound || hasHeardMore || !maps.Equal(doubt.Known.Addresses, stored.Known.Addresses) {
		if err := n.storage.SetDoubt(doubt); err != nil {
			return err
		}
	}
	if !hasBound {
		return n.errMissing(missing, q.answers)
	}
	return nil
}

func (n *Node) knownAddresses() map[string]string {
	all := map[string]string{}
	for _, p := range n.Known() {
		all[p.Name] = p.Address
	}
	return all
}

// askKnownNodes asks each other node once, also those that the answers name. It returns the answers
// from this cluster, and from empty nodes, by node name.
func (n *Node) askKnownNodes() (asked []string, all answers) {
	all, cluster := answers{}, n.storage.Identity().ClusterID
	for {
		further := slices.DeleteFunc(n.otherNodes(), func(node string) bool { return slices.Contains(asked, node) })
		if len(further) == 0 {
			break
		}
		asked = append(asked, further...)
		maps.Copy(all, ask(n.ctx, further, n.network.Probe))
	}
	maps.DeleteFunc(all, func(_ string, w *musterv1.PeerWelcome) bool { return w.ClusterId != cluster && w.ClusterId != "" })
	return asked, all
}
