package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
)

// scaleConfig is for the measurement of large fleets.
type scaleConfig struct {
	sizes                     string
	sessions                  int
	interval, lease, duration time.Duration
	die                       float64
	snapshotBytes             int64
}

// scaled is what a fleet of one size needs.
type scaled struct {
	procs   int
	joining time.Duration
	reports load.Result // operations are reports of a proc, latencies those of a session's message
	cores   float64     // of all servers together
	heap    float64     // bytes per proc, on the server that needs most
	expiry  load.Summary
	wrong   int // procs that expired while they reported, or died and did not expire

	save, savePause, restart, restore, ready time.Duration
}

// run measures each size on three new servers and prints a table.
func (cfg *scaleConfig) run(ctx context.Context) error {
	rows := [][]string{
		{"PROCS", "JOINED", "REPORTS", "CORES", "HEAP", "COMMIT", "EXPIRY", "EXPIRY", "SAVE", "PAUSE", "RESTORE", "RESTART", "READY"},
		{"", "s", "/s", "", "B/proc", "p99 ms", "p50 ms late", "p99 ms late", "s", "ms", "s", "s", "ms"},
	}
	wrong := 0
	for _, size := range strings.Split(cfg.sizes, ",") {
		procs, err := strconv.Atoi(size)
		if err != nil || procs < cfg.sessions {
			return fmt.Errorf("-procs %q: give numbers that are not below -sessions %d, separated by commas", cfg.sizes, cfg.sessions)
		}
		s, err := cfg.measure(ctx, procs)
		if err != nil {
			return fmt.Errorf("%d procs: %w", procs, err)
		}
		wrong += s.wrong
		rows = append(rows, []string{
			size, rig.Number(s.joining.Seconds()), rig.Number(s.reports.PerSecond), rig.Number(s.cores), rig.Number(s.heap), rig.Number(s.reports.P99),
			rig.Number(s.expiry.P50), rig.Number(s.expiry.P99), rig.Number(s.save.Seconds()), rig.Number(load.Milliseconds(s.savePause)),
			rig.Number(s.restore.Seconds()), rig.Number(s.restart.Seconds()), rig.Number(load.Milliseconds(s.ready)),
		})
	}
	rig.Table(os.Stdout, rows)
	if wrong > 0 {
		return fmt.Errorf("%d procs expired while they reported, or died and did not expire", wrong)
	}
	return nil
}

func (cfg *scaleConfig) measure(ctx context.Context, procs int) (s scaled, err error) {
	limit := 20*time.Minute + cfg.duration + time.Duration(procs)*time.Millisecond
	// The brake would hide false expiries.
	flags := []string{"--brake-percent", "100", "--snapshot-bytes", strconv.FormatInt(cfg.snapshotBytes, 10)}
	err = onCluster(ctx, limit, flags, func(ctx context.Context, c *cluster.Cluster, m *members.Client) (err error) {
		if s, err = cfg.fleet(ctx, c, m, procs); err != nil {
			return err
		}
		if err := s.saveAndRestore(ctx, c, m); err != nil {
			return err
		}
		return s.replaceServers(ctx, c)
	})
	return s, err
}

// saveAndRestore measures both, and the longest pause of a client that writes during the save.
func (s *scaled) saveAndRestore(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
	file, err := os.Create(filepath.Join(c.Dir, "state"))
	if err != nil {
		return err
	}
	defer file.Close()
	world, err := m.NewWorld(ctx, 0, 0)
	if err != nil {
		return err
	}
	writes := &load.Repeater{Pause: 2 * time.Millisecond}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	go writes.Run(writing, func(ctx context.Context, n int) bool {
		_, err := m.Join(ctx, world, n)
		return err == nil
	})
	if err := writes.Flow(ctx, time.Now()); err != nil {
		return err
	}
	start := time.Now()
	if _, err := c.Client.Cluster().SaveState(ctx, file, false); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	s.save = time.Since(start)
	if err := writes.Flow(ctx, time.Now()); err != nil {
		return err
	}
	s.savePause = writes.LongestGap(start).Duration()
	stop()
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	start = time.Now()
	_, err = c.Client.Cluster().RestoreState(ctx, file, false)
	s.restore = time.Since(start)
	return err
}

// replaceServers measures how long a killed server needs to catch up, and how long a new leader
// needs from its election until it serves.
func (s *scaled) replaceServers(ctx context.Context, c *cluster.Cluster) error {
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	follower := c.Servers[0]
	if follower == leader {
		follower = c.Servers[1]
	}
	if err := follower.Process.Kill(); err != nil {
		return err
	}
	start := time.Now()
	if err := errors.Join(c.StartServer(follower), c.AwaitHealthy(ctx)); err != nil {
		return err
	}
	s.restart = time.Since(start)

	if err := leader.Process.Kill(); err != nil {
		return err
	}
	var elected time.Time
	return c.Await(ctx, "a new leader", func(ctx context.Context) (bool, error) {
		for _, server := range c.Servers {
			if server == leader {
				continue
			}
			metrics, err := rig.Metrics(ctx, "http://"+server.Address)
			if err != nil {
				return false, err
			}
			if metrics[`muster_node_role{role="leader"}`] == 1 && elected.IsZero() {
				elected = time.Now()
			}
			if metrics["muster_node_leading"] == 1 {
				s.ready = time.Since(elected)
				return true, nil
			}
		}
		return false, nil
	})
}
