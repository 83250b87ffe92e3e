package server

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system/output"
	"muster/system/share"
	"muster/transport/form"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// So many calls read output at once: of all callers, and of one account.
const maxReaders, maxOwnReaders = 64, 8

func (v *systemService) Logs(ctx context.Context, q *musterv1.LogsRequest) (*musterv1.LogsResponse, error) {
	cursor, err := output.ParseCursor(q.GetCursor())
	if err != nil {
		return nil, form.Invalid("cursor", "%v", err)
	}
	if q.GetForgotten() || q.GetResults() {
		return v.s.readKeptFiles(ctx, q, cursor)
	}
	world, leave, err := v.s.beginOutput(ctx, q, cmp.Or(cursor.Generation, q.GetGeneration()))
	if err != nil {
		return nil, err
	}
	defer leave()
	if q.GetAttempt() > world.Attempt {
		return nil, notFound("attempt", "job %s has no attempt %d: the latest is %d", world.World, q.GetAttempt(), world.Attempt)
	}
	term := v.s.cfg.System.TermContext()
	var r *musterv1.LogsResponse
	if !q.GetAroundFailure() {
		r = v.s.cfg.Output.Logs(ctx, world, q, cursor)
	} else if r = v.s.cfg.Output.AroundFailure(ctx, world, q); r == nil {
		return nil, notFound("around_failure", "no such failure of job %s is known: see 'muster world history %[1]s'", world.World)
	}
	if term.Err() != nil { // the hosts have left for the next leader
		return nil, errNotLeading
	}
	return v.s.maskOutput(ctx, world, r), nil
}

