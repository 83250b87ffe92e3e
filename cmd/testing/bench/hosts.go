package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
)

// hostsConfig is for the measurement of a pool of hosts.
type hostsConfig struct {
	restart                   bool
	binary                    string
	hosts, slots, connections int
	interval, lease, duration time.Duration
	changes, starts           int
}

// hostsPerWorld is how many hosts a world of the pool runs on.
const hostsPerWorld = 64

// run measures a large pool, the placement of worlds, and their start by real agents.
func (cfg *hostsConfig) run(ctx context.Context) error {
	placing := measurePlacement(10_000, cfg.changes) // first, while the heap has nothing but the state
	var pool poolUsage
	var starting startTimes
	flags := []string{"--report-interval", cfg.interval.String(), "--lease", cfg.lease.String(), "--brake-percent", "100", "--delivery-timeout", "5m"}
	err := onClusterOf(ctx, cfg.binary, 30*time.Minute, flags, func(ctx context.Context, c *cluster.Cluster, _ *members.Client) (err error) {
		pool, err = cfg.measurePool(ctx, c)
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
	ranks := float64(cfg.hosts * cfg.slots)
	rig.Table(os.Stdout, [][]string{
		{"FIGURE", "MEASURED"},
		{fmt.Sprintf("cores of three servers, %d ranks on %d hosts", cfg.hosts*cfg.slots, cfg.hosts), rig.Number(pool.cores)},
		{"all ranks start at once", pool.start.String()},
		{"and restart at once, with -restart", pool.restart.String()},
		{"heap per rank, bytes, of a follower", rig.Number(pool.followers[0][liveHeap] / ranks)},
		{"of the leader, which has a session for each host", rig.Number(pool.leader[liveHeap] / ranks)},
		{"Apply: a host comes or goes, 1,000 worlds wait: p50 ms", rig.Number(load.Summarize(placing.hosts).P50)},
		{"p99.9 ms", rig.Number(load.Permille(slices.Sorted(slices.Values(placing.hosts)), 999))},
		{"a world is created: p50 ms", rig.Number(load.Summarize(placing.created).P50)},
		{"p99 ms", rig.Number(load.Summarize(placing.created).P99)},
		{"a plan gives others the hosts of an ended world: p50 ms", rig.Number(load.Summarize(placing.placed).P50)},
		{"p99 ms", rig.Number(load.Summarize(placing.placed).P99)},
		{"64 procs on 8 hosts have run: p50 ms", rig.Number(load.Summarize(starting.ran).P50)},
		{"max ms", rig.Number(load.Summarize(starting.ran).Max)},
		{"the leader has their reports: p50 ms", rig.Number(load.Summarize(starting.reported).P50)},
	})
	if pool.start.expiries+pool.restart.expiries > 0 {
		return errors.New("live hosts have expired")
	}
	return nil
}

func (cfg *hostsConfig) measurePool(ctx context.Context, c *cluster.Cluster) (poolUsage, error) {
	p := &simulatedPool{c: c, began: time.Now()}
	defer p.close()
	if err := p.join(ctx, rackConfig{Clients: cfg.connections, Hosts: cfg.hosts, Slots: cfg.slots}); err != nil {
		return poolUsage{}, err
	}
	start, err := p.measureBurst(ctx, func() error { return p.occupy(ctx, cfg.hosts, hostsPerWorld, cfg.slots) })
	if err != nil {
		return poolUsage{}, err
	}
	u, err := p.usage(ctx, cfg.duration)
	u.start = start
	if err != nil || !cfg.restart {
		return u, err
	}
	u.restart, err = p.measureBurst(ctx, func() error { return p.restart(ctx, cfg.hosts, hostsPerWorld) })
	return u, err
}
