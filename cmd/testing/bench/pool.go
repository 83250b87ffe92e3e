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

// startingRanks bounds the ranks that start at the same time. The simulated hosts share the
// processors with the servers, and a million starts at once starve one leader after another.
const startingRanks = 8192

// occupy fills some hosts with worlds, and waits until all their ranks run.
func (p *simulatedPool) occupy(ctx context.Context, hosts, perWorld, slots int) error {
	group, ctx := errgroup.WithContext(ctx)
	ranksPerWorld := max(perWorld*slots, 1)
	group.SetLimit(max(startingRanks/ranksPerWorld, 1))
	for i := 0; i*perWorld < hosts; i++ {
		name := fmt.Sprint("world-", i)
		ranks := min(hosts-i*perWorld, perWorld) * slots
		group.Go(func() error {
			if err := createWorld(ctx, p.c.Client.Cluster(), name, ranks, slots); err != nil {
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