// readKeptFiles serves a request for the files that hosts keep beyond the records of worlds.
func (s *Server) readKeptFiles(ctx context.Context, q *musterv1.LogsRequest, cursor *musterv1.LogsCursor) (*musterv1.LogsResponse, error) {
	var files output.KeptFiles
	job, err := query(ctx, s, q, func(st *fsm.State, r fsm.Rights, q *musterv1.LogsRequest) (job *musterv1.WorldRecord, _ *musterv1.Refusal) {
		files.Query, files.Hosts, job = st.KeptFilesOf(r, q.World, cmp.Or(cursor.Generation, q.Generation))
		return job, permitOutput(st, r, "read the output of", job)
	})
	switch {
	case err != nil:
		return nil, err
	case job == nil:
		return nil, noSuchJob("world", q.World, "")
	}
	leave, err := s.awaitTurnToRead(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	term := s.cfg.System.TermContext()
	var r *musterv1.LogsResponse
	if q.Results {
		r = s.cfg.Output.Results(ctx, files)
	} else {
		r = s.cfg.Output.ForgottenLogs(ctx, files, q, cursor)
	}
	if term.Err() != nil { // the hosts have left for the next leader
		return nil, errNotLeading
	}
	return s.maskOutput(ctx, job, r), nil
}

// maskOutput hides the credentials of a job from a caller other than its owner.
func (s *Server) maskOutput(ctx context.Context, job *musterv1.WorldRecord, r *musterv1.LogsResponse) *musterv1.LogsResponse {
	mask := s.readerOf(callerOf(ctx)).MaskFor(job)
	for _, chunk := range r.Chunks {
		chunk.Data = mask.Output(chunk.Data)
	}
	mask.Message(r)
	return r
}

func (v *systemService) Dump(ctx context.Context, q *musterv1.DumpRequest) (*musterv1.DumpResponse, error) {
	world, leave, err := v.s.beginOutput(ctx, q, 0)
	if err != nil {
		return nil, err
	}
	defer leave()
	term := v.s.cfg.System.TermContext()
	switch r := v.s.cfg.Output.Dump(ctx, world, q.Rank); {
	case term.Err() != nil: // the hosts have left for the next leader
		return nil, errNotLeading
	case r != nil:
		v.s.readerOf(callerOf(ctx)).MaskFor(world).Message(r)
		return r, nil
	case q.Rank != nil:
		return nil, notFound("rank", "no host runs rank %d of job %s now", q.GetRank(), q.GetWorld())
	}
	return nil, notFound("world", "no host runs a rank of job %s now", q.GetWorld())
}

func (v *systemService) Stats(ctx context.Context, q *musterv1.StatsRequest) (*musterv1.StatsResponse, error) {
	world, leave, err := v.s.beginOutput(ctx, q, q.GetGeneration())
	if err != nil {
		return nil, err
	}
	defer leave()
	term := v.s.cfg.System.TermContext()
	r := v.s.cfg.Output.Stats(ctx, world, q)
	if term.Err() != nil { // the hosts have left for the next leader
		return nil, errNotLeading
	}
	return r, nil
}

type outputRequest interface {
	proto.Message
	GetWorld() string
	GetRank() uint32
}

// beginOutput returns the world of a request, and waits for the caller's turn.
func (s *Server) beginOutput(ctx context.Context, q outputRequest, generation uint64) (world *musterv1.WorldRecord, leave func(), err error) {
	world, err = query(ctx, s, q, func(st *fsm.State, r fsm.Rights, q outputRequest) (*musterv1.WorldRecord, *musterv1.Refusal) {
		rec := st.Record(r, q.GetWorld(), generation) // a cursor may name another generation than the request
		if _, isStats := q.(*musterv1.StatsRequest); !isStats {
			return rec, permitOutput(st, r, "read the output or stacks of", rec)
		}
		if rec.GetSpec().GetPrivate() { // the curves of a personal job have only numbers
			return rec, permitOutput(st, r, "read the curves of", rec)
		}
		return rec, nil
	})
	if err != nil {
		return nil, nil, err
	}
	switch {
	case world == nil && generation != 0:
		return nil, nil, notFound("generation", "there is no generation %d of job %s", generation, q.GetWorld())
	case world == nil:
		return nil, nil, noSuchJob("world", q.GetWorld(), "")
	case !fsm.HasRank(world.Spec, q.GetRank()):
		return nil, nil, notFound("rank", "job %s has no rank %d", q.GetWorld(), q.GetRank())
	}
	leave, err = s.awaitTurnToRead(ctx)
	return world, leave, err
}

func permitOutput(st *fsm.State, r fsm.Rights, action string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	refusal := st.PermitRead(r, action, rec)
	if refusal != nil {
		refusal.Message = rewordForJob(refusal.Message)
	}
	return refusal
}

// awaitTurnToRead bounds the calls that wait for hosts. Those give up their seat.
func (s *Server) awaitTurnToRead(ctx context.Context) (leave func(), _ error) {
	share.Stand(ctx)
	own, err := s.readers.Enter(ctx, "output "+s.flowOf(callerOf(ctx), "").Caller, 1, maxOwnReaders)
	if err == nil {
		if all, err := s.readers.Enter(ctx, "output", 1, maxReaders); err == nil {
			return func() { all(); own() }, nil
		}
		own()
	}
	s.cfg.Limited(LimitPages)
	return nil, rpcstatus.New(musterv1.Reason_REASON_FULL, "too many concurrent requests for output: try again in a moment")
}

func (v *clusterService) Tails(_ context.Context, q *musterv1.TailsRequest) (*musterv1.TailsResponse, error) {
	return v.s.cfg.Output.Tails(q), nil
}

// Others implements output.Peers.
func (s *Server) Others() []*musterv1.NodeStatus {
	return slices.DeleteFunc(s.cfg.Node.Peers(), func(p *musterv1.NodeStatus) bool { return p.GetName() == s.cfg.Node.Name() })
}

// Tails implements output.Peers.
func (s *Server) Tails(ctx context.Context, peer *musterv1.NodeStatus, q *musterv1.TailsRequest) (*musterv1.TailsResponse, error) {
	conn, err := s.peers.get(peer.GetName(), peer.GetAddress())
	if err != nil {
		return nil, err
	}
	return musterv1grpc.NewClusterServiceClient(conn).Tails(ctx, q)
}

// Proves reports whether a run has its own pass, which may have expired. Without keys no proof is
// needed.
func (k Keys) Proves(run *musterv1.OutputRun) bool {
	if k.Keyring == nil {
		return true
	}
	token, _ := tlsconf.ParseToken(run.GetPass())
	secret := k.Find(token.Fingerprint)
	if token.Kind != tlsconf.KindPass || secret == nil || !secret.Issued(token) {
		return false
	}
	of, _ := token.Run()
	return of.World == run.World && of.Rank == run.Rank && of.Order == run.Order
}
