package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
	"muster/cmd/testing/replay"
)

var (
	seedsFlag = flag.String("seeds", "1-2", "a range such as 1-100 or 7-7, or a number of fresh seeds")
	only      = flag.String("faults", "", "keep only the faults with these numbers, such as 2,5; \"none\" keeps none")
	having    = flag.String("having", "", "skip the seeds without a fault whose kind has this text; or usual, greedy, gpus, pulls, holds, cuts or batch")
	twice     = flag.Uint64("twice", 0, "run one in this many seeds twice, and compare the timelines")
	workers   = flag.Int("workers", runtime.NumCPU(), "runs at a time")
	budget    = flag.Duration("budget", 0, "begin no run after this time")
	shrinks   = flag.Int("shrink", 1, "shrink the plans of this many failures")
	timelines = flag.String("timelines", "", "write the whole timeline of each failure to this directory")
	guarded   = flag.Bool("guarded", false, "demand the rare situations, however few seeds have run")
	enough    = flag.Uint64("enough", 0, "stop after this many seeds, or as soon afterwards as all rare situations are reached")
	expected  = flag.String("expect", "", "for mutants: pass as soon as one of these checks fails, and only then")
)

// manySeeds is the number of seeds that must reach all required situations.
const manySeeds = 100

// TestSeeds runs the simulation. "make sim" runs it with more seeds.
func TestSeeds(t *testing.T) {
	if *isChild {
		actAsChild(t)
	}
	replay.Announce(t, *twice > 0)
	first, count, err := parseSeeds(*seedsFlag)
	require.NoError(t, err)
	kept, err := parseFaults(*only)
	require.NoError(t, err)
	require.Positive(t, *workers, "give at least one worker")
	fmt.Printf("seeds %d to %d\n", first, first+count-1)
	sum := runSeeds(first, count, kept)
	require.Positive(t, sum.seeds, "none of these seeds has a plan for -having %q", *having)
	if *expected != "" {
		caught := sum.catcher()
		require.NotNil(t, caught, "no seed fails one of the checks %s", *expected)
		fmt.Printf("caught by %v: %v\n", caught.plan, caught.violation)
		return
	}
	fmt.Print(sum.String())
	for i, f := range sum.failures {
		if i < *shrinks && replay.IsApplied() && f.violation.Check != repeats {
			fmt.Printf("shrinking %v, which takes minutes\n", f.plan)
			fmt.Print(explain(f.plan, f.violation.Check, runPlan))
		}
		t.Errorf("%v: %v\n%s%s", f.plan, f.violation, lastLines(f.timeline), f.howToRepeat())
	}
	if *guarded || sum.usualPlans >= manySeeds {
		for _, situation := range sum.missed() {
			t.Errorf("none of %d seeds has reached the situation %q", sum.seeds, situation)
		}
	}
}

// runSeeds takes the result of parseFaults.
func runSeeds(first, count uint64, kept []int) *summary {
	sum := &summary{reached: map[workload.Situation]int{}}
	began, seeds := time.Now(), make(chan uint64)
	var running sync.WaitGroup
	for range *workers {
		running.Go(func() {
			for seed := range seeds {
				runSeed(seed, kept, replay.IsSampled(seed-first, *twice), sum)
			}
		})
	}
	for i := range count {
		isLate := *budget > 0 && time.Since(began) > *budget
		isEnough := *enough > 0 && i >= *enough && len(sum.missed()) == 0
		if isLate || isEnough || sum.catcher() != nil {
			break
		}
		seeds <- first + i
	}
	close(seeds)
	running.Wait()
	return sum
}

func runSeed(seed uint64, kept []int, runsTwice bool, sum *summary) {
	run := runPlan
	if runsTwice {
		run = runTwice
	}
	plans := plansOf(seed, *having)
	for _, p := range plans {
		if kept != nil {
			p = p.keeping(kept)
		}
		sum.add(p, run(p))
	}
	if len(plans) > 0 {
		sum.countSeed(runsTwice)
	}
}

// plansOf takes the value of -having. Without it, only some seeds get the special variants.
func plansOf(seed uint64, having string) (plans []plan) {
	offer := func(p plan, isItsTurn bool) {
		isWanted := variant(having) == p.Variant || (having == "" && isItsTurn)
		if isWanted {
			plans = append(plans, p)
		}
	}
	offer(newGreedyPlan(seed), seed%4 == 1)
	offer(newGPUPlan(seed), seed%4 == 2)
	offer(newPullPlan(seed), seed%50 == 11)
	offer(newBatchPlan(seed), seed%4 == 0)
	offer(newAllocationPlan(seed), seed%8 == 7)
	offer(newHoldPlan(seed), seed%8 == 3)
	cut := newCutPlan(seed)
	offer(cut, seed%4 == 3)
	if having != "" && slices.ContainsFunc(cut.Faults, func(f fault) bool { return f.Kind == having }) {
		plans = append(plans, cut)
	}
	usual := newPlan(seed)
	hasFault := slices.ContainsFunc(usual.Faults, func(f fault) bool { return strings.Contains(f.Kind, having) })
	if hasFault || variant(having) == usualPlan {
		plans = append(plans, usual)
	}
	return plans
}

func parseSeeds(text string) (first, count uint64, err error) {
	from, to, isRange := strings.Cut(text, "-")
	first, err = strconv.ParseUint(from, 10, 63)
	if err == nil && !isRange && first > 0 {
		return rand.Uint64N(1e12), first, nil
	}
	last, lastErr := strconv.ParseUint(to, 10, 63)
	if err != nil || lastErr != nil || last < first {
		return 0, 0, fmt.Errorf("seeds %q: give a range such as 1-100 or 7-7, or a number of fresh seeds", text)
	}
	return first, last - first + 1, nil
}

// parseFaults takes the value of -faults. It returns nil for all faults.
func parseFaults(text string) (numbers []int, _ error) {
	if text == "none" {
		return []int{}, nil
	}
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' }) {
		number, err := strconv.Atoi(word)
		if err != nil {
			return nil, fmt.Errorf("faults %q: give numbers such as 2,5, or none", text)
		}
		numbers = append(numbers, number)
	}
	return numbers, nil
}
