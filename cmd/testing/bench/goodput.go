package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"muster/cmd/testing/bench/goodput"
	"muster/cmd/testing/bench/heal"
	"muster/cmd/testing/rig"
)

// goodputConfig has the flags of "make bench-goodput".
type goodputConfig struct {
	seed            uint64
	faults, stretch int
	rounds          int
	hangAfter       time.Duration
}

func (c *goodputConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("goodput", flag.ExitOnError)
	f.Uint64Var(&c.seed, "seed", 1, "seed of the plan")
	f.IntVar(&c.faults, "faults", 6, "number of faults; each third is a hang")
	f.IntVar(&c.stretch, "stretch", 400, "steps of 100 ms for each fault")
	f.DurationVar(&c.hangAfter, "hang-after", 10*time.Second, "limit for a hang")
	f.IntVar(&c.rounds, "rounds", 3, "runs with and without --watch-collectives, for its cost")
	return f
}

func (c *goodputConfig) run(ctx context.Context) error {
	if c.faults < 1 || c.stretch < 2 {
		return errors.New("the plan is too short: give at least -faults 1 and -stretch 2")
	}
	torch := heal.TorchVersion(ctx)
	if torch == "" {
		return errors.New("python3 has no torch; install it, or install micromamba and run make bench-goodput")
	}
	plan := goodput.NewPlan(c.seed, c.faults, c.stretch, c.hangAfter)
	fmt.Printf("torch %s; seed %d: %+v\n", torch, c.seed, plan)
	ours, account, err := goodput.Muster(ctx, muster, plan)
	if err != nil {
		return fmt.Errorf("train under Muster: %w", err)
	}
	theirs, err := goodput.Torchrun(ctx, plan)
	if err != nil {
		return fmt.Errorf("train under torchrun: %w", err)
	}
	lost := func(r goodput.Result) float64 { return r.Whole - r.Useful }
	share := func(r goodput.Result) float64 { return 100 * r.Useful / r.Whole }
	row := func(name string, r goodput.Result) []string {
		cells := []string{name, fmt.Sprint(r.Attempts)}
		for _, figure := range []float64{r.Whole, r.Useful, share(r), lost(r), r.FirstStart, r.Repeated, r.Load} {
			cells = append(cells, fmt.Sprintf("%.1f", figure))
		}
		return cells
	}
	rig.Table(os.Stdout, [][]string{
		{"LAUNCHER, s", "ATTEMPTS", "WHOLE", "USEFUL", "USEFUL %", "LOST", "FIRST START", "REPEATED", "LOAD"},
		row("Muster", ours),
		row("torchrun", theirs),
	})
	claimed := 100 * float64(account.GetProductiveMs()) / float64(account.GetTotalMs())
	fmt.Printf("Muster loses %.2f times as much as torchrun (aim: at most 0.5)\n", lost(ours)/lost(theirs))
	fmt.Printf("its account has %.1f %% productive, %+.1f points from the measurement (aim: within 2)\n%v\n",
		claimed, claimed-share(ours), account)
	return c.timeWatching(ctx)
}

// timeWatching prints the cost of a step with and without --watch-collectives, measured in turn.
func (c *goodputConfig) timeWatching(ctx context.Context) error {
	rows := [][]string{{"A STEP, ms", "PLAIN", "WATCHED", "PROCESSOR, PLAIN", "PROCESSOR, WATCHED"}}
	ms := func(seconds float64) string { return fmt.Sprintf("%.2f", 1000*seconds) }
	for round := range c.rounds {
		plain, err := goodput.TimeStep(ctx, muster, false)
		if err != nil {
			return fmt.Errorf("time plain steps: %w", err)
		}
		watched, err := goodput.TimeStep(ctx, muster, true)
		if err != nil {
			return fmt.Errorf("time watched steps: %w", err)
		}
		rows = append(rows, []string{
			fmt.Sprint("round ", round+1), ms(plain.Duration), ms(watched.Duration), ms(plain.Processor), ms(watched.Processor),
		})
	}
	rig.Table(os.Stdout, rows)
	fmt.Println("aim: watching adds at most 1 ms")
	return nil
}
