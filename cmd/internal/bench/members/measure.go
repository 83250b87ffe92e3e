package members

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/load"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Joins measures joins. Each is a request of its own and durable on a majority of the nodes when it
// is answered.
func (c *Client) Joins(ctx context.Context, callers load.Callers) (load.Result, error) {
	world, err := c.newSilentWorld(ctx)
	if err != nil {
		return load.Result{}, err
	}
	return callers.Run(ctx, func(ctx context.Context, _, n int) error {
		_, err := c.Join(ctx, world, n)
		return err
	})
}

// Reports returns a benchmark of heartbeats. Each caller has a session with procs members. It
// reports them alive in messages of perMessage members each, and waits until all messages are
// acknowledged. An operation is the report of one member.
func Reports(procs, perMessage int) func(*Client, context.Context, load.Callers) (load.Result, error) {
	return func(c *Client, ctx context.Context, callers load.Callers) (load.Result, error) {
		return c.reports(ctx, callers, procs, perMessage)
	}
}

func (c *Client) reports(ctx context.Context, callers load.Callers, procs, perMessage int) (load.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Within one world, a newer message of a session replaces the previous one before it reaches the
	// log. So each message gets a world of its own.
	members := make([][]*musterv1.ProcRef, callers.Number)
	var epoch uint64
	for left := procs; left > 0; left -= perMessage {
		world, err := c.newSilentWorld(ctx)
		if err != nil {
			return load.Result{}, err
		}
		n := min(perMessage, left)
		var all []*musterv1.ProcRef
		all, epoch, err = c.JoinAll(ctx, world, n*callers.Number, nil)
		if err != nil {
			return load.Result{}, err
		}
		for i := range members {
			members[i] = append(members[i], all[i*n:(i+1)*n]...)
		}
	}
	sessions := make([]*Session, callers.Number)
	var opening errgroup.Group
	opening.SetLimit(parallel)
	for i := range sessions {
		opening.Go(func() (err error) {
			sessions[i], err = c.Open(ctx, i, epoch, members[i])
			return err
		})
	}
	if err := opening.Wait(); err != nil {
		return load.Result{}, err
	}
	callers.Batch = procs
	return callers.Run(ctx, func(ctx context.Context, caller, _ int) error {
		return errors.Join(ctx.Err(), sessions[caller].Report())
	})
}

// WatchLeader measures how soon an event reaches a watcher at the leader. A single caller adds a
// member and waits until the watcher has received the event.
func (c *Client) WatchLeader(ctx context.Context, callers load.Callers) (load.Result, error) {
	return c.watch(ctx, callers, []string{c.leader})
}

// WatchFollowers is WatchLeader with a watcher at each follower. They take turns.
func (c *Client) WatchFollowers(ctx context.Context, callers load.Callers) (load.Result, error) {
	isLeader := func(server string) bool { return server == c.leader }
	return c.watch(ctx, callers, slices.DeleteFunc(slices.Clone(c.cfg.Servers), isLeader))
}

func (c *Client) watch(ctx context.Context, callers load.Callers, servers []string) (load.Result, error) {
	world, err := c.newSilentWorld(ctx)
	if err != nil {
		return load.Result{}, err
	}
	callers.Number = 1
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	events := make([]chan uint32, len(servers))
	for i, server := range servers {
		events[i] = make(chan uint32, 1<<16) // Events pile up during the turns of other watchers.
		cfg := c.cfg
		cfg.Servers = []string{server}
		watcher, err := client.New(cfg)
		if err != nil {
			return load.Result{}, err
		}
		defer watcher.Close()
		req := &musterv1.WatchRequest{
			From: c.sdk.Number(), Worlds: []string{world}, Kinds: []musterv1.Event_Kind{musterv1.Event_KIND_PROC_JOINED},
		}
		go func() {
			cancel(watcher.Cluster().Watch(ctx, req, func(m *musterv1.WatchResponse) error {
				for _, e := range m.GetEvents() {
					for rank := range id.Ranks(e.GetRanks()) {
						events[i] <- rank
					}
				}
				return nil
			}))
		}()
	}
	return callers.Run(ctx, func(ctx context.Context, _, n int) error {
		if _, err := c.Join(ctx, world, n); err != nil {
			return err
		}
		for {
			select {
			case rank := <-events[n%len(events)]:
				if int(rank) == n {
					return nil
				}
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	})
}
