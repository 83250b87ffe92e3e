package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system"
	"muster/system/execs"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

const (
	// helloTimeout bounds the time to the first applied hello, and the time to apply any hello.
	helloTimeout = 5 * time.Second
	// lastSendTimeout is how long the client may take to read the last message.
	lastSendTimeout = time.Second
)

// stream is the connection of one client process, which may have many members.
type stream struct {
	hub     *Hub
	caller  *musterv1.Caller
	grpc    grpc.BidiStreamingServer[musterv1.SessionRequest, musterv1.SessionResponse]
	out     *outbox
	conn    *connection // set by Hub.enter
	session *system.Session
	apply   func(context.Context, *musterv1.Answers) (*musterv1.Outcome, error) // session.Answer
	end     context.CancelFunc
	greeted atomic.Bool   // a hello was applied
	keepers atomic.Uint32 // of the last report
	usage   atomic.Pointer[sample]
	execs   atomic.Pointer[execs.Session]
	ended   <-chan struct{}

	patient, veryPatient bool // see rpcstatus.PatientKey

	members []id.Member // guarded by hub.mu

	followsSettings bool // its client knows MemberSettings
	settingsMu      sync.Mutex
	settings        *musterv1.MemberSettings // the last ones that were queued; nil before the welcome
}

// Serve serves one stream until the client closes it, the term ends or the Hub closes. If this
// node does not lead, Serve redirects the client to the leader.
func (h *Hub) Serve(caller *musterv1.Caller, g grpc.BidiStreamingServer[musterv1.SessionRequest, musterv1.SessionResponse]) error {
	s := &stream{hub: h, caller: caller, grpc: g, out: newOutbox(&h.relayed)}
	values := metadata.ValueFromIncomingContext(g.Context(), rpcstatus.PatientKey)
	s.patient, s.veryPatient = len(values) > 0, slices.Contains(values, rpcstatus.VeryPatient)
	s.followsSettings = clientFollowsSettings(g.Context())
	defer s.out.close()
	h.awaitSuccessor(g.Context())
	session, err := h.sys.Attach(caller, s.out.ackReports, s.out.verdicts)
	if errors.Is(err, system.ErrUnbuilt) {
		return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "%v", err)
	}
	if err != nil {
		return s.redirect()
	}
	s.session, s.apply, s.out.relayed.reader = session, session.Answer, session.Rights()
	ctx, cancel := context.WithCancel(g.Context())
	defer cancel()
	s.end, s.ended = cancel, ctx.Done()
	if !h.enter(s) {
		return s.redirect()
	}
	defer func() {
		if absent, resumed := h.leave(s); session.Context().Err() == nil {
			session.Close(absent)
			session.DeliverOrders(resumed)
		}
	}()
	return s.serve(ctx)
}

