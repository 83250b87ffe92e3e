package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/execs"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

const (
	// execStartTimeout bounds the wait for the first message of an exec, and then for its event.
	execStartTimeout = 10 * time.Second
	// execCheckInterval is how often the rights of a running exec are checked against its world.
	execCheckInterval = time.Second
)

type execStream = grpc.BidiStreamingServer[musterv1.ExecRequest, musterv1.ExecResponse]

var errExecTerm = rpcstatus.New(musterv1.Reason_REASON_NOT_LEADER, "the leader has changed, which ends every exec: run the command again")

// Exec records an exec in the history of its world, and then relays its commands.
func (v *systemService) Exec(stream execStream) error {
	s := v.s
	ctx, end := context.WithCancelCause(stream.Context())
	defer end(nil)
	var resumable atomic.Pointer[execs.Resumable]
	messages := receiveExec(ctx, stream.Recv, end, func(segment *musterv1.ExecSegment) error {
		if call := resumable.Load(); call != nil {
			return call.Pass(segment)
		}
		return form.Invalid("segment", "is only for a command with a ticket")
	})
	first, err := awaitFirst(ctx, messages, "start", (*musterv1.ExecRequest).GetStart)
	if err != nil {
		return err
	}
	term, start := s.cfg.System.TermContext(), first.GetStart()
	e := &execCall{s: s, stream: stream, term: term, end: end, first: first, messages: messages, call: &resumable}
	if start.GetResume() != nil {
		return s.execError(e.resume(ctx))
	}
	generation, parallel, release, err := s.admitExec(ctx, first)
	if err != nil {
		return cmp.Or(context.Cause(ctx), s.execError(err)) // a later message may have been malformed
	}
	defer release()
	var resumes bool
	s.local(func(st *fsm.State) { resumes = st.ExecResumes(generation, start) })
	if resumes {
		return s.execError(e.begin(ctx, generation, parallel))
	}
	defer s.untilTermEnds(term, func() { end(errExecTerm) })()
	call := execs.NewCall(e.config(ctx, generation))
	if err := stream.Send(&musterv1.ExecResponse{Body: &musterv1.ExecResponse_Accepted{Accepted: true}}); err != nil {
		return err
	}
	go func() { end(s.followExec(ctx, first, messages, call.Receive)) }()
	return s.execError(call.Run(ctx, s.execRanks(generation, start), parallel))
}

// execCall is a call of Exec whose first message has arrived.
type execCall struct {
	s        *Server
	stream   execStream
	term     context.Context
	end      context.CancelCauseFunc
	first    *musterv1.ExecRequest
	messages <-chan *musterv1.ExecRequest
	call     *atomic.Pointer[execs.Resumable] // gets the segments
}

func (e *execCall) config(ctx context.Context, generation uint64) execs.Config {
	find := (*fsm.State).ExecTarget
	if e.first.GetStart().GetLaunch() != "" {
		find = (*fsm.State).LaunchTarget
	} else if e.first.GetStart().GetSsh() {
		find = (*fsm.State).SSHTarget
	}
	return execs.Config{
		Start: e.first.GetStart(), Caller: fsm.CallerName(callerOf(ctx)), Session: e.s.cfg.Sessions.Execs, Send: e.stream.Send,
		Target: func(rank uint32) (target fsm.ExecTarget) {
			e.s.local(func(st *fsm.State) { target = find(st, generation, rank) })
			return target
		},
	}
}

// untilTermEnds calls end when the term ends or the server stops, unless stop was called.
func (s *Server) untilTermEnds(term context.Context, end func()) (stop func()) {
	ofTerm, ofServer := context.AfterFunc(term, end), context.AfterFunc(s.stopping, end)
	return func() { _, _ = ofTerm(), ofServer() }
}

// execError returns the status for the end of a call.
func (s *Server) execError(err error) error {
	switch err {
	case execs.ErrOver:
		return nil
	case errNotLeading:
		return (&clusterService{s: s}).notLeader()
	case execs.ErrCredit:
		return form.Invalid("credit", "%v", err)
	case execs.ErrAgain, execs.ErrHeld:
		return rpcstatus.New(musterv1.Reason_REASON_DROPPED, "%v: call again", err)
	}
	return err
}

// execMessage is from a caller or a host.
type execMessage interface {
	proto.Message
	GetSegment() *musterv1.ExecSegment
}

// receiveExec passes on well-formed messages until the handler returns. Anything else ends the
// call, and so does a caller that closes its side, since it can return no more credits.
// Segments go to pass, and nothing more is read meanwhile.
func receiveExec[M execMessage](
	ctx context.Context, receive func() (M, error), end context.CancelCauseFunc,
	pass func(*musterv1.ExecSegment) error,
) <-chan M {
	messages := make(chan M)
	go func() {
		for {
			q, err := nextExecMessage(receive, pass)
			if err != nil {
				end(err)
				return
			}
			select {
			case messages <- q:
			case <-ctx.Done():
				return
			}
		}
	}()
	return messages
}

// nextExecMessage returns the next message that is not a segment. It checks each message, and hands
// segments to pass.
func nextExecMessage[M execMessage](receive func() (M, error), pass func(*musterv1.ExecSegment) error) (M, error) {
	for {
		q, err := receive()
		if errors.Is(err, io.EOF) {
			return q, form.Invalid("body", "the caller has closed its side: keep it open to return credits")
		}
		if err != nil {
			return q, err
		}
		if err := form.Check(q); err != nil {
			return q, err
		}
		if q.GetSegment() == nil {
			return q, nil
		}
		if err := pass(q.GetSegment()); err != nil {
			return q, err
		}
	}
}

