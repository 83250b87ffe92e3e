package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
)

// compareConfig is for the comparison of loads with etcd.
type compareConfig struct {
	rounds   int
	duration time.Duration
	only     string // a pattern for the names of the loads
}

// benchmark is a load on Muster, with the loads on etcd that compare to it.
type benchmark struct {
	name    string
	callers int
	measure func(*members.Client, context.Context, load.Callers) (load.Result, error)
	etcd    []string
	// alsoOpen compares its rate with that without TLS.
	alsoOpen bool
}

var benchmarks = []benchmark{
	{"joins", 256, (*members.Client).Joins, []string{"grant", "grant-put"}, true},
	{"lone join", 1, (*members.Client).Joins, []string{"put"}, false},
	{"reports, 64 per message", 256, members.Reports(64, 64), []string{"keepalive"}, true},
	{"reports, 1 per message", 256, members.Reports(16, 1), nil, false},
	{"watch", 1, (*members.Client).WatchLeader, []string{"watch"}, false},
	{"watch, follower", 1, (*members.Client).WatchFollowers, nil, false},
}

// rate and latency are the figures that are compared.
func rate(r load.Result) float64    { return r.PerSecond }
func latency(r load.Result) float64 { return r.P50 }

// comparisons are the rows of the table.
var comparisons = []struct {
	name, muster, etcd string
	figure             func(load.Result) float64
}{
	{"joins/s : lease grants/s", "joins", "grant", rate},
	{"joins/s : grants with a key/s", "joins", "grant-put", rate},
	{"lone join : put, ms", "lone join", "put", latency},
	{"reports/s, 64 per message : keepalives/s", "reports, 64 per message", "keepalive", rate},
	{"reports/s, 1 per message : keepalives/s", "reports, 1 per message", "keepalive", rate},
	{"change until its event arrives, ms", "watch", "watch", latency},
	{"the same at a follower, ms", "watch, follower", "watch", latency},
}

var logStores = []string{"boltdb", "wal"}

// openStore is the first of them in an open cluster.
const openStore = "boltdb --insecure"

// run measures all benchmarks in turn, round by round, and prints the medians.
func (c *compareConfig) run(ctx context.Context) error {
	only, err := regexp.Compile(c.only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	results := map[string][]load.Result{} // by name, one per round
	measure := func(name string, run func() (load.Result, error)) error {
		if !only.MatchString(name) {
			return nil
		}
		result, err := run()
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Fprintf(os.Stderr, "%s: %.0f/s, p50 %.2f ms, %.1f µs of CPU each\n", name, result.PerSecond, result.P50, result.CPU)
		results[name] = append(results[name], result)
		return nil
	}
	for range c.rounds {
		for _, b := range benchmarks {
			stores := logStores
			if b.alsoOpen {
				stores = append([]string{openStore}, stores...)
			}
			for _, store := range stores {
				if err := measure(b.name+", "+store, func() (load.Result, error) { return c.muster(ctx, muster, b, store) }); err != nil {
					return err
				}
			}
			for _, name := range b.etcd {
				err := measure("etcd "+name, func() (result load.Result, err error) {
					err = runJSON(ctx, &result, etcd, "-callers", strconv.Itoa(b.callers), "-duration", c.duration.String(), name)
					return result, err
				})
				if err != nil {
					return err
				}
			}
		}
	}
	if len(results) == 0 {
		return fmt.Errorf("-only %q matches no load: try 'joins, boltdb$|etcd grant$'", c.only)
	}
	rows := [][]string{{"MUSTER : ETCD", "LOG", "MUSTER", "ETCD", "RATIO", "CPU µs", "ETCD CPU µs"}}
	for _, row := range comparisons {
		for _, store := range logStores {
			ours, theirs := results[row.muster+", "+store], results["etcd "+row.etcd]
			if len(ours) == 0 || len(theirs) == 0 {
				continue
			}
			cpu := func(r load.Result) float64 { return r.CPU }
			rows = append(rows, []string{
				row.name, store, rig.Number(median(ours, row.figure)), rig.Number(median(theirs, row.figure)),
				rig.Number(medianRatio(ours, theirs, row.figure)), rig.Number(median(ours, cpu)), rig.Number(median(theirs, cpu)),
			})
		}
	}
	rig.Table(os.Stdout, rows)
	rows = [][]string{{"PER SECOND", "TLS", "OPEN", "RATIO"}}
	for _, b := range benchmarks {
		if secured, open := results[b.name+", "+logStores[0]], results[b.name+", "+openStore]; len(secured) > 0 && len(open) > 0 {
			rows = append(rows, []string{b.name, rig.Number(median(secured, rate)), rig.Number(median(open, rate)), rig.Number(medianRatio(secured, open, rate))})
		}
	}
	fmt.Println()
	rig.Table(os.Stdout, rows)
	return nil
}

// muster runs a benchmark on three new servers.
func (c *compareConfig) muster(ctx context.Context, binary string, b benchmark, store string) (result load.Result, err error) {
	flags := strings.Fields("--log-store " + store)
	err = onClusterOf(ctx, binary, 10*time.Minute, flags, func(ctx context.Context, servers *cluster.Cluster, m *members.Client) error {
		result, err = b.measure(m, ctx, load.Callers{Number: b.callers, Duration: c.duration, CPU: func(ctx context.Context) (float64, error) {
			usage, err := rig.ReadUsage(ctx, servers.URLs()...)
			return usage.CPU, err
		}})
		return err
	})
	return result, err
}

// median returns the median of a figure, the greater of two in the middle.
func median[T any](values []T, figure func(T) float64) float64 {
	var figures []float64
	for _, v := range values {
		figures = append(figures, figure(v))
	}
	slices.Sort(figures)
	return figures[len(figures)/2]
}

// medianRatio returns the median of a figure's ratios in the same round.
func medianRatio[T any](a, b []T, figure func(T) float64) float64 {
	var ratios []float64
	for i := range a {
		ratios = append(ratios, figure(a[i])/figure(b[i]))
	}
	return median(ratios, func(v float64) float64 { return v })
}
