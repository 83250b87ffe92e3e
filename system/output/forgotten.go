package output

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/system/output/bounds"
)

// Hosts keep the logs of a world, and the results in its upload, for as long as the cluster knows
// its job. That is far longer than the servers keep its tails, which name those hosts. An index for
// so many worlds would outgrow the servers, so each page begins by asking all hosts for a list.

// KeptFiles is what State.KeptFilesOf returns.
type KeptFiles struct {
	Query *musterv1.KeptFilesQuery
	Hosts []*musterv1.OutputRun
}

// listKept returns the first files that the hosts have, and a note if some did not answer.
func (s *Service) listKept(ctx context.Context, files KeptFiles) (kept []*musterv1.KeptFiles, notes []string) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var mu sync.Mutex
	var silent []string
	eachUpTo(hostWidth, len(files.Hosts), func(i int) {
		host := files.Hosts[i]
		answer, err := s.query(ctx, &musterv1.OutputQuery{Run: host, Kept: files.Query})
		mu.Lock()
		defer mu.Unlock()
		// An agent of v1.6.0 returns another error, and has no such files.
		if errors.Is(err, errSilent) || errors.Is(err, errGone) {
			silent = append(silent, host.Machine)
		}
		for _, one := range answer.GetKept() {
			one.Machine = host.Machine
		}
		kept = bounds.FirstKept(files.Query, append(kept, answer.GetKept()...))
	})
	if len(silent) > 0 {
		notes = []string{fmt.Sprintf("%d of the hosts did not answer, such as %s, so files may be missing", len(silent), slices.Min(silent))}
	}
	return kept, notes
}

// Results returns the copies of a job's upload in which its programs have left files.
func (s *Service) Results(ctx context.Context, files KeptFiles) *musterv1.LogsResponse {
	files.Query.Results = true
	kept, notes := s.listKept(ctx, files)
	return &musterv1.LogsResponse{Results: kept, Notes: notes, Ended: true}
}

// ForgottenLogs returns the page of a job's logs that follows a cursor. It changes the cursor.
func (s *Service) ForgottenLogs(ctx context.Context, files KeptFiles, q *musterv1.LogsRequest, c *musterv1.LogsCursor) *musterv1.LogsResponse {
	files.Query.Rank, files.Query.From = q.Rank, c.Log
	kept, notes := s.listKept(ctx, files)
	p := &forgottenPage{Service: s, files: files, request: q, began: time.Now(), response: &musterv1.LogsResponse{Notes: notes}}
	offset := c.Offset
	if len(kept) > 0 && bounds.CompareKept(kept[0], c.Log) != 0 { // the log of the cursor has gone
		offset = nil
	}
	c.Generation, c.Log, c.Offset = files.Query.Job, nil, nil
	for i, log := range kept {
		if i == bounds.MaxKept-1 { // only the next list shows whether this is the latest run of its rank
			c.Log = log
			break
		}
		isSuperseded := i+1 < len(kept) && kept[i+1].World == log.World && kept[i+1].Rank == log.Rank
		if q.LastLines != nil && isSuperseded {
			continue
		}
		if next, isDone := p.add(ctx, log, offset); !isDone {
			c.Log, c.Offset = log, next
			break
		}
		offset = nil
	}
	p.response.More, p.response.Ended = c.Log != nil, c.Log == nil
	p.response.Cursor, _ = proto.Marshal(c) // its texts were decoded before, so they are valid
	return p.response
}

// forgottenPage builds one response.
type forgottenPage struct {
	*Service
	files    KeptFiles
	request  *musterv1.LogsRequest
	began    time.Time
	response *musterv1.LogsResponse
	size     int
}

// add reads a log from an offset, or from where the request begins if that is nil. If the page is
// full before the log ends, it returns where to continue.
func (p *forgottenPage) add(ctx context.Context, log *musterv1.KeptFiles, offset *int64) (next *int64, isDone bool) {
	host := slices.IndexFunc(p.files.Hosts, func(h *musterv1.OutputRun) bool { return h.Machine == log.Machine })
	run := proto.CloneOf(p.files.Hosts[host])
	run.World, run.Generation, run.ClusterId = log.World, log.Generation, p.files.Query.ClusterId
	run.Rank, run.Serial = log.Rank, log.Serial
	for p.size < pageBytes && time.Since(p.began) < pageTime {
		q := &musterv1.OutputQuery{Run: run, LastLines: p.request.LastLines}
		if offset != nil {
			q.Offset, q.LastLines = *offset, nil
		}
		e, err := p.excerpt(ctx, q)
		if err != nil {
			p.note(log, "cannot read from host %s: %v", log.Machine, err)
			return nil, true
		}
		if q.LastLines == nil && e.Offset > q.Offset {
			p.note(log, "skipped %d bytes that are no longer kept", e.Offset-q.Offset)
		}
		if len(e.Data) > 0 {
			p.response.Chunks = append(p.response.Chunks, &musterv1.LogsResponse_Chunk{World: log.World, Rank: log.Rank, Data: e.Data})
			p.size += len(e.Data)
		}
		if len(e.Data) == 0 || endOf(e) >= e.Size {
			return nil, true
		}
		offset = new(endOf(e))
	}
	return offset, false
}

func (p *forgottenPage) note(log *musterv1.KeptFiles, format string, args ...any) {
	p.response.Notes = append(p.response.Notes, fmt.Sprintf("%s/%d: ", log.World, log.Rank)+fmt.Sprintf(format, args...))
}
