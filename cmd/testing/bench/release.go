package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/bench/failover"
	"muster/cmd/testing/bench/heal"
	"muster/cmd/testing/rig"
)

// releaseConfig is for the comparison of this tree with a release. The speed of a machine changes
// from hour to hour, so only figures of the same minute compare.
type releaseConfig struct {
	release, tree string // binaries
	only          string
	rounds        int
}

func (cfg *releaseConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("release", flag.ExitOnError)
	f.StringVar(&cfg.release, "release", "", "binary of the release")
	f.StringVar(&cfg.tree, "tree", muster, "binary to compare with it")
	f.IntVar(&cfg.rounds, "rounds", 3, "number of rounds; the result is the median")
	f.StringVar(&cfg.only, "only", "", "rows to measure, separated by commas: kill, joins, reports, rank, standby, array, thousand")
	return f
}

// releaseRow is one figure of the comparison.
type releaseRow struct {
	name, title string
	isRate      bool // more is better
	measure     func(ctx context.Context, binary string) (float64, error)
}

// releaseRows ends with those that leave many files, see jobsConfig.stateDirs.
func releaseRows(stateDirs string) []releaseRow {
	return []releaseRow{
		{"kill", "the leader is killed: pause, ms", false, func(ctx context.Context, binary string) (float64, error) {
			var r failover.Result // of the binary's own client, which has to find the next leader
			err := runJSON(ctx, &r, binary, strings.Fields("bench failover --output json --mode kill --trials 9")...)
			return r.P50, errors.Join(err, r.Err())
		}},
		{"joins", "joins/s", true, rateOfLoad("joins")},
		{"reports", "reports/s, 64 per message", true, rateOfLoad("reports, 64 per message")},
		{"rank", "a rank of 8 is killed, ms", false, timeToHeal(heal.Rank, 50)},
		{"standby", "a rank of a training with --standby is killed, ms", false, timeToHeal(heal.TrainingStandby, 3)},
		{"array", "tasks of an array/s", true, func(ctx context.Context, binary string) (float64, error) {
			jobs := jobsConfig{stateDirs: stateDirs}
			const tasks = 2000
			spent, err := jobs.measure(ctx, launcher{run: jobs.onPool(binary, runArray)}, tasks)
			return spent.rate(tasks), err
		}},
		{"thousand", "a rank of 1,000 is killed, ms", false, timeToHeal(heal.Thousand, 3)},
	}
}

func rateOfLoad(name string) func(context.Context, string) (float64, error) {
	b := benchmarks[slices.IndexFunc(benchmarks, func(b benchmark) bool { return b.name == name })]
	return func(ctx context.Context, binary string) (float64, error) {
		r, err := (&compareConfig{duration: 2 * time.Second}).muster(ctx, binary, b, logStores[0])
		return r.PerSecond, err
	}
}

func timeToHeal(measure func(context.Context, string, int) (heal.Result, error), kills int) func(context.Context, string) (float64, error) {
	return func(ctx context.Context, binary string) (float64, error) {
		r, err := measure(ctx, binary, kills)
		return r.P50, err
	}
}

func (cfg *releaseConfig) run(ctx context.Context) error {
	if cfg.release == "" || cfg.rounds < 1 {
		return errors.New("nothing to compare: check -release and -rounds")
	}
	stateDirs, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(stateDirs)
	return cfg.compare(ctx, os.Stdout, releaseRows(stateDirs))
}

// compare prints the table. A row that fails does not cost the others.
func (cfg *releaseConfig) compare(ctx context.Context, out io.Writer, rows []releaseRow) (failed error) {
	only := strings.FieldsFunc(cfg.only, func(r rune) bool { return r == ',' })
	for _, name := range only {
		if !slices.ContainsFunc(rows, func(row releaseRow) bool { return row.name == name }) {
			return fmt.Errorf("-only: there is no row %q; -h lists them", name)
		}
	}
	table := [][]string{{"ABOVE 1 IS BETTER", "RELEASE", "TREE", "RATIO", "LOWEST", "HIGHEST"}}
	for _, row := range rows {
		if len(only) > 0 && !slices.Contains(only, row.name) || ctx.Err() != nil {
			continue
		}
		if row.name == "standby" && heal.TorchVersion(ctx) == "" {
			fmt.Fprintln(os.Stderr, "standby is left out: python3 has no torch (Debian: python3-torch)")
		} else if cells, err := cfg.measureInTurn(ctx, row); err != nil {
			failed = errors.Join(failed, err)
		} else {
			table = append(table, cells)
		}
	}
	rig.Table(out, table)
	return failed
}

// measureInTurn returns a line of the table. The binaries take turns to begin, since the first one
// leaves the disk and the caches changed.
func (cfg *releaseConfig) measureInTurn(ctx context.Context, row releaseRow) ([]string, error) {
	var figures [2][]float64
	var ratios []float64
	binaries := [2]string{cfg.release, cfg.tree}
	for round := range cfg.rounds {
		for _, i := range []int{round % 2, 1 - round%2} {
			figure, err := row.measure(ctx, binaries[i])
			if err != nil {
				return nil, fmt.Errorf("%s with %s: %w", row.name, binaries[i], err)
			}
			figures[i] = append(figures[i], figure)
		}
		release, tree := figures[0][round], figures[1][round]
		fmt.Fprintf(os.Stderr, "%s: release %s, tree %s\n", row.title, rig.Number(release), rig.Number(tree))
		if row.isRate {
			ratios = append(ratios, tree/release)
		} else {
			ratios = append(ratios, release/tree)
		}
	}
	middle := func(values []float64) string { return rig.Number(median(values, func(v float64) float64 { return v })) }
	return []string{
		row.title, middle(figures[0]), middle(figures[1]), middle(ratios), rig.Number(slices.Min(ratios)), rig.Number(slices.Max(ratios)),
	}, nil
}
