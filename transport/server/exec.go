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
	"time"

	"google.golang.org/grpc"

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
	messages := receiveExec(ctx, stream, end)
	first, err := awaitExecStart(ctx, messages)
	if err != nil {
		return err
	}
	term, start := s.cfg.System.TermContext(), first.GetStart()
	generation, parallel, release, err := s.admitExec(ctx, first)
	if err == errNotLeading {
		return (&clusterService{s: s}).notLeader()
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err) // a later message may have been malformed
	}
	defer release()
	defer context.AfterFunc(term, func() { end(errExecTerm) })()
	defer context.AfterFunc(s.stopping, func() { end(errExecTerm) })()
	find := (*fsm.State).ExecTarget
	if start.GetLaunch() != "" {
		find = (*fsm.State).LaunchTarget
	} else if start.GetSsh() {
		find = (*fsm.State).SSHTarget
	}
	call := execs.NewCall(execs.Config{
		Start: start, Caller: fsm.CallerName(callerOf(ctx)), Session: s.cfg.Sessions.Execs, Send: stream.Send,
		Target: func(rank uint32) (target fsm.ExecTarget) {
			s.local(func(st *fsm.State) { target = find(st, generation, rank) })
			return target
		},
	})
	if err := stream.Send(&musterv1.ExecResponse{Body: &musterv1.ExecResponse_Accepted{Accepted: true}}); err != nil {
		return err
	}
	go func() { end(s.followExec(ctx, first, messages, call)) }()
	err = call.Run(ctx, s.execRanks(generation, start), parallel)
	if errors.Is(err, execs.ErrCredit) {
		return form.Invalid("credit", "%v", err)
	}
	return err
}

// receiveExec passes on well-formed messages until the handler returns. Anything else ends the
// call, and so does a caller that closes its side, since it can return no more credits.
func receiveExec(ctx context.Context, stream execStream, end context.CancelCauseFunc) <-chan *musterv1.ExecRequest {
	messages := make(chan *musterv1.ExecRequest)
	go func() {
		for {
			q, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				err = form.Invalid("body", "the caller has closed its side: keep it open to return credits")
			} else if err == nil {
				err = form.Check(q)
			}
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

func awaitExecStart(ctx context.Context, messages <-chan *musterv1.ExecRequest) (*musterv1.ExecRequest, error) {
	select {
	case q := <-messages:
		if q.GetStart() == nil {
			return nil, form.Invalid("start", "must be the first message")
		}
		return q, nil
	case <-time.After(execStartTimeout):
		return nil, form.Invalid("start", "none has arrived within %v", execStartTimeout)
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
		return 0, 0, nil, notStarted(cmp.Or(err, rpcstatus.Error(refusal)))
	}
	parallel = min(parallel, cmp.Or(int(q.GetStart().GetParallel()), execs.DefaultParallel))
	caller := callerOf(ctx)
	name := fmt.Sprint(caller.GetKind(), cmp.Or(fsm.CallerName(caller), caller.GetAddress())) // callers of an open cluster have no names
	if release, err = s.execs.Take(name, rights, parallel); err != nil {
		s.cfg.Limited(LimitStreams)
		return 0, 0, nil, rpcstatus.New(musterv1.Reason_REASON_FULL, "%v", err)
	}
	if isLaunch { // it is part of the program, and one for each host would displace the history
		return record.Generation, parallel, release, nil
	}
	command := &musterv1.Command{Body: &musterv1.Command_Exec{Exec: record}}
	if _, err := apply(ctx, s, command, (*musterv1.Outcome).GetRefusal); err != nil {
		release()
		return 0, 0, nil, notStarted(err)
	}
	return record.Generation, parallel, release, nil
}

// notStarted lets the caller retry if only the fate of the event is unknown.
func notStarted(err error) error {
	if rpcstatus.Refusal(err).GetReason() == musterv1.Reason_REASON_OUTCOME_UNKNOWN {
		return rpcstatus.New(musterv1.Reason_REASON_DROPPED, "the leader could not record the exec, so it has not started it: retry")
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
	ctx context.Context, first *musterv1.ExecRequest, messages <-chan *musterv1.ExecRequest, call *execs.Call,
) error {
	check := time.NewTicker(execCheckInterval)
	defer check.Stop()
	for {
		select {
		case q := <-messages:
			switch {
			case q.GetStart() != nil:
				return form.Invalid("start", "must be the first message, and no other one")
			case q.GetInput() != nil && first.GetStart().GetAll():
				return form.Invalid("input", "commands beside all ranks get none")
			}
			call.Receive(q)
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
		for from, more := uint32(0), true; more; more = from != 0 {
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
