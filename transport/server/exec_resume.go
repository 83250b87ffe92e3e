package server

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/execs"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

// maxUncounted is how many checks a command without a caller may fail to get a place in the limits.
// At first its former call may still have that.
const maxUncounted = 3

// begin runs commands that can resume. They are admitted.
func (e *execCall) begin(ctx context.Context, generation uint64, parallel int) (err error) {
	defer e.open(ctx, generation)(&err)
	return e.run(ctx, e.s.execRanks(generation, e.first.GetStart()), parallel, "")
}

// resume continues the commands of an earlier call. Their world may have ended, since their hosts
// keep the output. Those that have not begun are checked and recorded like a new exec.
func (e *execCall) resume(ctx context.Context) (err error) {
	s := e.s
	start := e.first.GetStart()
	resume := start.GetResume()
	record := execRecord(start)
	record.Generation = resume.GetGeneration()
	admitting, cancel := context.WithTimeout(ctx, execStartTimeout)
	defer cancel()
	var rights fsm.Rights
	var refusal *musterv1.Refusal
	if _, err := s.read(admitting, e.first, func(st *fsm.State, r fsm.Rights) {
		rights = r
		_, _, refusal = st.CheckExec(record)
	}); err != nil {
		return err
	}
	// The call is opened first, since that frees the places that its commands have in the limits.
	leave := e.open(ctx, record.Generation)
	defer leave(&err)

	begun := countBegun(resume.GetOpen())
	parallel := max(len(resume.GetOpen()), 1)
	if resume.GetMore() {
		parallel = max(parallel, cmp.Or(int(start.GetParallel()), execs.DefaultParallel))
	}
	release, err := s.takeExecs(callerOf(ctx), rights, parallel)
	for err != nil && parallel > max(begun, 1) { // hosts may keep commands of which the caller has not heard
		parallel = max(begun, parallel/2)
		release, err = s.takeExecs(callerOf(ctx), rights, parallel)
	}
	if err != nil {
		return err
	}
	defer release()

	hasNewCommands := resume.GetMore() || begun < len(resume.GetOpen())
	if refusal == nil && !resume.GetEnd() && hasNewCommands {
		if err := s.recordExec(admitting, record); err != nil {
			refusal = rpcstatus.Refusal(err)
			if refusal == nil || rpcstatus.Transient(err) {
				return err
			}
		}
	}
	ranks := s.execRanks(record.Generation, start)
	if !resume.GetMore() {
		ranks = slices.Values([]uint32{})
	} else if refusal != nil {
		ranks = slices.Values([]uint32{resume.GetNextRank()}) // its failure stands for all that are left
	}
	return e.run(ctx, ranks, parallel, refusal.GetMessage())
}

// countBegun counts the commands that have begun. Only their tickets have a key.
func countBegun(tickets []*musterv1.ExecTicket) (n int) {
	for _, t := range tickets {
		if len(t.GetKey()) > 0 {
			n++
		}
	}
	return n
}

// open makes this call the one of its commands, until leave gets the reason of its end.
func (e *execCall) open(ctx context.Context, generation uint64) (leave func(*error)) {
	lease := e.first.GetStart().GetLease()
	call := execs.NewResumable(execs.ResumableConfig{
		Config: e.config(ctx, generation), Links: &e.s.links, Owner: callerOf(ctx), Generation: generation, End: e.end,
		Host: func(name string) (host *musterv1.ProcRef) {
			e.s.local(func(st *fsm.State) { host = st.ResumingHost(name) })
			return host
		},
		Lease: lease,
		Stays: func(rank uint32, host string) (stays bool) {
			e.s.local(func(st *fsm.State) { stays = st.RankStaysOn(generation, rank, host) })
			return stays
		},
	})
	e.call.Store(call)
	return func(cause *error) {
		err, client := e.s.execError(*cause), connOf(ctx)
		switch refused := rpcstatus.Refusal(err) != nil; {
		case err == nil, refused && !rpcstatus.Transient(err):
			call.Leave(execs.Done)
		case refused, e.term.Err() != nil, client.wasCutOff(), len(lease) > 0:
			call.Leave(execs.CutOff)
		default:
			call.Leave(execs.HungUp)
		}
	}
}

