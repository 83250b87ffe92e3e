package parse

import (
	"slices"
	"strconv"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Shape parses dimensions such as "2,3".
func Shape(text string) (*musterv1.Shape, error) {
	shape := &musterv1.Shape{}
	for _, part := range strings.Split(text, ",") {
		dim, err := strconv.ParseUint(strings.TrimSpace(part), 10, 32)
		if err != nil || dim == 0 {
			return nil, Usagef("--shape %q: give dimensions of at least 1, separated by commas, such as 2,3", text)
		}
		shape.Dims = append(shape.Dims, uint32(dim))
	}
	return shape, nil
}

// maxRestarted is the number of ranks that one request may name.
const maxRestarted = 10000

// Ranks parses ranks and ranges such as "3,5-7". It returns them sorted, without duplicates.
func Ranks(text string) ([]uint32, error) {
	var ranks []uint32
	for _, part := range strings.Split(text, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(to, 10, 32)
		if err1 != nil || err2 != nil || first > last || last > id.MaxRank {
			return nil, Usagef("--ranks %q: give ranks of at most %d, separated by commas, such as 3,5-7", text, id.MaxRank)
		}
		if int(last-first)+len(ranks) >= maxRestarted {
			return nil, Usagef("--ranks %q: more than %d ranks: give --all, or restart them in several steps", text, maxRestarted)
		}
		for rank := first; rank <= last; rank++ {
			ranks = append(ranks, uint32(rank))
		}
	}
	slices.Sort(ranks)
	return slices.Compact(ranks), nil
}
