package simulation

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
)

var (
	seedsFlag = flag.String("seeds", "1-2", "a range such as 1-100 or 7-7, or a number of fresh seeds")
	only      = flag.String("faults", "", "keep only the faults with these numbers, such as 2,5; \"none\" keeps none")
	having    = flag.String("having", "", "skip the seeds without a fault whose kind has this text; or \"greedy\", \"gpus\" or \"pulls\"")
	workers   = flag.Int("workers", runtime.NumCPU(), "runs at a time")
	budget    = flag.Duration("budget", 0, "begin no run after this time")
	shrinks   = flag.Int("shrink", 1, "shrink the plans of this many failures")
	timelines = flag.String("timelines", "", "write the whole timeline of each failure to this directory")
	guarded   = flag.Bool("guarded", false, "fail with too few seeds to demand the rare situations")
	expected  = flag.String("expect", "", "for mutants: pass as soon as one of these checks fails, and only then")
)

// onlyGreedy, as the value of -having, keeps only the run of greedy users of each fourth seed.
const onlyGreedy = "greedy"

func skipsUsualPlans() bool {
	return *having == onlyGreedy || *having == onlyGPUs || *having == onlyPulls
}

// manySeeds is the number of seeds that must reach all required situations.
const manySeeds = 100

// TestSeeds runs the simulation. "make sim" runs it with more seeds.
func TestSeeds(t *testing.T) {
	if *isChild {
		actAsChild(t)
	}
	first, count, err := parseSeeds(*seedsFlag)
	require.NoError(t, err)
	fmt.Printf("seeds %d to %d\n", first, first+count-1)
	var sum summary
	began, seeds := time.Now(), make(chan uint64)
	var running sync.WaitGroup
	for range *workers {
		running.Go(func() {
			for seed := range seeds {
				if seed%4 == 1 && (*having == "" || *having == onlyGreedy) {
					p := keepFaults(newGreedyPlan(seed), *only)
					sum.add(p, runPlan(p))
				}
				if seed%4 == 2 && (*having == "" || *having == onlyGPUs) {
					p := keepFaults(newGPUPlan(seed), *only)
					sum.add(p, runPlan(p))
				}
				if (seed%50 == 11 && *having == "") || *having == onlyPulls {
					p := keepFaults(newPullPlan(seed), *only)
					sum.add(p, runPlan(p))
				}
				p := keepFaults(newPlan(seed), *only)
				if *having == "" || slices.ContainsFunc(p.Faults, func(f fault) bool { return strings.Contains(f.Kind, *having) }) {
					sum.add(p, runPlan(p))
				}
			}
		})
	}
	for i := uint64(0); i < count && (*budget == 0 || time.Since(began) < *budget) && sum.catcher() == nil; i++ {
		seeds <- first + i
	}
	close(seeds)
	running.Wait()
	if *expected != "" {
		caught := sum.catcher()
		require.NotNil(t, caught, "no seed fails one of the checks %s", *expected)
		fmt.Printf("caught by seed %d: %v\n", caught.plan.Seed, caught.violation)
		return
	}
	fmt.Print(sum.String())
	for i, f := range sum.failures {
		t.Errorf("seed %d: %v\n%s", f.plan.Seed, f.violation, lastLines(f.timeline))
		if i < *shrinks {
			fmt.Print(explain(f.plan, f.violation.Check, runPlan))
		}
	}
	if *guarded && sum.runs < manySeeds {
		t.Errorf("only %d seeds have run: the rare situations are demanded from %d on; run that many", sum.runs, manySeeds)
	}
	for _, situation := range required {
		if sum.runs >= manySeeds && !skipsUsualPlans() && sum.reached[situation] == 0 {
			t.Errorf("no seed has reached the situation %q", situation)
		}
	}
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

// keepFaults takes the value of -faults.
func keepFaults(p plan, numbers string) plan {
	if numbers != "" {
		p.Faults = slices.DeleteFunc(p.Faults, func(f fault) bool { return !slices.Contains(strings.Split(numbers, ","), strconv.Itoa(f.Number)) })
	}
	return p
}

type failure struct {
	plan      plan
	violation workload.Violation
	timeline  string
}

// lastLines shortens a timeline for the end of the output. A failure may not occur again, and a CI
// may keep neither its file nor the earlier output.
func lastLines(timeline string) string {
	const most = 12
	lines := slices.Collect(strings.Lines(timeline))
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, "VIOLATION ") })
	return strings.Join(lines[max(0, len(lines)-most):], "")
}

// summary is that of some runs. Safe for concurrent use.
type summary struct {
	mu              sync.Mutex
	runs            int
	simulated, used time.Duration
	reached         map[workload.Situation]int // by how many runs
	failures        []failure
	caught          *failure // the first one that -expect names
}

func (s *summary) add(p plan, r result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isUsual := !p.Greedy && !p.GPUs && !p.Pulls; isUsual || skipsUsualPlans() {
		s.runs++
	}
	if s.reached == nil {
		s.reached = map[workload.Situation]int{}
	}
	s.simulated, s.used = s.simulated+r.Simulated, s.used+r.Used
	for situation := range r.Reached {
		s.reached[situation]++
	}
	if *logs {
		fmt.Print(r.WholeTimeline)
	}
	for _, v := range r.Violations {
		if s.caught == nil && slices.Contains(strings.Split(*expected, ","), string(v.Check)) {
			s.caught = &failure{plan: p, violation: v}
		}
	}
	if r.failed() {
		s.failures = append(s.failures, failure{p, r.Violations[0], r.Timeline})
		fmt.Printf("seed %d fails: %v\n", p.Seed, r.Violations[0])
	}
	if r.failed() && *expected == "" {
		fmt.Println(r.Timeline + keepTimeline(p.Seed, r))
	}
}

// keepTimeline stores the whole timeline of a failure, which may not occur again. It returns a line
// that says where.
func keepTimeline(seed uint64, r result) string {
	if *timelines == "" {
		return ""
	}
	path, text := filepath.Join(*timelines, fmt.Sprint(seed, ".txt")), r.WholeTimeline
	for _, v := range r.Violations {
		text += fmt.Sprintln("VIOLATION", v)
	}
	if err := errors.Join(os.MkdirAll(*timelines, 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		return fmt.Sprintln("cannot keep the whole timeline:", err)
	}
	return fmt.Sprintln("the whole timeline is in", path)
}

func (s *summary) catcher() *failure {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.caught
}

func (s *summary) String() string {
	var text strings.Builder
	situations := slices.Concat(required, slices.Collect(maps.Keys(s.reached)))
	slices.Sort(situations)
	for _, situation := range slices.Compact(situations) {
		fmt.Fprintf(&text, "%6d  %s\n", s.reached[situation], situation)
	}
	fmt.Fprintf(&text, "%d of %d seeds fail; %v simulated in %v of processor time: %.0f times real speed\n",
		len(s.failures), s.runs, s.simulated.Round(time.Second), s.used.Round(time.Second), s.simulated.Seconds()/s.used.Seconds())
	return text.String()
}
