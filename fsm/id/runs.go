package id

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
)

// ErrRuns reports malformed packed ranks: a varint is cut off, a run is empty, or a rank is not
// below MaxProcs.
var ErrRuns = errors.New("ranks: not ascending runs of (gap, length) varints below 2^24")

// AppendRuns packs ranks, which must be ascending and distinct, and appends them to dst. A run of
// adjacent ranks takes two unsigned varints: the gap since the end of the previous run, or since 0,
// and the length of the run.
func AppendRuns(dst []byte, ranks []uint32) []byte {
	end := uint32(0)
	for i := 0; i < len(ranks); {
		start := ranks[i]
		n := 1
		for i+n < len(ranks) && ranks[i+n] == start+uint32(n) {
			n++
		}
		dst = AppendRun(dst, start-end, uint32(n))
		end = start + uint32(n)
		i += n
	}
	return dst
}

// AppendRun appends one run, see AppendRuns.
func AppendRun(dst []byte, gap, length uint32) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(gap)), uint64(length))
}

// CutRuns splits off the first whole runs that fit in so many bytes. The result shares memory with
// runs; left is the number of ranks in the remaining runs.
func CutRuns(runs []byte, most int) (first []byte, left uint32) {
	end := 0
	for end < len(runs) {
		_, _, rest := nextRun(runs[end:])
		if rest == nil || len(runs)-len(rest) > most {
			break
		}
		end = len(runs) - len(rest)
	}
	for from, to := range Intervals(runs[end:]) {
		left += to - from
	}
	return runs[:end:end], left
}

// CheckRuns returns ErrRuns if runs are malformed.
func CheckRuns(runs []byte) error { return eachRun(runs, func(uint32, uint32) bool { return true }) }

// Intervals yields each run as the ranks from, inclusive, to to, exclusive. Of malformed runs it
// yields those before the fault.
func Intervals(runs []byte) iter.Seq2[uint32, uint32] {
	return func(yield func(from, to uint32) bool) { _ = eachRun(runs, yield) }
}

// maxFormatted is the number of runs that FormatRuns lists.
const maxFormatted = 20

// FormatRuns returns packed ranks as text, such as "3, 5-7". It replaces all runs after the first
// twenty by "…".
func FormatRuns(runs []byte) string {
	var text []string
	for from, to := range Intervals(runs) {
		if len(text) == maxFormatted {
			text = append(text, "…")
			break
		}
		text = append(text, FormatRun(from, to))
	}
	return strings.Join(text, ", ")
}

// FormatRun returns the ranks from one up to another, exclusive, as text: "3" or "5-7".
func FormatRun(from, to uint32) string {
	if to == from+1 {
		return strconv.FormatUint(uint64(from), 10)
	}
	return fmt.Sprintf("%d-%d", from, to-1)
}

// eachRun calls yield with each run until it returns false. It takes time in proportion to the
// length of runs, not to the number of ranks.
func eachRun(runs []byte, yield func(from, to uint32) bool) error {
	end := uint64(0)
	for len(runs) > 0 {
		gap, n, rest := nextRun(runs)
		if rest == nil || n == 0 || gap > MaxProcs || n > MaxProcs || end+gap+n > MaxProcs {
			return ErrRuns
		}
		if !yield(uint32(end+gap), uint32(end+gap+n)) {
			return nil
		}
		end += gap + n
		runs = rest
	}
	return nil
}

// Ranks yields the ranks in ascending order. Of malformed runs it yields those before the fault.
func Ranks(runs []byte) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for from, to := range Intervals(runs) {
			for r := from; r < to; r++ {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// nextRun reads one run. rest is nil if the run is cut off.
func nextRun(runs []byte) (gap, n uint64, rest []byte) {
	gap, a := binary.Uvarint(runs)
	if a <= 0 {
		return 0, 0, nil
	}
	n, b := binary.Uvarint(runs[a:])
	if b <= 0 {
		return 0, 0, nil
	}
	return gap, n, runs[a+b:]
}
