package batch

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/internal/slurm"
	"muster/transport/input"
)

// A jobID is an id as people write it: 7, 7_4, 7_* or 7_[0-9:3,12%2].
type jobID struct {
	number uint64
	// ranges selects elements of an array. It is nil for a whole job.
	ranges []indexRange
}

// An indexRange is the indexes first, first + step, and so on up to last.
type indexRange struct{ first, last, step uint32 }

// parseJobID reads one id. It expands no range, so the size of a range costs nothing.
func parseJobID(text string) (jobID, error) {
	invalid := fmt.Errorf("%w: %.80q", slurm.ErrNoJob, text)
	digits, indexes, hasIndexes := strings.Cut(text, "_")
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || number == 0 {
		return jobID{}, invalid
	}
	id := jobID{number: number}
	if !hasIndexes || indexes == "*" {
		return id, nil
	}
	if strings.HasPrefix(indexes, "[") && strings.HasSuffix(indexes, "]") {
		indexes, _, _ = strings.Cut(indexes[1:len(indexes)-1], "%") // squeue prints the limit there
	}
	for part := range strings.SplitSeq(indexes, ",") {
		r, ok := parseIndexRange(part)
		if !ok {
			return jobID{}, invalid
		}
		id.ranges = append(id.ranges, r)
	}
	return id, nil
}

func parseIndexRange(text string) (_ indexRange, ok bool) {
	text, step, hasStep := strings.Cut(text, ":")
	if !hasStep {
		step = "1"
	}
	first, last, hasLast := strings.Cut(text, "-")
	if !hasLast {
		last = first
	}
	var numbers [3]uint32
	for i, digits := range []string{first, last, step} {
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil {
			return indexRange{}, false
		}
		numbers[i] = uint32(min(n, math.MaxUint32))
	}
	r := indexRange{numbers[0], numbers[1], numbers[2]}
	return r, r.first <= r.last && r.step > 0
}

// parseJobIDs reads lists of ids, which commas or spaces separate. No list may be empty.
func parseJobIDs(lists []string) (ids []jobID, _ error) {
	for _, list := range lists {
		entries := input.Entries(list)
		if len(entries) == 0 {
			return nil, fmt.Errorf("%w: %.80q", slurm.ErrNoJob, list)
		}
		for _, entry := range entries {
			if strings.Contains(entry, ".") {
				return nil, fmt.Errorf("%w: %.80q; Muster keeps no record of steps, so specify the job instead", slurm.ErrNoJob, entry)
			}
			id, err := parseJobID(entry)
			if err != nil {
				return nil, err
			}
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// element returns the index of an id that means exactly one element.
func (id jobID) element() (index uint32, ok bool) {
	if len(id.ranges) != 1 || id.ranges[0].first != id.ranges[0].last {
		return 0, false
	}
	return id.ranges[0].first, true
}

// includes reports whether the id selects the array element with this index.
func (id jobID) includes(index uint32) bool {
	return id.ranges == nil || slices.ContainsFunc(id.ranges, func(r indexRange) bool { return r.includes(index) })
}

func (r indexRange) includes(index uint32) bool {
	return r.first <= index && index <= r.last && (index-r.first)%r.step == 0
}

// An indexSelection tells which elements any of many ids includes, without a visit of all ids for
// each element. It must be asked in the order of the indexes.
type indexSelection struct {
	ahead []indexRange // sorted by their first index
	open  []indexRange // those that have begun and not ended
}

func newIndexSelection(ids []jobID) *indexSelection {
	s := &indexSelection{}
	for _, id := range ids {
		if id.ranges == nil {
			return &indexSelection{open: []indexRange{{last: math.MaxUint32, step: 1}}}
		}
		s.ahead = append(s.ahead, id.ranges...)
	}
	slices.SortFunc(s.ahead, func(a, b indexRange) int { return cmp.Compare(a.first, b.first) })
	return s
}

func (s *indexSelection) includes(index uint32) bool {
	for len(s.ahead) > 0 && s.ahead[0].first <= index {
		s.open = append(s.open, s.ahead[0])
		s.ahead = s.ahead[1:]
	}
	s.open = slices.DeleteFunc(s.open, func(r indexRange) bool { return r.last < index })
	return slices.ContainsFunc(s.open, func(r indexRange) bool { return r.includes(index) })
}

// String returns the id for a message.
func (id jobID) String() string {
	if index, ok := id.element(); ok {
		return fmt.Sprintf("%d_%d", id.number, index)
	}
	return fmt.Sprint(id.number)
}

// minSteppedIndexes is the number of indexes from which Slurm writes a range with a step.
const minSteppedIndexes = 11

// foldIndexes writes ascending indexes as Slurm does: "2-3,6" or "1-199:3".
func foldIndexes(indexes []uint32) string {
	if n := len(indexes); n >= minSteppedIndexes {
		if step := indexes[1] - indexes[0]; step > 1 && countStepped(indexes, step) == n {
			return fmt.Sprintf("%d-%d:%d", indexes[0], indexes[n-1], step)
		}
	}
	var text []byte
	for len(indexes) > 0 {
		n := countStepped(indexes, 1)
		text = fmt.Appendf(text, ",%d", indexes[0])
		if n > 1 {
			text = fmt.Appendf(text, "-%d", indexes[n-1])
		}
		indexes = indexes[n:]
	}
	return strings.TrimPrefix(string(text), ",")
}

// countStepped returns the length of the initial run of indexes that are step apart.
func countStepped(indexes []uint32, step uint32) int {
	n := 1
	for n < len(indexes) && indexes[n]-indexes[n-1] == step {
		n++
	}
	return n
}

// valuesOf returns the values of all uses of an option.
func valuesOf(given slurm.Settings, name string) (values []string) {
	for _, s := range given {
		if s.Name == name {
			values = append(values, s.Value)
		}
	}
	return values
}

// itemsOf returns the items in all lists of an option. An empty value is one empty item, so a
// filter with an unset variable never selects everything.
func itemsOf(given slurm.Settings, name string) (items []string) {
	for _, list := range valuesOf(given, name) {
		items = append(items, strings.Split(list, ",")...)
	}
	return items
}
