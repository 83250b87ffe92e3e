package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// roster returns the servers as of the last check of their health, which may be seconds old.
func (n *Node) roster() (r roster) {
	for _, s := range n.servers() {
		health := n.healthOf(raft.ServerID(s.ID))
		if s.ID == n.storage.Identity().ServerID {
			r = append(r, seat{id: s.ID, voter: s.Voter, leads: true, live: true, works: true})
			continue
		}
		r = append(r, seat{
			id: s.ID, voter: s.Voter, live: health.Healthy, works: health.Healthy,
			stable: health.IsStable(time.Now(), stableTime), failed: hasFailed(health, stableTime),
		})
	}
	return r
}

// survey returns the servers as they answer now.
func (c *reconfiguration) survey(ctx context.Context) (roster, error) {
	r, began := c.n.roster(), time.Now()
	c.examine(ctx, r, func(seat) bool { return true })
	if time.Since(began) > c.n.cfg.Timeout { // the answers have aged while a silent server timed out
		c.examine(ctx, r, func(s seat) bool { return s.live })
	}
	return r, context.Cause(ctx)
}

// examine updates some of the other servers with their answers.
func (c *reconfiguration) examine(ctx context.Context, r roster, chosen func(seat) bool) {
	var probes sync.WaitGroup
	for i := range r {
		if s := &r[i]; !s.leads && chosen(*s) {
			probes.Go(func() {
				s.live, s.works = c.n.condition(ctx, s.id)
				contact, _ := c.r.transport.LastAck(s.id)
				recovered := s.works && time.Since(contact) < silentTimeouts*c.n.cfg.Timeout
				s.stable, s.failed = s.stable && s.works, s.failed && !recovered
			})
		}
	}
	probes.Wait()
}

// condition calls another server, and returns the fields of its seat. A server that has parked, is
// in doubt, or has a disk at fault reports that it is impaired. Only the last stores no entries.
func (n *Node) condition(ctx context.Context, id string) (live, works bool) {
	committed := n.raft.Load().CommitIndex()
	w, err := n.network.Probe(ctx, storage.NodeName(id))
	if err != nil || w.GetServerId() != id {
		return false, false
	}
	// A server that has missed the answer to its join refuses Raft's messages.
	if hasJoined := w.GetClusterId() != ""; !hasJoined {
		return false, false
	}
	live = !w.GetImpaired() || w.GetLastIndex() >= committed
	if w.GetFiles() == musterv1.PeerWelcome_FILES_IN_DOUBT { // The removal of a dead voter, which needs it, ends its doubt.
		lag, _ := n.network.Lag(id)
		return live, live && lag <= MaxLag && !n.network.IsLate(id)
	}
	return live, live && n.keepsUp(id)
}

// probe reports whether another server answers, serves, and has caught up.
func (n *Node) probe(ctx context.Context, id string) bool {
	_, works := n.condition(ctx, id)
	return works
}

// keepsUp reports whether another server served and had caught up when it last answered a call,
// and is not late since.
func (n *Node) keepsUp(id string) bool {
	lag, serves := n.network.Lag(id)
	return serves && lag <= MaxLag && !n.network.IsLate(id)
}

// DueIndex returns the last entry that the cluster had applied peers.MaxDelay ago, as far as this
// node knows. A server that has not applied it does not keep up.
func (n *Node) DueIndex() uint64 { return n.network.DueIndex() }