// awaitFirst returns the first message, which must have a field.
func awaitFirst[M, F any](ctx context.Context, messages <-chan *M, name string, field func(*M) *F) (*M, error) {
	select {
	case q := <-messages:
		if field(q) == nil {
			return nil, form.Invalid(name, "must be the first message")
		}
		return q, nil
	case <-time.After(execStartTimeout):
		return nil, form.Invalid(name, "none has arrived within %v", execStartTimeout)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// admitExec checks an exec, reserves its commands until release is called, and records it.
func (s *Server) admitExec(ctx context.Context, q *musterv1.ExecRequest) (generation uint64, parallel int, release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, execStartTimeout)
	defer cancel()
	record, isLaunch := execRecord(q.GetStart()), q.GetStart().GetLaunch() != ""
	var rights fsm.Rights
	var refusal *musterv1.Refusal
	if _, err := s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		rights = r
		if isLaunch {
			record.Generation, refusal = st.CheckLaunch(q.GetStart())
			parallel = 1
		} else {
			record.Generation, parallel, refusal = st.CheckExec(record)
		}
	}); err != nil || refusal != nil {
		if refusal != nil && s.isBatchWorld(record.World, record.Generation) {
			refusal.Message = batchAdvice(refusal.Message)
		}
		return 0, 0, nil, notStarted(cmp.Or(err, rpcstatus.Error(refusal)))
	}
	parallel = min(parallel, cmp.Or(int(q.GetStart().GetParallel()), execs.DefaultParallel))
	if release, err = s.takeExecs(callerOf(ctx), rights, parallel); err != nil {
		return 0, 0, nil, err
	}
	if isLaunch { // it is part of the program, and one for each host would displace the history
		return record.Generation, parallel, release, nil
	}
	if err := s.recordExec(ctx, record); err != nil {
		release()
		return 0, 0, nil, err
	}
	return record.Generation, parallel, release, nil
}

// execAccount names a caller in the limits. Those of an open cluster have only addresses.
func execAccount(caller *musterv1.Caller) string {
	return fmt.Sprint(caller.GetKind(), cmp.Or(fsm.CallerName(caller), caller.GetAddress()))
}

func (s *Server) takeExecs(caller *musterv1.Caller, rights fsm.Rights, n int) (release func(), err error) {
	if release, err = s.execs.Take(execAccount(caller), rights, n); err != nil {
		s.cfg.Limited(LimitStreams)
		return nil, rpcstatus.New(musterv1.Reason_REASON_FULL, "%v", err)
	}
	return release, nil
}

func (s *Server) recordExec(ctx context.Context, record *musterv1.ExecRecord) error {
	_, err := apply(ctx, s, &musterv1.Command{Body: &musterv1.Command_Exec{Exec: record}}, (*musterv1.Outcome).GetRefusal)
	return notStarted(err)
}

// notStarted lets the caller retry if only the fate of the event is unknown.
func notStarted(err error) error {
	if rpcstatus.Refusal(err).GetReason() == musterv1.Reason_REASON_OUTCOME_UNKNOWN {
		return rpcstatus.New(musterv1.Reason_REASON_DROPPED, "the leader could not record the exec, so the command was not started: try again")
	}
	return err
}

// execRecord omits the arguments, since all readers of the world see its history. It also cuts the
// program short where a caller may have taken it for a line of a shell, such as "KEY=secret run".
func execRecord(q *musterv1.ExecStart) *musterv1.ExecRecord {
	r := &musterv1.ExecRecord{World: q.GetWorld(), Terminal: q.GetTerminal() != nil, Ssh: q.GetSsh()}
	if !q.GetAll() {
		r.Rank = new(q.GetRank())
	}
	if command := q.GetCommand(); len(command) > 0 {
		program := command[0][:min(len(command[0]), fsm.MaxName)]
		if i := bytes.IndexAny(program, "= \t\r\n"); i >= 0 {
			program = slices.Concat(program[:i+1], []byte("..."))
		}
		r.Program, r.Arguments = strings.ToValidUTF8(string(program), "?"), uint32(len(command)-1)
	}
	return r
}

// followExec passes on the later messages of a caller, and returns why the call must end.
func (s *Server) followExec(
	ctx context.Context, first *musterv1.ExecRequest, messages <-chan *musterv1.ExecRequest, receive func(*musterv1.ExecRequest),
) error {
	check := time.NewTicker(execCheckInterval)
	defer check.Stop()
	for {
		select {
		case q := <-messages:
			switch {
			case q.GetStart() != nil:
				return form.Invalid("start", "must be sent only once, as the first message")
			case q.GetInput() != nil && first.GetStart().GetAll():
				return form.Invalid("input", "a command that runs on all ranks does not accept input")
			}
			receive(q)
		case <-check.C:
			if _, refusal := s.authorize(ctx, first); refusal != nil {
				return rpcstatus.Error(refusal)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// execRanks returns the ranks of an exec. It reads those of a large world page by page.
func (s *Server) execRanks(generation uint64, q *musterv1.ExecStart) iter.Seq[uint32] {
	if !q.GetAll() {
		return slices.Values([]uint32{q.GetRank()})
	}
	return func(yield func(uint32) bool) {
		for from, more := q.GetResume().GetNextRank(), true; more; more = from != 0 {
			var ranks []uint32
			s.local(func(st *fsm.State) { ranks, from = st.ExecRanks(generation, from) })
			for _, rank := range ranks {
				if !yield(rank) {
					return
				}
			}
		}
	}
}
