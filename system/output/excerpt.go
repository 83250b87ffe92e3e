package output

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

const (
	// The bounds of an excerpt, which hosts share.
	MaxExcerpt, MaxTail = bounds.MaxExcerpt, bounds.MaxTail
	MaxMarks, MaxOffset = bounds.MaxMarks, bounds.MaxOffset
	// allRanks is above every rank.
	allRanks = 1 << 24
)

// valid reports whether an excerpt from another process is well formed.
func valid(e *musterv1.Excerpt) bool {
	return e != nil && e.Offset >= 0 && e.Offset <= e.Size && e.Size <= MaxOffset && endOf(e) <= e.Size && len(e.Data) <= MaxExcerpt &&
		len(e.Marks) == len(e.UnixMs) && len(e.Marks) <= MaxMarks && slices.IsSorted(e.Marks)
}

func validTail(e *musterv1.Excerpt) bool {
	return valid(e) && e.Run != nil && e.Run.Rank < allRanks && proto.Size(e.Run) <= 2<<10
}

func endOf(e *musterv1.Excerpt) int64 { return e.GetOffset() + int64(len(e.GetData())) }

// markAt returns the index of the mark that covers an offset, or 0.
func markAt(e *musterv1.Excerpt, offset int64) int {
	after, _ := slices.BinarySearch(e.Marks, offset+1)
	return max(after-1, 0)
}

// since returns the part of an excerpt from an offset on. It shares the memory.
func since(e *musterv1.Excerpt, offset int64) *musterv1.Excerpt {
	offset = min(max(offset, e.Offset), endOf(e))
	i := markAt(e, offset)
	return &musterv1.Excerpt{Run: e.Run, Offset: offset, Data: e.Data[offset-e.Offset:], Size: e.Size, Marks: e.Marks[i:], UnixMs: e.UnixMs[i:]}
}

// join returns the union of two tails of a run, or the later one if there is a gap between them.
func join(a, b *musterv1.Excerpt) *musterv1.Excerpt {
	if b.Offset < a.Offset {
		a, b = b, a
	}
	joined := since(a, 0)
	switch end := endOf(a); {
	case b.Offset > end:
		joined = since(b, 0)
	case endOf(b) > end:
		own, _ := slices.BinarySearch(a.Marks, end)
		known, _ := slices.BinarySearch(b.Marks, end)
		joined.Data = slices.Concat(a.Data, b.Data[end-b.Offset:])
		joined.Marks, joined.UnixMs = slices.Concat(a.Marks[:own], b.Marks[known:]), slices.Concat(a.UnixMs[:own], b.UnixMs[known:])
	}
	joined.Size = max(a.Size, b.Size)
	return joined
}

// complete continues an excerpt at the end of a host's log with the rest of the tail. A host whose
// disk is full sends the last output of a run, but cannot store it.
func complete(e, tail *musterv1.Excerpt) *musterv1.Excerpt {
	switch {
	case endOf(e) < e.Size || endOf(tail) <= e.Size:
		return e
	case tail.Offset <= e.Size:
		return join(e, tail)
	case len(e.Data) == 0:
		return wholeLines(tail)
	}
	return e
}

// trim returns at most the last n bytes of a tail. It frees the memory of a large rest.
func trim(e *musterv1.Excerpt, n int) *musterv1.Excerpt {
	from := endOf(e) - int64(n)
	if surplus := len(e.Marks) - MaxMarks; surplus > 0 {
		from = max(from, e.Marks[surplus])
	}
	t := since(e, from)
	marks := min(len(t.Marks), MaxMarks, len(t.Data))
	t.Marks, t.UnixMs = t.Marks[:marks], t.UnixMs[:marks]
	if costOf(t) < costOf(e)*7/8 {
		t.Data, t.Marks, t.UnixMs = slices.Clone(t.Data), slices.Clone(t.Marks), slices.Clone(t.UnixMs)
	}
	return t
}

// lastLines returns the last n lines of an excerpt.
func lastLines(e *musterv1.Excerpt, n uint32) *musterv1.Excerpt {
	start := len(e.Data)
	for ; n > 0 && start > 0; n-- {
		start = bytes.LastIndexByte(e.Data[:start-1], '\n') + 1
	}
	return since(e, e.Offset+int64(start))
}

// wholeLines drops the first line of an excerpt that may begin within it, unless it is the only
// one.
func wholeLines(e *musterv1.Excerpt) *musterv1.Excerpt {
	if next := bytes.IndexByte(e.Data, '\n') + 1; e.Offset > 0 && next < len(e.Data) {
		return since(e, e.Offset+int64(next))
	}
	return e
}
