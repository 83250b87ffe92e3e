package failover

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// observer watches the events of the cluster. Its counts are valid once watch has returned.
type observer struct {
	falseExpiries, undeliverable int
	err                          error

	// lag is how far the cluster's clock is behind the local clock, in nanoseconds. It grows while the
	// cluster's clock stands still, and such time counts toward no lease.
	lag     atomic.Int64
	victim  atomic.Pointer[victim]
	started time.Time
}

// watch counts events until ctx ends.
func (o *observer) watch(ctx context.Context, c *client.Cluster) {
	kinds := []musterv1.Event_Kind{musterv1.Event_KIND_PROC_EXPIRED, musterv1.Event_KIND_UNDELIVERABLE}
	err := c.Watch(ctx, &musterv1.WatchRequest{Kinds: kinds}, func(m *musterv1.WatchResponse) error {
		o.lag.Store(int64(time.Since(o.started)) - m.GetClockNs())
		for _, e := range m.GetEvents() {
			if e.GetKind() == musterv1.Event_KIND_UNDELIVERABLE {
				o.undeliverable++
				continue
			}
			for rank := range id.Ranks(e.GetRanks()) {
				v := o.victim.Load()
				isVictim := v != nil && e.GetWorld() == victimsWorld && rank == v.rank
				if isVictim && o.victim.CompareAndSwap(v, nil) { // Only its first expiry is expected.
					v.expired <- time.Now()
				} else {
					o.falseExpiries++
				}
			}
		}
		return nil
	})
	if ctx.Err() == nil {
		o.err = fmt.Errorf("watch: %w", err)
	}
}

// victim is a member that dies with the leader.
type victim struct {
	rank    uint32
	client  *client.Client
	lag     *atomic.Int64
	expired chan time.Time

	died       time.Time
	lagAtDeath int64
}

func (w *workload) joinVictim(ctx context.Context, rank uint32) (*victim, error) {
	c, err := client.New(w.access)
	if err != nil {
		return nil, err
	}
	v := &victim{rank: rank, client: c, lag: &w.lag, expired: make(chan time.Time, 1)}
	_, err = c.Join(ctx, client.MemberConfig{World: victimsWorld, Rank: rank, Key: fmt.Sprintf("victim-%d", rank), Machine: "bench"})
	w.victim.Store(v)
	return v, err
}

// die closes the member's connection without leaving its world. A nil victim does nothing.
func (v *victim) die() error {
	if v == nil {
		return nil
	}
	v.died = time.Now()
	v.lagAtDeath = v.lag.Load()
	return v.client.Close()
}

// await waits until the dead member has expired. It returns how much later that was than the lease
// and the leader change allow, and how much time counted toward no lease.
func (v *victim) await(ctx context.Context, pause time.Duration) (late, uncharged time.Duration, err error) {
	select {
	case at := <-v.expired:
		uncharged = max(0, time.Duration(v.lag.Load()-v.lagAtDeath))
		return at.Sub(v.died) - cluster.Lease - max(pause, uncharged), uncharged, nil
	case <-time.After(local.Patience):
		return 0, 0, fmt.Errorf("the dead member %d has not expired", v.rank)
	case <-ctx.Done():
		return 0, 0, context.Cause(ctx)
	}
}
