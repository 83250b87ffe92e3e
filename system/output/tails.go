package output

import (
	"cmp"
	"context"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
)

const (
	// tailRate is the number of bytes of tails that the leader confirms per second.
	tailRate = 4 << 20
	// maxBacklog bounds the tails that wait to be copied, and maxOwnBacklog those of one host.
	maxBacklog, maxOwnBacklog = 32 << 20, 256 << 10
	// copyBytes bounds the tails in one request to a node.
	copyBytes = fsm.MaxRequest * 3 / 4
	// copyDelay collects tails for one request, and lets a restart go first.
	copyDelay = 20 * time.Millisecond
	// A node that does not answer within peerTimeout is left out for peerPause.
	peerTimeout, peerPause = time.Second, 5 * time.Second
	// catchUpDelay lets sessions return to a new leader before it reads the tails of other nodes.
	catchUpDelay = time.Second
)

// waiting is a message with tails that the other nodes do not have yet.
type waiting struct {
	*musterv1.HostOutput
	cost int
}

// keep stores the tails of runs that their sender has had, and queues them for the other nodes.
func (s *Service) keep(m *musterv1.HostOutput) {
	// Omits 10 fields: the valid tails follow.
	w, skew := waiting{&musterv1.HostOutput{Host: m.Host, Seq: m.Seq}, runCost}, skewOf(m)
	for _, e := range m.Tails {
		if !validTail(e) || !s.attribute(m.Host, e.Run) {
			continue
		}
		e = since(e, 0)
		e.Run.ProtoReflect().SetUnknown(nil)
		e.Run.Pass = ""
		e.Run.BeganUnixMs += skew
		shift(e, skew)
		w.Tails, w.cost = append(w.Tails, e), w.cost+costOf(e)
	}
	s.mu.Lock()
	fits := s.backlogBytes+w.cost <= maxBacklog && s.backlogOf[m.Host.Rank]+w.cost <= maxOwnBacklog
	if fits {
		s.backlog, s.backlogBytes = append(s.backlog, w), s.backlogBytes+w.cost
		s.backlogOf[m.Host.Rank] += w.cost
	}
	s.mu.Unlock()
	for _, e := range w.Tails {
		if !fits { // readers can still find the host
			// Omits Offset, Data, Marks, UnixMs.
			e = &musterv1.Excerpt{Run: e.Run, Size: e.Size}
		}
		s.store.add(e)
	}
	if poke(s.wake); !fits {
		s.confirm(m, true)
	}
}

// attribute reports whether a host has had a run. The state decides while the run lasts, then an
// earlier tail, and else the pass.
func (s *Service) attribute(host *musterv1.ProcRef, run *musterv1.OutputRun) bool {
	var possible, certain bool
	if s.cfg.Read(func(st *fsm.State) { possible, certain = st.AttributeOutput(host, run) }); certain || !possible {
		return certain
	}
	if known := s.store.get(run); known != nil {
		return known.Run.Machine == run.Machine && known.Run.Owner == run.Owner
	}
	return s.cfg.Proves(run)
}

func (s *Service) confirm(m *musterv1.HostOutput, busy bool) {
	if m.Seq != 0 {
		s.cfg.Send(m.Host, &musterv1.SessionResponse{Body: &musterv1.SessionResponse_TailsReceipt{TailsReceipt: &musterv1.TailsReceipt{Seq: m.Seq, Busy: busy}}})
	}
}

// takeBacklog removes the first messages from the backlog.
func (s *Service) takeBacklog() (batch []waiting, cost int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.backlog) > 0 && (cost == 0 || cost+s.backlog[0].cost <= copyBytes) {
		w := s.backlog[0]
		s.backlog[0], s.backlog = waiting{}, s.backlog[1:]
		batch, cost = append(batch, w), cost+w.cost
		if s.backlogOf[w.Host.Rank] -= w.cost; s.backlogOf[w.Host.Rank] == 0 {
			delete(s.backlogOf, w.Host.Rank)
		}
	}
	if s.backlogBytes -= cost; len(s.backlog) > 0 {
		poke(s.wake)
	}
	return batch, cost
}

