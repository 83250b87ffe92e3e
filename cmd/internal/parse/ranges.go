package parse

import (
	"math"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// rangeDash matches the dash between two numbers, also as word processors and shells write it.
var rangeDash = lazily(`(\d)(?: ?(?:–|\.\.) ?| - )(\d)`)

// rangeItems splits a list of numbers and ranges at commas, semicolons and white space. The list
// may be in brackets.
func rangeItems(list string) []string {
	list = tidy(list)
	if n := len(list); n > 1 && slices.Contains([]string{"[]", "()", "{}"}, list[:1]+list[n-1:]) {
		list = list[1 : n-1]
	}
	list = rangeDash().ReplaceAllString(list, "$1-$2")
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ';' || r == ' ' })
}

// span parses FIRST-LAST, or one number for both.
func span(text string, most uint64) (first, last uint64, ok bool) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	first, err1 := Count(from, most)
	last, err2 := Count(to, most)
	return first, last, err1 == nil && err2 == nil && first <= last
}

var timesSign = lazily(`(\d) ?[xX×*] ?`)

// Shape parses dimensions such as "2,3" or "2x3".
func Shape(text string) (*musterv1.Shape, error) {
	shape := &musterv1.Shape{}
	for _, part := range rangeItems(timesSign().ReplaceAllString(text, "$1,")) {
		dim, _ := Count(part, math.MaxUint32) // An invalid dimension gives 0, which is refused below.
		shape.Dims = append(shape.Dims, uint32(dim))
	}
	if len(shape.Dims) == 0 || slices.Contains(shape.Dims, 0) {
		return nil, Usagef("--shape %q: give dimensions of at least 1, separated by commas, such as 2,3", text)
	}
	return shape, nil
}

// maxNamedRanks is the number of ranks that one request may name.
const maxNamedRanks = 10000

// Ranks parses ranks and ranges such as "3,5-7". It returns them sorted, without duplicates. flag
// names their origin in errors.
func Ranks(flag, text string) ([]uint32, error) {
	var ranks []uint32
	parts := rangeItems(text)
	if len(parts) == 0 {
		parts = []string{""} // so that the loop reports an empty list as invalid
	}
	for _, part := range parts {
		first, last, ok := span(part, id.MaxRank)
		if !ok {
			return nil, Usagef("%s %q: give ranks of at most %d, separated by commas, such as 3,5-7", flag, text, id.MaxRank)
		}
		if int(last-first)+len(ranks) >= maxNamedRanks {
			remedy := "give fewer"
			if flag == "--ranks" {
				remedy = "give --all, or restart them in several steps"
			}
			return nil, Usagef("%s %q: more than %d ranks: %s", flag, text, maxNamedRanks, remedy)
		}
		for rank := first; rank <= last; rank++ {
			ranks = append(ranks, uint32(rank))
		}
	}
	slices.Sort(ranks)
	return slices.Compact(ranks), nil
}

// ExitCodes parses exit codes and ranges such as "2,64-78". It returns them sorted.
func ExitCodes(text string) ([]uint32, error) {
	var codes []uint32
	for _, part := range rangeItems(text) {
		first, last, ok := span(part, math.MaxUint8)
		if !ok || first == 0 {
			return nil, Usagef("--give-up-on %q: give exit codes from 1 to 255, separated by commas", text)
		}
		for code := first; code <= last; code++ {
			codes = append(codes, uint32(code))
		}
	}
	slices.Sort(codes)
	return codes, nil
}

// ReadPorts is the Reader of a range of ports. It also accepts FIRST:LAST, as firewalls write it.
func ReadPorts(text string) (clean, warning string, err error) {
	if items := rangeItems(strings.ReplaceAll(text, ":", "-")); len(items) == 1 {
		return items[0], "", nil
	}
	return text, "", nil
}
