package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
)

const (
	// repeats is how often a plan runs to measure how often it fails.
	repeats = 10
	// maxShrinkRuns bounds the time of shrinking.
	maxShrinkRuns = 80
)

// explain shrinks a plan that has failed a check, and reports how often both plans fail it again.
func explain(p plan, check workload.Check, run func(plan) result) string {
	var last result
	fails := func(p plan) bool {
		r := run(p)
		same := r.fails(check)
		if same {
			last = r
		}
		return same
	}
	count := func(p plan) (failures int) {
		for range repeats {
			if fails(p) {
				failures++
			}
		}
		return failures
	}
	again := count(p)
	text := fmt.Sprintf("\nseed %d fails again in %d of %d runs\n", p.Seed, again, repeats)
	if again == 0 {
		return text + fmt.Sprintf("repeat it with: make sim SEEDS=%d-%[1]d\n", p.Seed)
	}
	small := shrink(p, (repeats+again-1)/again, fails)
	text += fmt.Sprintf("with %d of its %d faults, it fails in %d of %d runs:\n", len(small.Faults), len(p.Faults), count(small), repeats)
	var numbers []string
	for _, f := range small.Faults {
		text, numbers = text+"  "+f.String()+"\n", append(numbers, strconv.Itoa(f.Number))
	}
	return text + last.Timeline + fmt.Sprintf("repeat it with: make sim SEEDS=%d-%[1]d SIM='-faults %s -logs -shrink 0'\n",
		p.Seed, cmp.Or(strings.Join(numbers, ","), "none"))
}

// shrink removes ever shorter stretches of faults, as long as one of some tries still fails.
func shrink(p plan, tries int, fails func(plan) bool) plan {
	left := maxShrinkRuns
	stillFails := func(p plan) bool {
		for range min(tries, left) {
			if left--; fails(p) {
				return true
			}
		}
		return false
	}
	for length := len(p.Faults); length > 0; length /= 2 {
		for i := 0; i < len(p.Faults); {
			smaller := plan{p.Seed, slices.Delete(slices.Clone(p.Faults), i, min(i+length, len(p.Faults))), p.Greedy, p.GPUs, p.Pulls}
			if stillFails(smaller) {
				p = smaller
			} else {
				i += length
			}
		}
	}
	return p
}

func TestExplain_ShrinksAPlanThatFailsAtTimes(t *testing.T) {
	p, runs := plan{Seed: 7}, 0
	for i := range 16 {
		p.Faults = append(p.Faults, fault{Number: i, Kind: "a fault"})
	}
	text := explain(p, workload.Once, func(p plan) result {
		has := func(number int) bool {
			return slices.ContainsFunc(p.Faults, func(f fault) bool { return f.Number == number })
		}
		if runs++; has(3) && has(11) && runs%2 == 0 {
			return result{Violations: []workload.Violation{{Check: workload.Once}}, Timeline: "what led to it\n"}
		}
		return result{Violations: []workload.Violation{{Check: workload.Watch}}} // another failure does not count
	})
	require.Equal(t, `
seed 7 fails again in 5 of 10 runs
with 2 of its 16 faults, it fails in 5 of 10 runs:
  #3 at 0s: a fault for 0s
  #11 at 0s: a fault for 0s
what led to it
repeat it with: make sim SEEDS=7-7 SIM='-faults 3,11 -logs -shrink 0'
`, text)
}
