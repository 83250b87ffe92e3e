package simulation

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	"muster/cmd/testing/replay"
)

type failure struct {
	plan      plan
	violation workload.Violation
	timeline  string
}

func (f failure) howToRepeat() string {
	switch {
	case !replay.IsApplied():
		return "a run on the real runtime cannot be repeated; search with: make sim SEEDS=300"
	case f.violation.Check == repeats:
		return f.plan.command("-twice 1")
	}
	return f.plan.command("-shrink 1")
}

// lastLines shortens a timeline for the end of the output, which may be all that a CI keeps.
func lastLines(timeline string) string {
	const most = 12
	lines := slices.Collect(strings.Lines(timeline))
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, "VIOLATION ") })
	return strings.Join(lines[max(0, len(lines)-most):], "")
}

// summary is that of some runs. Safe for concurrent use.
type summary struct {
	mu              sync.Mutex
	seeds           int
	compared        int // seeds that have run twice
	usualPlans      int
	simulated, used time.Duration
	reached         map[workload.Situation]int // by how many runs
	failures        []failure
	caught          *failure // the first one that -expect names
}

func (s *summary) add(p plan, r result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.Variant == usualPlan {
		s.usualPlans++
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
		fmt.Printf("%v fails: %v\n", p, r.Violations[0])
	}
	if r.failed() && *expected == "" {
		fmt.Println(r.Timeline + keepTimeline(p, r) + s.failures[len(s.failures)-1].howToRepeat())
	}
}

// countSeed also shows the progress of a long run.
func (s *summary) countSeed(hasRunTwice bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seeds++
	if hasRunTwice {
		s.compared++
	}
	if s.seeds%manySeeds == 0 {
		fmt.Printf("%d seeds have run, with %d failures\n", s.seeds, len(s.failures))
	}
}

// keepTimeline stores the whole timeline of a failure. It returns a line that says where.
func keepTimeline(p plan, r result) string {
	if *timelines == "" {
		return ""
	}
	path := filepath.Join(*timelines, fmt.Sprintf("%d-%s.txt", p.Seed, p.Variant))
	if err := errors.Join(os.MkdirAll(*timelines, 0o755), os.WriteFile(path, []byte(r.WholeTimeline), 0o644)); err != nil {
		return fmt.Sprintln("cannot keep the whole timeline:", err)
	}
	return fmt.Sprintln("the whole timeline is in", path)
}

// missed returns the required situations that no run has reached.
func (s *summary) missed() []workload.Situation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(required), func(situation workload.Situation) bool { return s.reached[situation] > 0 })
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
	fmt.Fprintf(&text, "%d failures in %d seeds, of which %d ran twice\n", len(s.failures), s.seeds, s.compared)
	fmt.Fprintf(&text, "%v simulated in %v of processor time: %.0f times real speed\n",
		s.simulated.Round(time.Second), s.used.Round(time.Second), s.simulated.Seconds()/s.used.Seconds())
	return text.String()
}
