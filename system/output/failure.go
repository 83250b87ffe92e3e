package output

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const (
	// beforeFailureMs and afterFailureMs bound the output around a cause. The latter allows for
	// clocks that differ slightly.
	beforeFailureMs, afterFailureMs = 10_000, 100
	// maxMerged bounds the ranks around a failure. They share pageBytes.
	maxMerged = 1024
	// causeLines is the number of last lines of the failed rank that are shown even if they are
	// older. A lost host and a stall are noticed late.
	causeLines = 10
)

// AroundFailure returns the output before a cause in the order of time: the cause that ended the
// requested attempt, or else the latest first cause up to the requested time. It returns nil if
// there is none.
func (s *Service) AroundFailure(ctx context.Context, w *musterv1.WorldRecord, q *musterv1.LogsRequest) *musterv1.LogsResponse {
	s.awaitRecovery(ctx, w)
	cause := s.causeOf(w, q.Attempt, momentOf(w, q.AtUnixMs))
	if cause == nil {
		return nil
	}
	from, to := rangeOf(q.Rank)
	ranks, next := s.sources(w, 0, from, to, maxMerged)
	if cause.Rank >= next && cause.Rank < to {
		own, _ := s.sources(w, 0, cause.Rank, cause.Rank+1, 1)
		ranks = append(own, ranks...)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var missing notes
	chunks := make([][]*musterv1.LogsResponse_Chunk, len(ranks))
	each(len(ranks), func(i int) {
		one := runAt(w, ranks[i], cause.AtUnixMs)
		e, err := s.excerpt(ctx, &musterv1.OutputQuery{Run: one.run, UntilUnixMs: cause.AtUnixMs + afterFailureMs})
		if err != nil {
			e = one.tail
			missing.unread(one, err)
		}
		e = complete(e, one.tail)
		always := endOf(e)
		if cause.Machine != "" && cause.Rank == one.run.Rank {
			always = lastLines(e, causeLines).Offset
		} else {
			e = since(e, endOf(e)-int64(pageBytes/len(ranks)))
		}
		if e.Offset > 0 && timeAt(e, e.Offset) >= cause.AtUnixMs-beforeFailureMs {
			missing.add(one.run.Rank, "earlier output is omitted")
		}
		chunks[i] = linesAround(wholeLines(e), one.run.Rank, cause.AtUnixMs, always)
	})
	r := &musterv1.LogsResponse{Chunks: slices.Concat(chunks...), Notes: missing.sentences(), Ended: true}
	slices.SortStableFunc(r.Chunks, func(a, b *musterv1.LogsResponse_Chunk) int { return cmp.Compare(a.UnixMs, b.UnixMs) })
	if next < to {
		r.Notes = append(r.Notes, omitted(next))
	}
	return r
}

// momentOf returns the time that a request means. Commands print times without their fraction, so a
// whole second stands for the last cause in it, or else for its end.
func momentOf(w *musterv1.WorldRecord, unixMs int64) int64 {
	const second = 1000
	if unixMs <= 0 || unixMs%second != 0 || unixMs > math.MaxInt64-second {
		return unixMs
	}
	for _, cause := range slices.Backward(causesOf(w)) {
		if cause.AtUnixMs/second == unixMs/second {
			return cause.AtUnixMs
		}
	}
	return unixMs + second - 1
}

// causeOf returns the first cause after an attempt began to write; for attempt 0, the latest cause.
// It ignores causes after untilMs, unless that is 0.
func (s *Service) causeOf(w *musterv1.WorldRecord, attempt uint32, untilMs int64) *musterv1.Cause {
	causes := slices.DeleteFunc(causesOf(w), func(c *musterv1.Cause) bool { return untilMs != 0 && c.AtUnixMs > untilMs })
	if attempt == 0 && len(causes) > 0 {
		return causes[len(causes)-1]
	}
	began, ended := int64(math.MaxInt64), int64(math.MaxInt64)
	tails, _ := s.store.list(keyOf(w), 0, allRanks, maxMerged)
	for _, e := range tails {
		if e.Size == 0 {
			continue
		}
		if e.Run.Attempt == attempt {
			began = min(began, e.Run.BeganUnixMs)
		} else if e.Run.Attempt > attempt {
			ended = min(ended, e.Run.BeganUnixMs)
		}
	}
	for _, cause := range causes {
		if began <= cause.AtUnixMs && cause.AtUnixMs-afterFailureMs <= ended {
			return cause
		}
	}
	return nil
}

// causesOf returns a new slice with the known causes of a world, the earliest first.
func causesOf(w *musterv1.WorldRecord) []*musterv1.Cause {
	causes := slices.Clone(w.EarlierCauses)
	if w.FirstCause != nil {
		causes = append(causes, w.FirstCause)
	}
	return causes
}

// runAt returns the last run that had written at a time, or else the first. By its host's clock, a
// run can begin before the cause that it follows. So runs ordered after the next cause are skipped.
func runAt(w *musterv1.WorldRecord, runs []source, unixMs int64) source {
	lastOrder := uint64(math.MaxUint64)
	for _, cause := range causesOf(w) {
		if cause.AtUnixMs >= unixMs && cause.Number != 0 {
			lastOrder = min(lastOrder, cause.Number)
		}
	}
	for _, one := range slices.Backward(runs) {
		began := one.run.BeganUnixMs
		hadWritten := one.tail.GetSize() > 0 && began != 0 && began <= unixMs
		if hadWritten && one.run.Order <= lastOrder {
			return one
		}
	}
	return runs[0]
}

// timeAt returns when the byte at an offset was written; 0 if that is unknown.
func timeAt(e *musterv1.Excerpt, offset int64) int64 {
	if len(e.Marks) == 0 {
		return 0
	}
	return e.UnixMs[markAt(e, offset)]
}

// linesAround returns the lines that ended around the time of a cause. Lines from the offset always
// on may be older.
func linesAround(e *musterv1.Excerpt, rank uint32, causeMs, always int64) (chunks []*musterv1.LogsResponse_Chunk) {
	end := e.Offset
	for line := range bytes.Lines(e.Data) {
		end += int64(len(line))
		switch at, n := timeAt(e, end-1), len(chunks); {
		case at > causeMs+afterFailureMs, at < causeMs-beforeFailureMs && end <= always:
		case n > 0 && chunks[n-1].UnixMs >= at:
			chunks[n-1].Data = append(chunks[n-1].Data, line...)
		default:
			chunks = append(chunks, &musterv1.LogsResponse_Chunk{Rank: rank, Data: slices.Clone(line), UnixMs: at})
		}
	}
	return chunks
}
