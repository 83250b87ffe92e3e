package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// hostsConfig is for the measurement of a pool of hosts.
type hostsConfig struct {
	hosts, slots, connections int
	interval, lease, duration time.Duration
	changes, starts           int
}

const (
	// hostsPerWorld is how many hosts a world of the pool runs on.
	hostsPerWorld = 64
	// joiningHosts is how many hosts join at the same time.
	joiningHosts = 256
)

// run measures a large pool, the placement of worlds, and their start by real agents.
func (cfg *hostsConfig) run(ctx context.Context) error {
	placing := measurePlacement(10_000, cfg.changes) // first, while the heap has nothing but the state
	var pool poolUsage
	var starting startTimes
	flags := []string{"--report-interval", cfg.interval.String(), "--lease", cfg.lease.String(), "--brake-percent", "100", "--delivery-timeout", "5m"}
	err := onCluster(ctx, 20*time.Minute, flags, func(ctx context.Context, c *cluster.Cluster, m *members.Client) (err error) {
		pool, err = cfg.measurePool(ctx, c, m)
		return err
	})
	if err != nil {
		return fmt.Errorf("pool of %d hosts: %w", cfg.hosts, err)
	}
	err = onCluster(ctx, 10*time.Minute, nil, func(ctx context.Context, c *cluster.Cluster, m *members.Client) (err error) {
		starting, err = measureStarts(ctx, c, m, cfg.starts)
		return err
	})
	if err != nil {
		return fmt.Errorf("starts: %w", err)
	}
	load.Table(os.Stdout, [][]string{
		{"FIGURE", "MEASURED"},
		{fmt.Sprintf("cores of three servers, %d ranks on %d hosts", cfg.hosts*cfg.slots, cfg.hosts), load.Number(pool.cores)},
		{"heap per rank, bytes, of a follower", load.Number(pool.followerHeap)},
		{"of the leader, which has a session for each host", load.Number(pool.leaderHeap)},
		{"Apply: a host comes or goes, 1,000 worlds wait: p50 ms", load.Number(load.Summarize(placing.hosts).P50)},
		{"p99.9 ms", load.Number(load.Permille(slices.Sorted(slices.Values(placing.hosts)), 999))},
		{"a world is created: p50 ms", load.Number(load.Summarize(placing.created).P50)},
		{"p99 ms", load.Number(load.Summarize(placing.created).P99)},
		{"a plan gives others the hosts of an ended world: p50 ms", load.Number(load.Summarize(placing.placed).P50)},
		{"p99 ms", load.Number(load.Summarize(placing.placed).P99)},
		{"64 procs on 8 hosts have run: p50 ms", load.Number(load.Summarize(starting.ran).P50)},
		{"max ms", load.Number(load.Summarize(starting.ran).Max)},
		{"the leader has their reports: p50 ms", load.Number(load.Summarize(starting.reported).P50)},
	})
	return nil
}

// poolUsage is what a pool needs while all its ranks run.
type poolUsage struct {
	cores                    float64 // of all servers together
	followerHeap, leaderHeap float64 // bytes per rank, hosts and sessions included
}

func (cfg *hostsConfig) measurePool(ctx context.Context, c *cluster.Cluster, m *members.Client) (used poolUsage, err error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return used, err
	}
	follower := c.Servers[0]
	if follower == leader {
		follower = c.Servers[1]
	}
	for range cfg.connections {
		conn, err := client.New(c.Root())
		if err != nil {
			return used, err
		}
		defer conn.Close()
		if err := cfg.joinHosts(ctx, conn); err != nil {
			return used, err
		}
	}
	if err := cfg.fillPool(ctx, m.Cluster); err != nil {
		return used, err
	}
	start := time.Now()
	before, err := local.ReadUsage(ctx, c.URLs()...)
	if err != nil {
		return used, err
	}
	if err := load.Sleep(ctx, cfg.duration); err != nil {
		return used, err
	}
	after, err := local.ReadUsage(ctx, c.URLs()...)
	if err != nil {
		return used, err
	}
	used.cores = (after.CPU - before.CPU) / time.Since(start).Seconds()
	ranks := float64(cfg.hosts * cfg.slots)
	of, err := local.ReadUsage(ctx, "http://"+follower.Address)
	used.followerHeap = of.Heap / ranks
	if err != nil {
		return used, err
	}
	of, err = local.ReadUsage(ctx, "http://"+leader.Address)
	used.leaderHeap = of.Heap / ranks
	return used, err
}

// joinHosts adds the hosts of one connection. Each has a session of its own.
func (cfg *hostsConfig) joinHosts(ctx context.Context, conn *client.Client) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(joiningHosts)
	for range cfg.hosts / cfg.connections {
		group.Go(func() error {
			_, err := conn.Join(ctx, simulatedHost(fmt.Sprintf("host-%05d", hostNumbers.Add(1)), cfg.slots))
			return err
		})
	}
	return group.Wait()
}

var hostNumbers atomic.Int64

// fillPool creates worlds until every slot has a rank, and waits until all of them run.
func (cfg *hostsConfig) fillPool(ctx context.Context, c *client.Cluster) error {
	var worlds []string
	for ranks := cfg.hosts / cfg.connections * cfg.connections * cfg.slots; ranks > 0; {
		n := min(ranks, hostsPerWorld*cfg.slots)
		ranks -= n
		worlds = append(worlds, fmt.Sprint("world-", len(worlds)))
		if err := createWorld(ctx, c, worlds[len(worlds)-1], n, cfg.slots); err != nil {
			return err
		}
	}
	for _, world := range worlds {
		if _, err := c.WaitWorld(ctx, world, 0, client.UntilLive); err != nil {
			return err
		}
	}
	return nil
}

func createWorld(ctx context.Context, c *client.Cluster, name string, procs, perHost int) error {
	_, err := c.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{ReplaceEnded: true, Spec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{uint32(procs)}}, ProcsPerHost: uint32(perHost),
		Exec: &musterv1.Exec{Program: "true"},
	}})
	return err
}

// simulated is a host without programs.
type simulated struct{}

func (simulated) Accept(r *client.Rank) error {
	if r.Order.GetMasterPort() == 0 {
		r.Order.MasterPort = 29500
	}
	return nil
}
func (simulated) Spawn(r *client.Rank)                               { r.Started() }
func (simulated) Resume(*client.Rank) bool                           { return false }
func (simulated) Forget(*client.Rank)                                {}
func (simulated) StopRank(r *client.Rank, _ time.Duration, _ string) { r.Exited(&musterv1.Exit{}) }
func (simulated) SignalRank(*client.Rank, syscall.Signal)            {}
func (simulated) WorldEnded(*musterv1.WorldEnded)                    {}