// copyBacklog sends tails to the nodes that answer, and then confirms them, until ctx ends.
func (s *Service) copyBacklog(ctx context.Context, peers Peers) {
	var timedOut sync.Map // the time of the last timeout, by name of the node
	pause := copyDelay
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		clock.Sleep(ctx, pause)
		batch, cost := s.takeBacklog()
		pause = max(copyDelay, time.Duration(cost)*time.Second/tailRate)
		q := &musterv1.TailsRequest{}
		for _, w := range batch {
			q.Tails = append(q.Tails, w.Tails...)
		}
		copyToPeers(ctx, peers, q, &timedOut)
		for _, w := range batch {
			s.confirm(w.HostOutput, false)
		}
	}
}

// copyToPeers sends tails to the other nodes at once, and waits for the calls to end. It leaves out
// a node for peerPause after a timeout.
func copyToPeers(ctx context.Context, peers Peers, q *musterv1.TailsRequest, timedOut *sync.Map) {
	var calls sync.WaitGroup
	for _, peer := range peers.Others() {
		if len(q.Tails) == 0 {
			continue
		}
		if at, ok := timedOut.Load(peer.GetName()); ok && time.Since(at.(time.Time)) < peerPause {
			continue
		}
		calls.Go(func() {
			began := time.Now()
			_, err := callPeer(ctx, peers, peer, q)
			if err != nil && time.Since(began) >= peerTimeout {
				timedOut.Store(peer.GetName(), time.Now())
			}
		})
	}
	calls.Wait()
}

func callPeer(ctx context.Context, peers Peers, peer *musterv1.NodeStatus, q *musterv1.TailsRequest) (*musterv1.TailsResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	return peers.Tails(ctx, peer, q)
}

// Tails serves the request of another node.
func (s *Service) Tails(q *musterv1.TailsRequest) *musterv1.TailsResponse {
	for _, e := range q.GetTails() {
		if validTail(e) {
			s.store.add(e)
		}
	}
	if q.GetAfter() == nil {
		return &musterv1.TailsResponse{}
	}
	return &musterv1.TailsResponse{Tails: s.store.after(q.After, 2*copyBytes)}
}

// CatchUp reads the tails of the other nodes, since this one may have been away. A new leader calls
// it. It returns when all have answered, or ctx ends.
func (s *Service) CatchUp(ctx context.Context, peers Peers) {
	cursors := map[string]*tailsCursor{} // by name of the node
	for pause := catchUpDelay; clock.Sleep(ctx, pause); pause = peerPause {
		anyFailed := false
		for _, peer := range peers.Others() {
			name := peer.GetName()
			if cursors[name] == nil {
				cursors[name] = &tailsCursor{}
			}
			if err := s.readTails(ctx, peers, peer, cursors[name]); err != nil {
				anyFailed = true
			}
		}
		if !anyFailed {
			return
		}
	}
}

// tailsCursor records how far the tails of another node have been read.
type tailsCursor struct {
	after *musterv1.OutputRun // the run of the last tail; nil before the first page
	done  bool
}

// readTails stores the remaining pages of a node's tails, until ctx ends or a call fails.
func (s *Service) readTails(ctx context.Context, peers Peers, peer *musterv1.NodeStatus, c *tailsCursor) error {
	for !c.done && clock.Sleep(ctx, copyDelay) {
		page, err := callPeer(ctx, peers, peer, &musterv1.TailsRequest{After: cmp.Or(c.after, &musterv1.OutputRun{})})
		if err != nil {
			return err
		}
		s.Tails(&musterv1.TailsRequest{Tails: page.Tails})
		if len(page.Tails) == 0 {
			c.done = true
		} else {
			c.after = page.Tails[len(page.Tails)-1].Run
		}
	}
	return nil
}
