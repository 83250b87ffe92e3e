package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// OutputHandler is a HostHandler that serves the output and the stacks of its programs.
type OutputHandler interface {
	// Query returns the excerpt, dump or series, in at most 48 KiB. It is called concurrently.
	Query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error)
}

// maxQueries bounds the queries that a host works on. The leader sends one for output, six for
// series and eight for dumps at a time, so there are more only if the disk hangs.
const maxQueries = 16

var (
	errTailsDropped = errors.New("the leader receives too much output")
	errNoFates      = errors.New("query the fates of logs: the leader has sent none")
)

// outputLane holds the tails that wait for a session. The zero value is ready for use.
type outputLane struct {
	queries atomic.Int32

	mu      sync.Mutex
	seq     uint64
	tails   []*musterv1.Excerpt
	fates   *musterv1.LogFatesQuery // in place of tails
	receipt chan *musterv1.TailsReceipt
}

// AnnounceOutput reports that a run has written size bytes. Call it before Exited, so that a reader
// that has seen the exit finds the output.
func (r *Rank) AnnounceOutput(run *musterv1.OutputRun, size int64) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.announced = &musterv1.Excerpt{Run: run, Size: size}
}

// announcementOf returns the announcement that must precede the exit of a run, or nil.
func (h *hosting) announcementOf(run *musterv1.HeldRank) *musterv1.Excerpt {
	if run.Exit == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.runs[run.Order]; r != nil {
		return r.announced
	}
	return nil
}

// deferAnnounced removes from a hello the exits that must follow an announcement.
func (h *hosting) deferAnnounced(runs []*musterv1.HeldRank) {
	for _, r := range runs {
		if r.Started && h.announcementOf(r) != nil {
			r.Exit = nil
		}
	}
}

// SendTails sends the new output of a host's programs, at most 48 KiB, and waits until the servers
// have it. It must not be called concurrently.
func (m *Member) SendTails(ctx context.Context, tails []*musterv1.Excerpt) error {
	if m.host == nil {
		return errors.New("send tails: the member is not a host")
	}
	receipt, err := m.awaitReceipt(ctx, tails, nil)
	if receipt.GetBusy() {
		return errTailsDropped
	}
	return err
}

// LogFates returns what has become of at most 512 worlds whose logs a host has. It must not be
// called concurrently with itself or SendTails.
func (m *Member) LogFates(ctx context.Context, worlds []*musterv1.LogFatesQuery_World) (*musterv1.LogFates, error) {
	if m.host == nil {
		return nil, errors.New("query the fates of logs: the member is not a host")
	}
	receipt, err := m.awaitReceipt(ctx, nil, &musterv1.LogFatesQuery{Worlds: worlds})
	if fates := receipt.GetFates(); fates != nil && len(fates.GetFates()) == len(worlds) {
		return fates, nil
	}
	return nil, cmp.Or(err, errNoFates)
}

// awaitReceipt sends tails or a query in each session, until a leader responds.
func (m *Member) awaitReceipt(ctx context.Context, tails []*musterv1.Excerpt, q *musterv1.LogFatesQuery) (*musterv1.TailsReceipt, error) {
	o, receipt := &m.host.output, make(chan *musterv1.TailsReceipt, 1)
	o.mu.Lock()
	o.seq, o.tails, o.fates, o.receipt = o.seq+1, tails, q, receipt
	o.mu.Unlock()
	m.poke()
	select {
	case r := <-receipt:
		return r, nil
	case <-m.done:
		return nil, cmp.Or(m.Err(), ErrClosed)
	case <-ctx.Done():
		return nil, contextError(ctx)
	}
}

func (o *outputLane) receive(r *musterv1.TailsReceipt) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.receipt != nil && r.GetSeq() == o.seq {
		o.receipt <- r
		o.tails, o.fates, o.receipt = nil, nil, nil
	}
}

// query answers a query on a goroutine that ends with the handler. The session does not wait for
// it, since a hanging disk must not stop reports.
func (s *session) query(q *musterv1.OutputQuery) {
	h := s.member.host
	if h == nil || h.output.queries.Load() >= maxQueries {
		return
	}
	if !s.mayObey() {
		s.sendHostOutput(&musterv1.HostOutput{Query: q.GetId(), Problem: "its lease had ended when the query arrived"})
		return
	}
	h.output.queries.Add(1)
	go func() {
		defer h.output.queries.Add(-1)
		answer := &musterv1.HostOutput{Problem: "it does not offer that"}
		if handler, ok := h.handler.(OutputHandler); ok {
			var err error
			if answer, err = handler.Query(s.stream.Context(), q); err != nil {
				answer = &musterv1.HostOutput{Problem: shortCause(err)}
			}
		}
		answer.Query = q.GetId()
		select {
		case s.output <- answer:
			h.poke()
		default: // the leader has given up
		}
	}()
}

// sendAnnounced announces the output of the runs whose exits this session is about to send.
func (s *session) sendAnnounced(runs []*musterv1.HeldRank) {
	var announced []*musterv1.Excerpt
	for _, r := range runs {
		if e := s.member.host.announcementOf(r); e != nil && s.runs[r.Order].GetExit() == nil {
			announced = append(announced, e)
		}
	}
	for some := range slices.Chunk(announced, 32) { // each has less than 1 KiB
		s.sendHostOutput(&musterv1.HostOutput{Tails: some})
	}
}

// sendOutput sends answers to queries, and tails that this session has not sent.
func (s *session) sendOutput() {
	if s.member.host == nil {
		return
	}
	for range len(s.output) {
		s.sendHostOutput(<-s.output)
	}
	o := &s.member.host.output
	o.mu.Lock()
	seq, tails, fates, waits := o.seq, o.tails, o.fates, o.receipt != nil
	o.mu.Unlock()
	if waits && seq != s.tails {
		s.tails = seq
		s.sendHostOutput(&musterv1.HostOutput{Seq: seq, Tails: tails, Fates: fates})
	}
}

func (s *session) sendHostOutput(o *musterv1.HostOutput) {
	o.Host, o.NowUnixMs = s.member.Proc(), time.Now().UnixMilli()
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Output{Output: o}})
}
