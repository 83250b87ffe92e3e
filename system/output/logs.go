package output

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// A page ends when it has pageBytes, or needs another query after pageTime.
	pageBytes, pageTime = 1 << 20, time.Second
	// maxFollowed bounds the positions in a cursor.
	maxFollowed = 1024
	// maxCursor bounds its bytes, since decoded positions take far more memory.
	maxCursor = 32 * maxFollowed
)

type position = musterv1.LogsCursor_Position

// ParseCursor decodes the cursor of a request, which may be empty.
func ParseCursor(encoded []byte) (*musterv1.LogsCursor, error) {
	c := &musterv1.LogsCursor{}
	if len(encoded) > maxCursor || proto.Unmarshal(encoded, c) != nil || len(c.Positions) > maxFollowed+1 || c.Rank > allRanks {
		return nil, errors.New("is malformed: use the cursor from the previous response")
	}
	if c.Overflowed && c.Following {
		return nil, fmt.Errorf("cannot follow more than %d ranks at a time: specify a rank", maxFollowed)
	}
	return c, nil
}

// page builds one response.
type page struct {
	*Service
	world   *musterv1.WorldRecord
	request *musterv1.LogsRequest
	cursor  *musterv1.LogsCursor
	began   time.Time

	chunks []*musterv1.LogsResponse_Chunk
	size   int
	notes  notes
}

// piece is the result of one read.
type piece struct {
	runs    []source  // the one that was read, and the later ones of its rank
	at      *position // nil for the first read of a rank
	excerpt *musterv1.Excerpt
	err     error // not nil: the excerpt is from the servers
}

// Logs returns the page of a world's output that follows a cursor. It changes the cursor.
func (s *Service) Logs(ctx context.Context, w *musterv1.WorldRecord, q *musterv1.LogsRequest, c *musterv1.LogsCursor) *musterv1.LogsResponse {
	c.Generation = w.Generation
	c.Open = c.Open || w.Ended == 0 && q.AtUnixMs == 0 && (q.Attempt == 0 || q.Attempt == w.Attempt)
	if !c.Open {
		s.awaitRecovery(ctx, w)
	}
	p := &page{Service: s, world: w, request: q, cursor: c, began: time.Now()}
	more := p.fill(ctx)
	r := &musterv1.LogsResponse{Chunks: p.chunks, Notes: p.notes.sentences(), More: more, Ended: !more && !c.Open}
	if w.Spec.GetExec() == nil && len(c.Positions) == 0 {
		r.Notes = append(r.Notes, "the job's program is not run by hosts, so the cluster does not have its output")
	}
	if q.Attempt != 0 && uint64(q.Attempt)+maxRuns <= uint64(w.Attempt) && !more && len(c.Positions) == 0 && !c.Overflowed {
		r.Notes = append(r.Notes, fmt.Sprintf("the output of attempt %d is no longer kept: "+
			"a rank keeps only its %d newest runs", q.Attempt, maxRuns))
	}
	if !more {
		c.Rank, c.Until, c.Following, c.Open = 0, 0, true, false
	}
	r.Cursor, _ = proto.Marshal(c) // it has only numbers
	return r
}

// fill reads the next ranks, and reports whether the round has more.
func (p *page) fill(ctx context.Context) (more bool) {
	c, limit := p.cursor, width
	if c.Until != 0 {
		limit = 1 // it may fill this page, too
	}
	from, to := rangeOf(p.request.Rank)
	ranks, next := p.sources(p.world, p.request.Attempt, min(max(from, c.Rank), to), to, limit)
	first := make([]piece, len(ranks))
	each(len(ranks), func(i int) { first[i] = p.begin(ctx, ranks[i]) })
	for i, one := range first {
		if c.Rank = ranks[i][0].run.Rank; p.size >= pageBytes || one.runs != nil && !p.finish(ctx, one) {
			return true
		}
		if c.Until = 0; len(c.Positions) > maxFollowed || c.Overflowed {
			c.Overflowed = true
			c.Positions = nil
		}
	}
	c.Rank, c.Until = next, 0
	return next < to
}

// find searches the cursor for the position of a rank.
func (p *page) find(rank uint32) (index int, found bool) {
	return slices.BinarySearchFunc(p.cursor.Positions, rank, func(at *position, rank uint32) int { return cmp.Compare(at.Rank, rank) })
}

