package output

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/output/bounds"
)

const (
	// readTimeout is how long a host has to send an excerpt, and callTimeout how long a call waits
	// for all its hosts.
	readTimeout, callTimeout = 2 * time.Second, 4 * time.Second
	// attachPoll is how often a query checks whether a host that is alive has a session again.
	attachPoll = 50 * time.Millisecond
	// minSkewMs is the least difference between clocks that is corrected. A smaller one may be the
	// delay of the message.
	minSkewMs = 1000
	// width is the number of ranks that one call queries at once.
	width = 64
	// hostWidth is the number of hosts that a call about all ranks queries at once.
	hostWidth = 256
	// maxNotes bounds the notes of such a call.
	maxNotes = 64
)

var (
	errGone      = errors.New("it has gone")
	errSilent    = errors.New("it does not answer")
	errMalformed = errors.New("its answer is malformed")
)

// queryKey includes the host, so that no other one can answer.
type queryKey struct {
	number uint64
	host   id.Member
}

// Receive handles a message from a session that speaks for its host. It waits for no disk or node.
func (s *Service) Receive(m *musterv1.HostOutput) {
	if m.Fates != nil {
		s.sendFates(m)
		return
	}
	if m.Query == 0 {
		s.keep(m)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case s.queries[queryKey{m.Query, id.MemberOf(m.Host)}] <- m:
	default:
	}
}

// sendFates answers a host that asks which of its logs can go.
func (s *Service) sendFates(m *musterv1.HostOutput) {
	receipt := &musterv1.TailsReceipt{Seq: m.Seq}
	if len(m.Fates.Worlds) <= bounds.MaxFates {
		s.cfg.Read(func(st *fsm.State) { receipt.Fates = st.LogFates(m.Host, m.Fates.Worlds) })
	}
	s.cfg.Send(m.Host, &musterv1.SessionResponse{Body: &musterv1.SessionResponse_TailsReceipt{TailsReceipt: receipt}})
}

// query sends a query to the host of its run, and returns the answer.
func (s *Service) query(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.HostOutput, error) {
	var host *musterv1.ProcRef
	if s.cfg.Read(func(st *fsm.State) { host = st.HostOfOutput(q.Run) }); host == nil {
		return nil, errGone
	}
	lane, limit := "output", 1
	switch {
	case q.Dump || q.Participants:
		lane, limit = "processes", dumpsPerHost
	case q.Kept != nil:
		lane = "lists"
	case q.Series != nil:
		lane, limit = "series", seriesPerHost
	}
	leave, err := s.lanes.Enter(ctx, fmt.Sprint(host.Rank, lane), 1, limit)
	if err != nil {
		return nil, errSilent
	}
	defer leave()
	q = proto.CloneOf(q)
	answer := make(chan *musterv1.HostOutput, 1)
	s.mu.Lock()
	s.lastQuery++
	key := queryKey{s.lastQuery, id.MemberOf(host)}
	q.Id, s.queries[key] = key.number, answer
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.queries, key)
	}()
	for !s.cfg.Send(host, &musterv1.SessionResponse{Body: &musterv1.SessionResponse_OutputQuery{OutputQuery: q}}) {
		if !clock.Sleep(ctx, attachPoll) {
			return nil, errSilent
		}
	}
	select {
	case <-ctx.Done():
		return nil, errSilent
	case m := <-answer:
		if m.Problem != "" {
			return nil, fmt.Errorf("%.256s", m.Problem)
		}
		if len(m.Dump.GetProcesses()) > maxProcesses {
			return nil, errMalformed
		}
		return m, nil
	}
}

// excerpt reads from a host. Times in the query and the result are those of this node.
func (s *Service) excerpt(ctx context.Context, q *musterv1.OutputQuery) (*musterv1.Excerpt, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	m, err := s.query(ctx, q)
	if err == nil && q.UntilUnixMs != 0 && skewOf(m) != 0 {
		// Omits Id, Offset, LastLines, Dump, Participants, Series, Kept: until_unix_ms excludes the
		// other kinds of query.
		m, err = s.query(ctx, &musterv1.OutputQuery{Run: q.Run, UntilUnixMs: q.UntilUnixMs - skewOf(m)})
	}
	if err != nil || !valid(m.Excerpt) {
		return nil, cmp.Or(err, errMalformed)
	}
	shift(m.Excerpt, skewOf(m))
	return m.Excerpt, nil
}

// skewOf returns the milliseconds to add to the times in a message that has just arrived.
func skewOf(m *musterv1.HostOutput) int64 {
	if skew := time.Now().UnixMilli() - m.NowUnixMs; max(skew, -skew) >= minSkewMs {
		return skew
	}
	return 0
}

func shift(e *musterv1.Excerpt, ms int64) {
	for i := range e.UnixMs {
		e.UnixMs[i] += ms
	}
}

// each calls f for 0 to n-1, up to width at once.
func each(n int, f func(i int)) { eachUpTo(width, n, f) }

func eachUpTo(atOnce, n int, f func(i int)) {
	var calls errgroup.Group
	calls.SetLimit(atOnce)
	for i := range n {
		calls.Go(func() error { f(i); return nil })
	}
	_ = calls.Wait()
}

// eachByHost calls f for each run: in their order for each host, and up to perHost at once. So a
// silent host delays only its own runs.
func eachByHost(runs []*musterv1.OutputRun, perHost int, f func(*musterv1.OutputRun)) {
	var hosts []string
	byHost := map[string][]*musterv1.OutputRun{}
	for _, run := range runs {
		if byHost[run.Machine] == nil {
			hosts = append(hosts, run.Machine)
		}
		byHost[run.Machine] = append(byHost[run.Machine], run)
	}
	eachUpTo(hostWidth, len(hosts), func(h int) {
		own := byHost[hosts[h]]
		eachUpTo(perHost, len(own), func(i int) { f(own[i]) })
	})
}

// notes collects the ranks to which each text applies. Safe for concurrent use.
type notes struct {
	mu    sync.Mutex
	ranks map[string][]uint32
}

func (n *notes) add(rank uint32, format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ranks == nil {
		n.ranks = map[string][]uint32{}
	}
	text := fmt.Sprintf(format, args...)
	n.ranks[text] = append(n.ranks[text], rank)
}

// unread notes that the host of a run has not sent its output.
func (n *notes) unread(from source, err error) {
	rest := "this is the last output that the servers have"
	if len(from.tail.Data) == 0 {
		rest = "the servers have no output"
	}
	n.add(from.run.Rank, "cannot read from host %s: %v; %s", from.run.Machine, err, rest)
}

func (n *notes) sentences() (all []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for text, ranks := range n.ranks {
		slices.Sort(ranks)
		noun := "rank"
		if ranks = slices.Compact(ranks); len(ranks) > 1 {
			noun = "ranks"
		}
		all = append(all, fmt.Sprintf("%s %s: %s", noun, id.FormatRuns(id.AppendRuns(nil, ranks)), text))
	}
	slices.Sort(all)
	return all
}

// first returns up to maxNotes sentences, and one that counts the rest.
func (n *notes) first() []string {
	all := n.sentences()
	if len(all) <= maxNotes {
		return all
	}
	return append(all[:maxNotes], fmt.Sprintf("%d more notes are omitted", len(all)-maxNotes))
}
