package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/rig"
)

// savesConfig is for the measurement of scheduled saves and of a new server, with a large state.
type savesConfig struct {
	procs, saves int
	every        time.Duration
	awake        bool
	dir          string // for the files; empty = beside the logs
}

// run measures with procs that do not report, so that their load hides no pause.
func (cfg *savesConfig) run(ctx context.Context) error {
	const worlds, limit = 100, 20 * time.Minute
	dir, err := os.MkdirTemp(cfg.dir, "muster-saves-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if cfg.dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	flags := []string{"--save-every", cfg.every.String(), "--save-keep", "2", "--save-dir", cfg.dir, "--brake-percent", "100"}
	return onCluster(ctx, limit, flags, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
		var world string
		var joined atomic.Int64
		for i := 0; i <= worlds; i++ { // the last one is for the writer
			var err error
			if world, err = m.NewWorld(ctx, limit/4, limit); err == nil && i < worlds {
				_, _, err = m.JoinAll(ctx, world, max(cfg.procs/worlds, 1), &joined)
			}
			if err != nil {
				return err
			}
		}
		fmt.Printf("%d procs have joined\n", joined.Load())
		if cfg.awake {
			if err := rig.KeepAwake(c.Group); err != nil {
				return fmt.Errorf("%w; give -awake=false to measure without it", err)
			}
		}
		writes := &load.Repeater{Pause: 2 * time.Millisecond}
		writing, stop := context.WithCancel(ctx)
		defer stop()
		go writes.Run(writing, func(ctx context.Context, n int) bool {
			_, err := m.Join(ctx, world, n)
			return err == nil
		})
		if err := cfg.measureSaves(ctx, c, writes); err != nil {
			return err
		}
		return measureReplacement(ctx, c, writes)
	})
}

// measureSaves prints the latency of writes during each save, and in the time before it.
func (cfg *savesConfig) measureSaves(ctx context.Context, c *cluster.Cluster, writes *load.Repeater) error {
	rows := [][]string{{"SAVE", "SIZE", "DURING", "DURING", "BEFORE", "BEFORE", "STOLEN"}, {"s", "MiB", "p99 ms", "max ms", "p99 ms", "max ms", "ms"}}
	previous, _, err := cfg.nextSave(ctx, c) // it may have begun among the joins
	if err != nil {
		return err
	}
	for range cfg.saves {
		stolen := rig.Stolen()
		save, size, err := cfg.nextSave(ctx, c)
		if err := cmp.Or(err, writes.Flow(ctx, time.Now())); err != nil {
			return err
		}
		during, before := latencies(writes, save), latencies(writes, load.Span{Start: previous.End, End: save.Start})
		rows = append(rows, []string{
			rig.Number(save.Duration().Seconds()), rig.Number(size / (1 << 20)),
			rig.Number(during.P99), rig.Number(during.Max), rig.Number(before.P99), rig.Number(before.Max),
			fmt.Sprint((rig.Stolen() - stolen).Milliseconds()),
		})
		previous = save
	}
	rig.Table(os.Stdout, rows)
	return nil
}

// nextSave waits for a new file. The span includes time for the deletion of an old one.
func (cfg *savesConfig) nextSave(ctx context.Context, c *cluster.Cluster) (save load.Span, size float64, err error) {
	newest := func() string {
		files, _ := filepath.Glob(filepath.Join(cfg.dir, "*.state")) // the pattern is valid
		return slices.Max(append(files, ""))
	}
	for before := newest(); newest() == before; {
		if err := load.Sleep(ctx, 200*time.Millisecond); err != nil {
			return save, 0, err
		}
	}
	if err := load.Sleep(ctx, cfg.every/5); err != nil {
		return save, 0, err
	}
	leader, err := c.Leader(ctx)
	if err != nil {
		return save, 0, err
	}
	now := time.Now()
	metrics, err := rig.Metrics(ctx, "http://"+leader.Address)
	age := time.Duration(metrics["muster_save_age_seconds"] * float64(time.Second))
	return load.Span{Start: now.Add(-age), End: now}, metrics["muster_save_bytes"], err
}

// latencies summarizes the writes that overlap a span. Failed writes count toward the next success.
func latencies(writes *load.Repeater, within load.Span) load.Summary {
	var samples []time.Duration
	for i, spans := 1, writes.Spans(); i < len(spans); i++ {
		if start := spans[i-1].End.Add(writes.Pause); spans[i].End.After(within.Start) && start.Before(within.End) {
			samples = append(samples, spans[i].End.Sub(start))
		}
	}
	return load.Summarize(samples)
}

// measureReplacement replaces a follower by a server that starts empty.
func measureReplacement(ctx context.Context, c *cluster.Cluster, writes *load.Repeater) error {
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	free, err := scratch.FreeAddresses(1)
	if err != nil {
		return err
	}
	follower := c.Servers[(slices.Index(c.Servers, leader)+1)%len(c.Servers)]
	span := load.Span{Start: time.Now()}
	empty := cluster.Node{Name: "n4", Address: free[0], Dir: filepath.Join(c.Dir, "n4"), Flags: []string{"--join", leader.Address}}
	if _, err := c.Group.Start(empty.Name, exec.Command(c.Muster, empty.Args()...)); err != nil {
		return err
	}
	replace := exec.CommandContext(ctx, c.Muster, "cluster", "replace", follower.Name, "--with", "n4", "--servers", leader.Address)
	replace.Env = append(os.Environ(), c.Env...)
	if out, err := replace.CombinedOutput(); err != nil {
		return fmt.Errorf("replace %s: %w: %s", follower.Name, err, out)
	}
	span.End = time.Now()
	if err := writes.Flow(ctx, span.End); err != nil {
		return err
	}
	during := latencies(writes, span)
	fmt.Printf("an empty server votes in place of a follower after %.1f s; writes meanwhile: p99 %.0f ms, max %.0f ms\n",
		span.Duration().Seconds(), during.P99, during.Max)
	return nil
}