// begin reads the first piece of a rank; the zero value if it has no new output.
func (p *page) begin(ctx context.Context, runs []source) piece {
	c := p.cursor
	if p.request.AtUnixMs != 0 {
		runs = []source{runAt(p.world, runs, momentOf(p.world, p.request.AtUnixMs))}
	}
	var at *position
	if i, found := p.find(runs[0].run.Rank); found {
		at = c.Positions[i]
	}
	if at == nil && !c.Following {
		if p.request.Attempt == 0 || p.request.LastLines != nil {
			runs = runs[len(runs)-1:]
		}
		return p.read(ctx, runs, nil)
	}
	runs = slices.DeleteFunc(slices.Clone(runs), func(s source) bool { return s.run.Order < at.GetOrder() })
	if len(runs) == 0 {
		return piece{}
	}
	if at == nil || runs[0].run.Order != at.Order {
		at = &position{Order: runs[0].run.Order}
	}
	// The tails show which of many ranks have written, so silent ones cost their hosts nothing.
	if p.request.Rank == nil && c.Following && c.Open && c.Until == 0 && len(runs) == 1 && runs[0].tail.Size <= at.Offset {
		return piece{}
	}
	return p.read(ctx, runs, at)
}

// read reads from the first of some runs.
func (p *page) read(ctx context.Context, runs []source, at *position) piece {
	q := &musterv1.OutputQuery{Run: runs[0].run, Offset: at.GetOffset()}
	if at == nil {
		q.LastLines = p.request.LastLines
	}
	e, err := p.excerpt(ctx, q)
	own := e
	if err == nil {
		e = complete(e, runs[0].tail)
	} else if e = runs[0].tail; e.Offset > q.Offset {
		e = wholeLines(e)
	}
	if e != own && q.LastLines != nil {
		e = lastLines(e, *q.LastLines)
	}
	return piece{runs, at, since(e, q.Offset), err}
}

// finish adds a piece and the rest of its rank. It returns false if the next page must continue.
func (p *page) finish(ctx context.Context, one piece) bool {
	c := p.cursor
	for {
		runs, e := one.runs, one.excerpt
		if p.mustAwaitHost(one) {
			p.notes.add(c.Rank, "waiting for host %s, which does not answer", runs[0].run.Machine)
			return false
		}
		p.add(one)
		at := &position{Rank: c.Rank, Order: runs[0].run.Order, Offset: max(endOf(e), one.at.GetOffset())}
		p.setPosition(at)
		if c.Until == 0 || len(runs) > 1 {
			c.Until = e.Size
		}
		isRunDone := one.err != nil || len(e.Data) == 0 || at.Offset >= c.Until
		if isRunDone {
			c.Until = 0
			runs = runs[1:]
			if len(runs) == 0 {
				return true
			}
			at.Order, at.Offset = runs[0].run.Order, 0
		}
		if p.size >= pageBytes || time.Since(p.began) > pageTime {
			return false
		}
		one = p.read(ctx, runs, at)
	}
}

// mustAwaitHost reports whether a piece lacks output that its silent host may still deliver. No
// output is skipped before the lease of that host has ended.
func (p *page) mustAwaitHost(one piece) bool {
	if !errors.Is(one.err, errSilent) || one.at == nil {
		return false
	}
	beginsLate := one.excerpt.Offset > one.at.Offset
	return beginsLate || endOf(one.excerpt) < p.cursor.Until
}

// setPosition stores the position of a rank in the cursor.
func (p *page) setPosition(at *position) {
	c := p.cursor
	if i, found := p.find(at.Rank); found {
		c.Positions[i] = at
	} else {
		c.Positions = slices.Insert(c.Positions, i, at)
	}
}

// add adds the data of a piece, and notes on what it lacks.
func (p *page) add(one piece) {
	from, e := one.runs[0], one.excerpt
	rank := from.run.Rank
	if one.err != nil {
		p.notes.unread(from, one.err)
	}
	if skipped := e.Offset - one.at.GetOffset(); skipped > 0 && (one.at != nil || p.request.LastLines == nil && one.err == nil) {
		p.notes.add(rank, "skipped %d bytes that are no longer kept", skipped)
	}
	if one.at == nil && p.request.Attempt == 0 && p.request.AtUnixMs == 0 && !from.running && from.run.Attempt < p.world.Attempt {
		p.notes.add(rank, "the latest output is from a run that began in attempt %d", from.run.Attempt)
	}
	if len(e.Data) > 0 {
		p.chunks, p.size = append(p.chunks, &musterv1.LogsResponse_Chunk{Rank: rank, Data: e.Data}), p.size+len(e.Data)
	}
}
