package members

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// resendAfter is how long a report may go unacknowledged before it is sent again. The leader
// acknowledges nothing if Raft rejects an entry, so members have to report again.
const resendAfter = 2 * time.Second

// Session reports for many members. It is for one goroutine.
type Session struct {
	// Reported is when the latest acknowledged report, or the hello, was sent.
	Reported time.Time

	stream grpc.BidiStreamingClient[musterv1.SessionRequest, musterv1.SessionResponse]
	alive  []*musterv1.RankRuns // one for each message
	seq    uint64

	mu      sync.Mutex                 // held while sending
	pending []*musterv1.SessionRequest // not acknowledged yet
	resend  *time.Timer
}

// Open opens a session for members. Adjacent members of one world share a message in each report.
// The session ends with ctx.
func (c *Client) Open(ctx context.Context, connection int, epoch uint64, procs []*musterv1.ProcRef) (*Session, error) {
	stream, err := c.service(connection).Session(ctx)
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	s := &Session{stream: stream, Reported: time.Now()}
	s.resend = time.AfterFunc(time.Hour, s.sendPending)
	s.resend.Stop() // the timer stays idle until sendPending resets it
	hello := &musterv1.Hello{Epoch: epoch}
	for _, p := range procs {
		hello.Members = append(hello.Members, &musterv1.HelloMember{Proc: p, Nonce: nonce(p.GetWorld(), p.GetRank())})
	}
	s.SetMembers(procs)
	if err := stream.Send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Hello{Hello: hello}}); err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	return s, s.receive(func(m *musterv1.SessionResponse) bool { return m.GetWelcome() != nil })
}

// SetMembers replaces the members that later reports name.
func (s *Session) SetMembers(procs []*musterv1.ProcRef) {
	s.alive = nil
	for len(procs) > 0 {
		world := procs[0].GetWorld()
		var ranks []uint32
		for ; len(procs) > 0 && procs[0].GetWorld() == world; procs = procs[1:] {
			ranks = append(ranks, procs[0].GetRank())
		}
		s.alive = append(s.alive, &musterv1.RankRuns{World: world, Role: musterv1.Role_ROLE_WORKER, Runs: id.AppendRuns(nil, ranks)})
	}
}

// Report reports all members alive and waits until a majority of the nodes has that in its log.
func (s *Session) Report() error {
	sent := time.Now()
	messages := make([]*musterv1.SessionRequest, len(s.alive))
	for i, alive := range s.alive {
		s.seq++
		messages[i] = &musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{
			Report: &musterv1.SessionReport{Seq: s.seq, Alive: []*musterv1.RankRuns{alive}},
		}}
	}
	s.mu.Lock()
	s.pending = messages
	s.mu.Unlock()
	s.sendPending() // if sending fails, receive returns an error
	err := s.receive(func(m *musterv1.SessionResponse) bool { return m.GetAckedSeq() >= s.seq })
	s.mu.Lock()
	s.pending = nil
	s.resend.Stop()
	s.mu.Unlock()
	if err == nil {
		s.Reported = sent
	}
	return err
}

func (s *Session) sendPending() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) > 0 {
		s.resend.Reset(resendAfter)
	}
	for _, m := range s.pending {
		if s.stream.Send(m) != nil {
			return
		}
	}
}

// receive reads responses until one is the expected one. It ignores verdicts on members that have
// expired.
func (s *Session) receive(expected func(*musterv1.SessionResponse) bool) error {
	for {
		m, err := s.stream.Recv()
		switch {
		case err != nil:
			return fmt.Errorf("session: %w", err)
		case m.GetRefused() != nil || m.GetRedirect() != nil:
			return fmt.Errorf("session: unexpected response: %v", m)
		case expected(m):
			return nil
		}
	}
}
