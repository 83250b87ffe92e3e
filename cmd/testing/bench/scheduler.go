package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math"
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
	forecastEvery        int
	load                 float64
	pools, trace, only   string
	assumed
}

func (cfg *schedulerConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("scheduler", flag.ExitOnError)
	f.Uint64Var(&cfg.seed, "seed", 1, "seed of the jobs")
	f.StringVar(&cfg.trace, "trace", "", "CSV file to replay in place of random jobs, with the columns "+strings.Join(columns[:], ", "))
	f.IntVar(&cfg.jobs, "jobs", 20_000, "number of random jobs; 0 replays none")
	f.IntVar(&cfg.hosts, "hosts", 0, "hosts of 8 GPUs that run the jobs (default 1000; with -trace, as many as -load implies)")
	f.Float64Var(&cfg.load, "load", 0, "GPU hours that arrive, as a multiple of those of the pool (default 1.1; with -trace, 0.9)")
	f.IntVar(&cfg.teams, "teams", defaults.teams, "number of teams, whose quotas add up to the pool; 0 sets no quotas")
	f.Float64Var(&cfg.limited, "limits", defaults.limited, "share of the jobs that have a time limit")
	f.Float64Var(&cfg.preemptible, "preemptible", defaults.preemptible, "share of the jobs that are preemptible")
	f.StringVar(&cfg.only, "only", "", "the only column to replay, such as WAIT; "+onlyForecasts+" only scores the forecasts")
	f.IntVar(&cfg.forecastEvery, "forecast-every", 20, "with -trace, forecast one in so many of the jobs that wait; 0 forecasts none")
	f.StringVar(&cfg.pools, "pools", "1000,2500,10000", "numbers of hosts, and of waiting worlds, with which decisions are timed")
	f.IntVar(&cfg.changes, "changes", 300, "timed changes of each pool; 0 or -trace times none")
	return f
}

func (cfg *schedulerConfig) run(ctx context.Context) error {
	isShare := func(x float64) bool { return x >= 0 && x <= 1 }
	switch {
	case cfg.hosts < 0 || cfg.hosts > mostHosts || cfg.load != 0 && !(cfg.load >= 0.01 && cfg.load <= 100):
		return fmt.Errorf("-hosts is %d and -load is %v: give up to %d hosts, and a load from 0.01 to 100", cfg.hosts, cfg.load, mostHosts)
	case cfg.teams < 0 || cfg.teams > 100:
		return fmt.Errorf("-teams is %d: give 0 to 100", cfg.teams)
	case cfg.forecastEvery < 0:
		return fmt.Errorf("-forecast-every is %d: give 0 or more", cfg.forecastEvery)
	case cfg.only == onlyForecasts && (cfg.trace == "" || cfg.forecastEvery == 0):
		return fmt.Errorf("-only is %s, but nothing is forecast: give -trace, and -forecast-every above 0", onlyForecasts)
	case !isShare(cfg.limited) || !isShare(cfg.preemptible):
		return fmt.Errorf("-limits is %v and -preemptible is %v: give shares from 0 to 1", cfg.limited, cfg.preemptible)
	}
	if err := cfg.printDecisions(ctx, os.Stdout); err != nil {
		return err
	}
	if err := cfg.printReplays(ctx, os.Stdout); err != nil {
		return err
	}
	return cfg.printForecasts(ctx, os.Stdout)
}

func (cfg *schedulerConfig) printDecisions(ctx context.Context, out io.Writer) error {
	if cfg.changes <= 0 || cfg.trace != "" {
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
var sizeClasses = [][2]int{{1, 1}, {2, 8}, {9, 128}, {129, mostGPUs}}

// workload returns the jobs to replay, and the size of their pool.
func (cfg *schedulerConfig) workload() (trace []job, hosts int, err error) {
	if cfg.trace == "" {
		hosts = cmp.Or(cfg.hosts, 1000)
		return cfg.newTrace(cfg.seed, cfg.jobs, hosts*gpusPerHost, cmp.Or(cfg.load, 1.1)), hosts, nil
	}
	text, err := os.ReadFile(cfg.trace)
	if err == nil {
		trace, err = parseTrace(string(text))
	}
	if err != nil {
		return nil, 0, fmt.Errorf("cannot read the trace %s: %w", cfg.trace, err)
	}
	largest := slices.MaxFunc(trace, func(a, b job) int { return a.gpus - b.gpus }).gpus
	least := (largest + gpusPerHost - 1) / gpusPerHost
	hosts = cmp.Or(cfg.hosts, max(least, int(min(math.Round(busyHosts(trace)/cmp.Or(cfg.load, 0.9)), mostHosts))))
	if hosts < least {
		return nil, 0, fmt.Errorf("-hosts is %d, and a job needs %d GPUs: give at least %d", hosts, largest, least)
	}
	cfg.complete(trace, cfg.seed, hosts*gpusPerHost)
	return trace, hosts, nil
}

func (cfg *schedulerConfig) printReplays(ctx context.Context, out io.Writer) error {
	hasJobs := cfg.jobs > 0 || cfg.trace != ""
	if !hasJobs || cfg.only == onlyForecasts {
		return nil
	}
	policies := slices.DeleteFunc(slices.Clone(policies), func(how policy) bool { return cfg.only != "" && cfg.only != how.name })
	if len(policies) == 0 {
		return fmt.Errorf("-only is %q: give the heading of a column, such as WAIT", cfg.only)
	}
	trace, hosts, err := cfg.workload()
	if err != nil {
		return err
	}
	printTrace(out, trace, hosts)
	results, rows := make([]replayed, len(policies)), [][]string{{"FIGURE"}}
	group, ctx := errgroup.WithContext(ctx)
	for i, how := range policies {
		rows[0] = append(rows[0], how.name)
		group.Go(func() (err error) {
			results[i], err = how.replay(ctx, trace, hosts, cfg.assumed)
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
		return rig.Number(100 * t.used / max(t.hours, 1e-9) / float64(hosts*gpusPerHost))
	}
	add("GPUs in use while jobs wait, %", func(r replayed) string { return percent(r.waiting) })
	for cause, name := range idleNames {
		add("idle for "+name+", %", func(r replayed) string { return percent(gpuTime{r.idle[cause], r.waiting.hours}) })
	}
	add("in use until the last arrival, %", func(r replayed) string { return percent(r.arriving) })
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
	add("wait, hours: mean, max", func(r replayed) string {
		sum := 0.0
		for _, wait := range r.waits {
			sum += wait.Hours()
		}
		return fmt.Sprintf("%.1f, %.0f", sum/float64(len(trace)), slices.Max(r.waits).Hours())
	})
	add("longest wait within the quota, minutes", func(r replayed) string { return fmt.Sprintf("%.0f", r.LongestWithin.Minutes()) })
	add("the same if it fits without borrowers", func(r replayed) string { return fmt.Sprintf("%.0f", r.LongestCovered.Minutes()) })
	add("such waits beyond the promised bound", func(r replayed) string { return fmt.Sprint(len(r.Late)) })
	add("preemptions", func(r replayed) string { return fmt.Sprint(r.preemptions) })
	add("needless preemptions", func(r replayed) string { return fmt.Sprint(len(r.Needless)) })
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

func printTrace(out io.Writer, trace []job, hosts int) {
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
	fmt.Fprintf(out, "They arrive within %.0f hours, and load %d hosts of %d GPUs to %.0f %%.\n\n",
		trace[len(trace)-1].arrives.Hours(), hosts, gpusPerHost, 100*busyHosts(trace)/float64(hosts))
}
