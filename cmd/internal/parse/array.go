package parse

import (
	"math"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// thousands matches a number such as 10,000, which a list would read as 10 and 0.
var thousands = lazily(`[1-9]\d*,000\b`)

// Array parses the forms of sbatch --array, such as 0-9999%64 and 1,3,5-9:2. The indexes may have
// any order, and a repeated index counts once.
func Array(text string) (*musterv1.Array, error) {
	list, limit, hasLimit := strings.Cut(strings.Trim(tidy(text), "[]"), "%")
	atOnce, err := Count(limit, fsm.MaxTasks)
	switch {
	case hasLimit && err != nil:
		return nil, Usagef("--array %.80q: after the %%, specify how many tasks may run concurrently, up to %d", text, fsm.MaxTasks)
	case thousands().MatchString(list):
		return nil, Usagef("--array %.80q: a comma separates indexes; write numbers without a thousands separator", text)
	}
	items := rangeItems(strings.TrimRight(list, "] "))
	if len(items) == 0 {
		items = []string{""} // so that the loop reports an empty list as invalid
	}
	var indexes []uint32
	for _, item := range items {
		bounds, stepText, hasStep := strings.Cut(item, ":")
		first, last, ok := span(bounds, math.MaxUint32)
		step := uint64(1)
		if hasStep {
			step, _ = Count(stepText, math.MaxUint32) // An invalid step gives 0, which is refused below.
		}
		isStepWithoutRange := hasStep && !strings.Contains(bounds, "-")
		switch {
		case !ok || step == 0 || isStepWithoutRange:
			return nil, Usagef("--array %.80q: give indexes up to %d and ascending ranges, such as 0-99 or 1,3,5-9:2",
				text, uint32(math.MaxUint32))
		case uint64(len(indexes))+(last-first)/step >= fsm.MaxTasks:
			return nil, Usagef("--array %.80q: more than %d tasks; do more work in each task, or submit several arrays", text, fsm.MaxTasks)
		}
		for index := first; index <= last; index += step {
			indexes = append(indexes, uint32(index))
		}
	}
	slices.Sort(indexes)
	return &musterv1.Array{Ranges: rangesOf(slices.Compact(indexes)), AtOnce: uint32(atOnce)}, nil
}

// rangesOf joins ascending indexes with equal distances: 1, 3, 5, 8, 9 become 1-5:2 and 8-9.
func rangesOf(indexes []uint32) (ranges []*musterv1.Array_Range) {
	for len(indexes) > 0 {
		n, step := 1, uint32(1)
		if len(indexes) > 2 && indexes[1]-indexes[0] == indexes[2]-indexes[1] {
			step = indexes[1] - indexes[0]
		}
		for n < len(indexes) && indexes[n]-indexes[n-1] == step {
			n++
		}
		ranges = append(ranges, &musterv1.Array_Range{First: indexes[0], Last: indexes[n-1], Step: step})
		indexes = indexes[n:]
	}
	return ranges
}
