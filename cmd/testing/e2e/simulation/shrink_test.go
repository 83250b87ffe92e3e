package simulation

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
)

// A plan always has the same result, so one run shows whether it fails without some faults. But a
// list that passes may have a part that fails, since each fault changes all that follows it.

// maxExhaustive is the longest list of faults of which all parts are tried.
const maxExhaustive = 6

// keeping returns the plan with only the faults that have these numbers.
func (p plan) keeping(numbers []int) plan {
	p.Faults = slices.Clone(p.Faults)
	for i := range p.Faults {
		p.Faults[i].IsOmitted = !slices.Contains(numbers, i)
	}
	return p
}

func (p plan) keptFaults() (numbers []int) {
	for _, f := range p.Faults {
		if !f.IsOmitted {
			numbers = append(numbers, f.Number)
		}
	}
	return numbers
}

// command returns a line that says how to run exactly this plan, with some more flags.
func (p plan) command(flags string) string {
	var numbers []string
	for _, number := range p.keptFaults() {
		numbers = append(numbers, strconv.Itoa(number))
	}
	if len(numbers) < len(p.Faults) {
		flags = fmt.Sprintf("-faults %s %s", cmp.Or(strings.Join(numbers, ","), "none"), flags)
	}
	return fmt.Sprintf("repeat it with: make sim SEEDS=%d-%[1]d SIM='-having %s %s'", p.Seed, p.Variant, flags)
}

// explain shrinks a plan that has failed a check, and describes the result.
func explain(p plan, check workload.Check, run func(plan) result) string {
	results := map[string]result{}
	runOnce := func(numbers []int) result {
		key := fmt.Sprint(numbers)
		if _, hasRun := results[key]; !hasRun {
			results[key] = run(p.keeping(numbers))
		}
		return results[key]
	}
	needed := shrink(p.keptFaults(), func(numbers []int) bool { return runOnce(numbers).fails(check) })
	if !runOnce(needed).fails(check) {
		return fmt.Sprintf("\n%v does not fail again: something outside the process has affected it\n", p)
	}
	proof := "with no part of those"
	if len(needed) > maxExhaustive {
		proof = "not without any one of those"
	}
	text := fmt.Sprintf("\n%v fails with %d of its %d faults, and %s:\n", p, len(needed), len(p.Faults), proof)
	for _, number := range needed {
		text += fmt.Sprintf("  %v\n", p.Faults[number])
	}
	return text + runOnce(needed).Timeline + p.keeping(needed).command("-logs -shrink 0") + "\n"
}

// shrink takes a list that fails, and returns a part of it for which none of shorterLists fails.
func shrink(numbers []int, fails func([]int) bool) []int {
	for {
		candidates := shorterLists(numbers)
		i := slices.IndexFunc(candidates, fails)
		if i < 0 {
			return numbers
		}
		numbers = candidates[i]
	}
}

// shorterLists returns all parts of a short list. From a long one it removes ever shorter
// stretches, the latest first, since a fault after the violation cannot have caused it.
func shorterLists(numbers []int) (lists [][]int) {
	if len(numbers) <= maxExhaustive {
		return properParts(numbers)
	}
	for length := len(numbers); length > 0; length /= 2 {
		for end := len(numbers); end > 0; end -= length {
			lists = append(lists, slices.Concat(numbers[:max(0, end-length)], numbers[end:]))
		}
	}
	return lists
}

// properParts returns the shortest ones first.
func properParts(numbers []int) (parts [][]int) {
	for set := range uint(1)<<len(numbers) - 1 {
		var part []int
		for ; set != 0; set &= set - 1 {
			part = append(part, numbers[bits.TrailingZeros(set)])
		}
		parts = append(parts, part)
	}
	slices.SortStableFunc(parts, func(a, b []int) int { return cmp.Compare(len(a), len(b)) })
	return parts
}

func TestExplain_RunsNoPlanTwice(t *testing.T) {
	p, seen := plan{Seed: 7, Variant: gpuPlan}, map[string]bool{}
	for i := range 16 {
		p.Faults = append(p.Faults, fault{Number: i, Kind: "a fault"})
	}
	text := explain(p, workload.Once, func(p plan) result {
		kept := p.keptFaults()
		require.NotContains(t, seen, fmt.Sprint(kept))
		seen[fmt.Sprint(kept)] = true
		if slices.Contains(kept, 3) && slices.Contains(kept, 11) {
			return result{Violations: []workload.Violation{{Check: workload.Once}}, Timeline: "what led to it\n"}
		}
		return result{Violations: []workload.Violation{{Check: workload.Watch}}} // another failure does not count
	})
	require.Equal(t, `
seed 7 (gpus) fails with 2 of its 16 faults, and with no part of those:
  #3 at 0s: a fault for 0s
  #11 at 0s: a fault for 0s
what led to it
repeat it with: make sim SEEDS=7-7 SIM='-having gpus -faults 3,11 -logs -shrink 0'
`, text)
}

func TestShrink_IsMinimal(t *testing.T) {
	for name, failing := range map[string][][]int{
		"two faults go only together":      {{0, 1, 2, 3}, {1, 3}},
		"one removal allows a further one": {{0, 1, 2, 3, 4, 5, 6, 7, 8}, {1, 2, 3, 4, 5, 6, 7, 8}, {1, 2, 3, 4, 5, 6, 7}},
		"no fault is needed":               {{0, 1, 2, 3, 4, 5, 6, 7}, nil},
	} {
		fails := func(numbers []int) bool {
			return slices.ContainsFunc(failing, func(list []int) bool { return slices.Equal(list, numbers) })
		}
		require.ElementsMatch(t, failing[len(failing)-1], shrink(failing[0], fails), name)
	}
}

// The flags of a printed command must select the very plan that has failed.
func TestPlansOf_SelectsOneVariant(t *testing.T) {
	for seed := range uint64(12) {
		for _, p := range plansOf(seed, "") {
			require.Equal(t, []plan{p}, plansOf(seed, string(p.Variant)))
		}
	}
}
