package main

import (
	"context"
	"regexp"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/rig"
)

// hostCalls matches the metrics that count the calls of hosts: those that have ended, and the open
// sessions.
var hostCalls = regexp.MustCompile(`^muster_grpc_requests_total\{.*\b(FindLeader|Session|Join)"|^muster_sessions$`)

// stormCost is the work of the hosts, and of the servers that survive.
type stormCost struct {
	at                   time.Time
	calls, handshakes    float64
	lapses               int64   // of the leases of hosts
	hostsCPU, serversCPU float64 // seconds
}

func (c stormCost) since(b stormCost) stormCost {
	return stormCost{
		at: c.at, calls: c.calls - b.calls, handshakes: c.handshakes - b.handshakes, lapses: c.lapses - b.lapses,
		hostsCPU: c.hostsCPU - b.hostsCPU, serversCPU: c.serversCPU - b.serversCPU,
	}
}

// costAt waits until each host has reported after a time, and returns the work up to then.
func (s *storm) costAt(ctx context.Context, after time.Time, victim *cluster.Server) (c stormCost, err error) {
	if err := s.awaitReports(ctx, after); err != nil {
		return c, err
	}
	c.at = time.Now()
	for _, rack := range s.racks {
		c.handshakes += float64(rack.used.Handshakes)
		c.lapses += rack.used.Lapses
		c.hostsCPU += rack.used.CPU.Seconds()
	}
	for _, server := range s.c.Servers {
		if server == victim {
			continue
		}
		metrics, err := rig.Metrics(ctx, "http://"+server.Address)
		if err != nil {
			return c, err
		}
		c.serversCPU += metrics["process_cpu_seconds_total"]
		for name, value := range metrics {
			if hostCalls.MatchString(name) {
				c.calls += value
			}
		}
	}
	return c, nil
}