// serve starts the reader and the writer, and returns when the stream should end. Its caller then
// ends ctx and the gRPC stream, which unblocks both goroutines. ctx does not derive from the
// term's context: with ten thousand streams, registering there is a bottleneck.
func (s *stream) serve(ctx context.Context) error {
	broken := make(chan error, 2)
	written := make(chan error, 1)
	go func() { broken <- s.read(ctx, &answerer{broken: broken}) }()
	go func() {
		err := s.write(ctx, broken)
		if errors.Is(err, errEnded) {
			err = s.redirect() // here, since it blocks if the client does not read
		}
		written <- err
	}()
	err, ended := error(nil), false
	select {
	case err = <-written:
	case <-ctx.Done():
		ended = true
	case <-s.session.Context().Done():
		s.end()
		ended = true
	}
	if ended {
		select {
		case err = <-written:
		case <-time.After(lastSendTimeout): // the client does not read
			return rpcstatus.New(musterv1.Reason_REASON_NOT_SERVING, "the leader is stopping and the client is not reading: "+
				"connect to another node")
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// errEnded means that the term or the node ends. The client is redirected.
var errEnded = errors.New("the leadership term has ended")

// write sends messages until the stream should end.
func (s *stream) write(ctx context.Context, broken <-chan error) error {
	helloDeadline := time.After(helloTimeout)
	done := ctx.Done()
	for {
		select {
		case <-done:
			if s.grpc.Context().Err() == nil {
				if s.hub.isStopping.Load() {
					_ = s.flush() // the extension of a host
				}
				return errEnded
			}
			return ctx.Err()
		case err := <-broken:
			proposalFailed := errors.Is(err, system.ErrNotApplied) || errors.Is(err, system.ErrOutcomeUnknown)
			if proposalFailed || s.session.Context().Err() != nil {
				return errEnded
			}
			_ = s.flush() // verdicts may explain the error
			return err
		case <-s.out.wake:
			if err := s.flush(); err != nil {
				return err
			}
		case <-helloDeadline:
			helloDeadline = nil
			if !s.greeted.Load() {
				return form.Invalid("hello", "none was applied within %v: send a hello first", helloTimeout)
			}
		}
	}
}

// flush sends all waiting messages. If there are none and a frame is due, it sends a frame.
func (s *stream) flush() error {
	responses, overflow := s.out.take()
	if overflow {
		return rpcstatus.New(musterv1.Reason_REASON_FULL, "more than %d messages are queued: read faster, then connect again", maxQueued)
	}
	if due := s.out.takeFrame(); due && len(responses) == 0 {
		responses = []*musterv1.SessionResponse{s.frame()}
		s.conn.announce(responses[0])
	}
	for _, r := range responses {
		if err := s.grpc.Send(r); err != nil {
			return err
		}
	}
	s.conn.wrote()
	return nil
}

// read handles messages until the stream breaks.
func (s *stream) read(ctx context.Context, answers *answerer) error {
	for {
		m, err := s.grpc.Recv()
		if err != nil {
			return err
		}
		if err := form.Check(m); err != nil {
			return err
		}
		if err := s.handle(ctx, m, answers); err != nil {
			return err
		}
	}
}

// handle handles one valid message.
func (s *stream) handle(ctx context.Context, m *musterv1.SessionRequest, answers *answerer) error {
	if hello := m.GetHello(); hello != nil {
		if err := s.hello(ctx, hello); err != nil {
			return err
		}
		s.greeted.Store(true)
		return nil
	}
	if !s.greeted.Load() {
		return rpcstatus.Error(&musterv1.Refusal{
			Reason: musterv1.Reason_REASON_INVALID, Field: "hello", Message: "the first message of a session must be a hello",
		})
	}
	if report := m.GetReport(); report != nil {
		s.keepers.Store(report.GetKeepers())
		s.keepUsage(report)
		if err := s.session.Report(report); err != nil {
			return rpcstatus.New(musterv1.Reason_REASON_FULL, "%v: connect again and report less often", err)
		}
		return nil
	}
	if s.relay(m) {
		return nil
	}
	answer := answerOf(m)
	if err := s.session.Check(answer); err != nil {
		return rpcstatus.New(musterv1.Reason_REASON_SUPERSEDED, "answer refused: %v; send a hello with the nonce of its join", err)
	}
	return answers.add(ctx, s, answer)
}

// hello applies a hello, sends the welcome and the verdicts, and delivers pending orders.
func (s *stream) hello(ctx context.Context, h *musterv1.Hello) error {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	verdicts, speaksFor, number, err := s.session.Hello(ctx, h)
	if refused, ok := errors.AsType[system.Refused](err); ok {
		return rpcstatus.Error(refused.Refusal)
	}
	if err != nil {
		return fmt.Errorf("hello: %w", err)
	}
	epoch, raftTerm := s.session.Term()
	s.sendWelcome(&musterv1.Welcome{
		Epoch: epoch, RaftTerm: raftTerm, Number: number, Node: s.hub.node, Servers: s.hub.servers(), Pass: s.session.Pass(speaksFor),
		MachineVersion: s.session.MachineVersion(), ConfirmsRuns: len(verdicts) == 0 && s.session.SpeaksForHost(),
	})
	if len(verdicts) > 0 {
		s.out.verdicts(verdicts)
	}
	s.out.forgetOrders()
	resumed := s.hub.speakFor(s, speaksFor)        // after the welcome, which must be the first message
	for _, e := range s.session.Ended(speaksFor) { // after speakFor, so that no end is missed in between
		s.out.put(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_WorldEnded{WorldEnded: e}})
	}
	s.session.DeliverOrders(speaksFor)
	s.session.DeliverOrders(resumed)
	return nil
}

// redirect sends the leader's address. Without a known leader it returns an error.
func (s *stream) redirect() error {
	hint := s.hub.leader()
	if hint == nil || hint.Node == s.hub.node {
		return rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "this node does not lead and knows no leader yet: try another node")
	}
	return s.grpc.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Redirect{Redirect: hint}})
}
