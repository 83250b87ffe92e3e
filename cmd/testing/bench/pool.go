package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// simulatedPool is a pool of hosts without programs.
type simulatedPool struct {
	c     *cluster.Cluster
	racks []*rack
	began time.Time
}

func (p *simulatedPool) logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%5.1f s: %s\n", time.Since(p.began).Seconds(), fmt.Sprintf(format, args...))
}

// join adds the hosts of all clients, rack by rack.
func (p *simulatedPool) join(ctx context.Context, cfg rackConfig) error {
	for cfg.Servers = p.c.Addresses; cfg.From < cfg.Clients; cfg.From = cfg.To {
		cfg.To = min(cfg.From+rackClients, cfg.Clients)
		rack, err := startRack(p.c.Group, cfg)
		if err != nil {
			return err
		}
		p.racks = append(p.racks, rack)
		if err := rack.awaitReports(ctx, p.began); err != nil {
			return err
		}
		p.logf("%d of %d clients have joined their share of %d hosts", cfg.To, cfg.Clients, cfg.Hosts)
	}
	return nil
}

func (p *simulatedPool) close() {
	for _, rack := range p.racks {
		rack.close()
	}
}

// occupy fills some hosts with worlds, all at once, and waits until all their ranks run.
func (p *simulatedPool) occupy(ctx context.Context, hosts, perWorld, slots int) error {
	return p.startAll(ctx, (hosts+perWorld-1)/perWorld, func(ctx context.Context, i int, name string) error {
		return createWorld(ctx, p.c.Client.Cluster(), name, min(hosts-i*perWorld, perWorld)*slots, slots)
	})
}

// restart restarts all those worlds at once.
func (p *simulatedPool) restart(ctx context.Context, hosts, perWorld int) error {
	return p.startAll(ctx, (hosts+perWorld-1)/perWorld, func(ctx context.Context, _ int, name string) error {
		_, err := p.c.Client.Cluster().Restart(ctx, &musterv1.RestartRequest{World: name, All: true})
		return err
	})
}

// startAll calls start for each world, and waits until all are Live.
func (p *simulatedPool) startAll(ctx context.Context, worlds int, start func(ctx context.Context, i int, name string) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for i := range worlds {
		name := fmt.Sprint("world-", i)
		group.Go(func() error {
			if err := start(ctx, i, name); err != nil {
				return err
			}
			_, err := p.c.Client.Cluster().WaitWorld(ctx, name, 0, client.UntilLive)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	p.logf("all ranks run")
	return nil
}

// burst is a start or restart of all ranks, and the harm that it has done.
type burst struct {
	took      time.Duration
	elections uint64
	expiries  float64
}

func (b burst) String() string {
	if b.took == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f s, %d elections, %v expiries", b.took.Seconds(), b.elections, b.expiries)
}

func (p *simulatedPool) measureBurst(ctx context.Context, start func() error) (burst, error) {
	began, term := time.Now(), p.c.Term(ctx)
	if err := start(); err != nil {
		return burst{}, err
	}
	took := time.Since(began)
	after, err := p.usage(ctx, 0)
	b := burst{took: took, elections: p.c.Term(ctx) - term}
	for _, server := range append(after.followers, after.leader) { // each counts only while it leads
		b.expiries += server[expiries]
	}
	return b, err
}

func createWorld(ctx context.Context, c *client.Cluster, name string, procs, perHost int) error {
	_, err := c.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{ReplaceEnded: true, Spec: &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{uint32(procs)}}, ProcsPerHost: uint32(perHost),
		Exec: &musterv1.Exec{Program: "true"},
	}})
	return err
}

// awaitReports waits until the leader has acknowledged a message that each host sent after a time.
func (p *simulatedPool) awaitReports(ctx context.Context, after time.Time) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, rack := range p.racks {
		group.Go(func() error { return rack.awaitReports(ctx, after) })
	}
	return group.Wait()
}

// Metrics of a server.
const liveHeap, resident, expiries = "go_gc_heap_live_bytes", "process_resident_memory_bytes", "muster_expiries_total"

// poolUsage is what the servers need while nothing changes.
type poolUsage struct {
	cores     float64            // of all servers together
	leader    map[string]float64 // its metrics at the end
	followers []map[string]float64

	start, restart burst
}

// usage measures the servers for some time.
func (p *simulatedPool) usage(ctx context.Context, duration time.Duration) (u poolUsage, err error) {
	start := time.Now()
	before, err := rig.ReadUsage(ctx, p.c.URLs()...)
	if err != nil {
		return u, err
	}
	if err := load.Sleep(ctx, duration); err != nil {
		return u, err
	}
	leader, err := p.c.Leader(ctx)
	if err != nil {
		return u, err
	}
	used := -before.CPU
	for _, server := range p.c.Servers {
		metrics, err := rig.Metrics(ctx, "http://"+server.Address)
		if err != nil {
			return u, err
		}
		used += metrics["process_cpu_seconds_total"]
		if server == leader {
			u.leader = metrics
		} else {
			u.followers = append(u.followers, metrics)
		}
	}
	u.cores = used / time.Since(start).Seconds()
	return u, nil
}
