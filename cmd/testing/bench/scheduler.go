package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/load"
	"muster/cmd/testing/rig"
)

// schedulerConfig is for the measurement of the scheduler, which needs no servers.
type schedulerConfig struct {
	seed                 uint64
	jobs, hosts, changes int
	load                 float64
	pools                string
}

func (cfg *schedulerConfig) run(ctx context.Context) error {
	if err := cfg.printDecisions(ctx, os.Stdout); err != nil {
		return err
	}
	return cfg.printReplays(ctx, os.Stdout)
}

func (cfg *schedulerConfig) printDecisions(ctx context.Context, out io.Writer) error {
	if cfg.changes <= 0 {
		return nil
	}
	rows := [][]string{{"HOSTS AND WAITING WORLDS", "A PLAN: P50 MS", "P99 MS", "ALL PLANS AFTER A CHANGE: P50 MS", "P99 MS"}}
	for size := range strings.SplitSeq(cfg.pools, ",") {
		hosts, err := strconv.Atoi(size)
		if err != nil || hosts < 10 {
			return fmt.Errorf("-pools has %q: give numbers from 10 on, with commas between them", size)
		}
		took, err := measureDecisions(ctx, cfg.seed, hosts, cfg.changes)
		if err != nil {
			return err
		}
		plans, changes := load.Summarize(took.plans), load.Summarize(took.changes)
		rows = append(rows, []string{size, rig.Number(plans.P50), rig.Number(plans.P99), rig.Number(changes.P50), rig.Number(changes.P99)})
	}
	rig.Table(out, rows)
	fmt.Fprintln(out)
	return nil
}

// sizeClasses are the least and the most GPUs of the jobs whose waits share a row.
var sizeClasses = [][2]int{{1, 1}, {2, 8}, {16, 128}, {256, 1024}}

func (cfg *schedulerConfig) printReplays(ctx context.Context, out io.Writer) error {
	if cfg.jobs <= 0 {
		return nil
	}
	if cfg.hosts < 10 || cfg.load <= 0 {
		return fmt.Errorf("-hosts is %d and -load is %v: give at least 10 hosts, and a load above 0", cfg.hosts, cfg.load)
	}
	trace := newTrace(cfg.seed, cfg.jobs, cfg.hosts*gpusPerHost, cfg.load)
	printTrace(out, trace)
	results, rows := make([]replayed, len(policies)), [][]string{{"FIGURE"}}
	group, ctx := errgroup.WithContext(ctx)
	for i, how := range policies {
		rows[0] = append(rows[0], how.name)
		group.Go(func() (err error) {
			results[i], err = how.replay(ctx, trace, cfg.hosts)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	add := func(name string, figure func(replayed) string) {
		row := []string{name}
		for _, r := range results {
			row = append(row, figure(r))
		}
		rows = append(rows, row)
	}
	percent := func(t gpuTime) string {
		return rig.Number(100 * t.used / max(t.hours, 1e-9) / float64(cfg.hosts*gpusPerHost))
	}
	add("GPUs in use while jobs wait, %", func(r replayed) string { return percent(r.waiting) })
	add("the same until the last arrival, %", func(r replayed) string { return percent(r.arriving) })
	add("hours until the last job has ended", func(r replayed) string { return rig.Number(r.took.Hours()) })
	for _, class := range sizeClasses {
		add(fmt.Sprintf("wait with %s GPUs, minutes: p50, p99, max", printClass(class)), func(r replayed) string {
			var waits []time.Duration
			for i, j := range trace {
				if j.gpus >= class[0] && j.gpus <= class[1] {
					waits = append(waits, r.waits[i])
				}
			}
			const ms = float64(time.Minute / time.Millisecond)
			s := load.Summarize(waits)
			return fmt.Sprintf("%.0f, %.0f, %.0f", s.P50/ms, s.P99/ms, s.Max/ms)
		})
	}
	add("preemptions", func(r replayed) string { return fmt.Sprint(r.preemptions) })
	add("GPU hours lost since the last save", func(r replayed) string { return fmt.Sprintf("%.0f", r.lost) })
	add("GPU hours to load that save", func(r replayed) string { return fmt.Sprintf("%.0f", r.loading) })
	add("jobs that reached their limit", func(r replayed) string { return fmt.Sprint(len(trace) - r.completed) })
	rig.Table(out, rows)
	return nil
}

func printClass(class [2]int) string {
	if class[0] == class[1] {
		return fmt.Sprint(class[0])
	}
	return fmt.Sprintf("%d to %d", class[0], class[1])
}

func printTrace(out io.Writer, trace []job) {
	rows := [][]string{{"GPUS", "JOBS", "GPU HOURS"}}
	for _, class := range sizeClasses {
		jobs := slices.DeleteFunc(slices.Clone(trace), func(j job) bool { return j.gpus < class[0] || j.gpus > class[1] })
		hours := 0.0
		for _, j := range jobs {
			hours += float64(j.gpus) * j.work.Hours()
		}
		rows = append(rows, []string{printClass(class), fmt.Sprint(len(jobs)), rig.Number(hours)})
	}
	rig.Table(out, rows)
	fmt.Fprintf(out, "They arrive within %.0f hours.\n\n", trace[len(trace)-1].arrives.Hours())
}