func (e *execCall) run(ctx context.Context, ranks iter.Seq[uint32], parallel int, refusal string) error {
	defer e.s.untilTermEnds(e.term, func() { e.end(errNotLeading) })()
	call := e.call.Load()
	go func() { e.end(e.s.followExec(ctx, e.first, e.messages, call.Receive)) }()
	return call.Run(ctx, ranks, parallel, refusal)
}

// ServeExec relays a command for its host. It also applies the owner's rights and limits, since the
// caller may be away.
func (v *memberService) ServeExec(stream grpc.BidiStreamingServer[musterv1.ServeExecRequest, musterv1.ServeExecResponse]) error {
	s := v.s
	ctx, end := context.WithCancelCause(stream.Context())
	defer end(nil)
	var host *execs.Host
	linked := make(chan struct{}) // closed when host is set
	messages := receiveExec(ctx, stream.Recv, end, func(segment *musterv1.ExecSegment) error {
		select {
		case <-linked:
			return host.Pass(segment)
		default:
			return form.Invalid("segment", "must wait until the caller is connected")
		}
	})
	first, err := awaitFirst(ctx, messages, "claim", (*musterv1.ServeExecRequest).GetClaim)
	if err != nil {
		return err
	}
	term := s.cfg.System.TermContext()
	if _, err := s.read(ctx, first, func(*fsm.State, fsm.Rights) {}); err != nil {
		return s.execError(err)
	}
	defer s.untilTermEnds(term, func() { end(errNotLeading) })()
	host = s.links.Serve(first.GetClaim(), func(r *musterv1.ServeExecResponse) error {
		<-linked
		return stream.Send(r)
	}, end)
	defer host.Leave()
	close(linked)
	for uncounted := 0; uncounted < maxUncounted; {
		payer, rights, allowed := s.checkClaim(callerOf(ctx), first.GetClaim())
		if !allowed || s.hasLostCaller(first.GetClaim()) {
			break
		}
		if host.Count(func() (func(), error) { return s.takeKept(ctx, payer, rights) }) != nil {
			uncounted++
		}
		select {
		case <-time.After(execCheckInterval):
		case <-messages:
			return form.Invalid("claim", "must be sent only once, as the first message")
		case <-ctx.Done():
			return s.execError(context.Cause(ctx))
		}
	}
	return nil // which ends the command
}

// takeKept counts a command without a caller. Idle ones first use an account of their own: a caller
// that lacks the key, or has consumed the exit, never frees their places and needs new ones.
func (s *Server) takeKept(ctx context.Context, payer *musterv1.Caller, rights fsm.Rights) (release func(), err error) {
	if len(metadata.ValueFromIncomingContext(ctx, rpcstatus.IdleKey)) > 0 {
		if release, err := s.execs.Take("idle "+execAccount(payer), rights, 1); err == nil {
			return release, nil
		}
	}
	return s.takeExecs(payer, rights, 1)
}

// checkClaim reports whether the owner of a command may still run it, and for whose limits it
// counts. A host that lacks the rank pays itself, so that it cannot use up those of a stranger.
func (s *Server) checkClaim(host *musterv1.Caller, claim *musterv1.ExecClaim) (payer *musterv1.Caller, rights fsm.Rights, allowed bool) {
	s.local(func(st *fsm.State) {
		ofOwner, refusal := st.Authorize(claim.GetOwner(), &musterv1.ExecRecord{World: claim.GetWorld()})
		rights, _ = st.RightsOf(host)
		if payer, allowed = host, refusal == nil; st.HostsRank(rights, claim) {
			payer, rights = claim.GetOwner(), ofOwner
		}
	})
	return payer, rights, allowed
}
