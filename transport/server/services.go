package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/system"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

type systemService struct {
	musterv1grpc.UnimplementedSystemServiceServer
	s *Server
}

func (v *systemService) UpsertWorld(ctx context.Context, q *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
	if err := v.s.checkNoShellRunsAgain(ctx, q); err != nil {
		return nil, err
	}
	if err := v.s.checkWorldReceiver(ctx, q); err != nil {
		return nil, err
	}
	if err := v.s.checkMail(ctx, q.GetMeta(), "spec.mail", q.GetSpec().GetMail(), q.GetSubmitter()); err != nil {
		return nil, err
	}
	resp, err := apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: q}}, (*musterv1.Outcome).GetUpsertWorld)
	if err != nil {
		return nil, err
	}
	return v.s.cfg.System.AwaitDecision(ctx, resp), nil
}

func (v *systemService) Stop(ctx context.Context, q *musterv1.StopRequest) (*musterv1.StopResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Stop{Stop: q}}, (*musterv1.Outcome).GetStop)
}

func (v *systemService) View(ctx context.Context, q *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	rights, staleness, err := v.s.beginRead(ctx, q)
	if err != nil {
		return nil, err
	}
	page, badToken := v.s.steps(ctx).Page(rights, q)
	if ctx.Err() != nil { // this is the only other cause of an error
		return nil, errCallerGone
	}
	if badToken != nil {
		return nil, form.Invalid("page_token", "%v", badToken)
	}
	resp := page.Answer()
	v.s.addUsage(resp)
	v.s.cfg.System.MarkWorldTrouble(resp.Worlds...)
	resp.Staleness, resp.NowUnixMs = staleness, time.Now().UnixMilli()
	return resp, nil
}

func (v *systemService) Ranks(ctx context.Context, q *musterv1.RanksRequest) (*musterv1.RanksResponse, error) {
	var roll *fsm.Roll
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { roll = st.Roll(r, q) })
	switch {
	case err != nil:
		return nil, err
	case roll == nil && q.GetGeneration() != 0:
		return nil, noSuchJob("generation", q.GetWorld(), fmt.Sprint(" of generation ", q.GetGeneration()))
	case roll == nil:
		return nil, noSuchJob("world", q.GetWorld(), "")
	}
	for roll.More() {
		if err := v.s.steps(ctx)(func(st *fsm.State) { st.ContinueRoll(roll) }); err != nil {
			return nil, err
		}
	}
	resp := roll.Answer()
	resp.Staleness = staleness
	return resp, nil
}

func (v *systemService) WorldSupervision(ctx context.Context, q *musterv1.WorldSupervisionRequest) (*musterv1.WorldSupervisionResponse, error) {
	var supervision *fsm.Supervision
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, _ fsm.Rights) { supervision = st.Supervision(q.GetWorld(), q.GetAll()) })
	if err != nil {
		return nil, err
	}
	resp := supervision.Answer()
	resp.Staleness = staleness
	return resp, nil
}

func (v *systemService) Restart(ctx context.Context, q *musterv1.RestartRequest) (*musterv1.RestartResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Restart{Restart: q}}, (*musterv1.Outcome).GetRestart)
}

func (v *systemService) Signal(ctx context.Context, q *musterv1.SignalRequest) (*musterv1.SignalResponse, error) {
	r, err := v.s.cfg.System.Signal(ctx, callerOf(ctx), q)
	switch {
	case err != nil:
		return nil, statusOf(err)
	case r.Running == 0 && q.GetOneRank():
		return nil, notFound("rank", "no host runs rank %d of job %s now", q.GetRank(), q.GetWorld())
	case r.Running == 0:
		return nil, notFound("world", "no host runs a rank of job %s now", q.GetWorld())
	}
	return r, nil
}

func (v *systemService) DeleteWorld(ctx context.Context, q *musterv1.DeleteWorldRequest) (*musterv1.DeleteWorldResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: q}}, (*musterv1.Outcome).GetDeleteWorld)
}

func (v *systemService) Start(ctx context.Context, q *musterv1.StartRequest) (*musterv1.StartResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Start{Start: q}}, (*musterv1.Outcome).GetStart)
}

func (v *systemService) ViewStop(ctx context.Context, q *musterv1.ViewStopRequest) (*musterv1.ViewStopResponse, error) {
	var page *musterv1.ViewStopResponse
	restored := false
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		page, restored = st.ViewStop(r, q), q.GetOperation() < st.RestoreEpoch()
	})
	if err != nil {
		return nil, err
	}
	if page == nil && restored {
		return nil, rpcstatus.New(musterv1.Reason_REASON_STALE, "stop operation %d is unknown since a state was restored: "+
			"check whether the jobs that it stopped run again, and stop them again if so", q.GetOperation())
	}
	if page == nil {
		return nil, notFound("operation", "there is no stop operation %d: "+
			"an operation is deleted together with the jobs that it stopped", q.GetOperation())
	}
	page.Staleness = staleness
	return page, nil
}

func (v *systemService) Explain(ctx context.Context, q *musterv1.ExplainRequest) (*musterv1.ExplainResponse, error) {
	var resp *musterv1.ExplainResponse
	var next uint32
	var isHidden bool
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		resp, next = st.Explain(r, q)
		isHidden = st.PermitRead(r, "read", st.Record(r, q.GetWorld(), 0)) != nil
	})
	if err != nil {
		return nil, err
	}
	if resp == nil && q.GetOneRank() {
		return nil, noSuchRank(q.GetWorld(), q.GetRank())
	}
	if resp == nil {
		return nil, noSuchJob("world", q.GetWorld(), "; see 'muster jobs --all'")
	}
	for q.Stale = true; next != 0; {
		if ctx.Err() != nil {
			return nil, errCallerGone
		}
		if _, err := v.s.read(ctx, q, func(st *fsm.State, _ fsm.Rights) { next = st.ExplainMore(resp, next) }); err != nil {
			return nil, err
		}
	}
	if resp.MissingPlaces > 0 {
		resp.QueueNote, resp.TeamLimit = v.s.cfg.System.ExplainTurn(ctx, resp.World.GetGeneration())
		if resp.QueueNote != "" {
			resp.Notes = append(slices.DeleteFunc(resp.Notes, isVagueQueueNote), resp.QueueNote)
		}
	}
	waits := resp.MissingPlaces > 0 || resp.World.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING
	if q.GetForecast() && waits {
		resp.Forecast = v.s.cfg.System.Forecasts(ctx, "")(resp.World.GetGeneration(), q.GetWorld())
	}
	resp.World.Trouble = v.s.cfg.System.TroubleOf(resp.World.World, resp.World.Generation)
	if pull := v.s.pullOf(ctx, q.GetWorld(), resp.World.GetGeneration()); pull != nil {
		resp.Notes = append(resp.Notes, "the job "+describePull(pull))
	}
	if !isHidden { // these notes name paths and modules
		v.s.explainStarts(q, resp)
	}
	resp.Staleness, resp.NowUnixMs = staleness, time.Now().UnixMilli()
	resp.Notes = append(append(resp.Notes, standstill(staleness, v.s.cfg.System)...), v.s.cfg.Node.Disk()...)
	return resp, nil
}

// contactTimeout is how long a node has no contact with a leader before Explain notes it.
const contactTimeout = time.Second

// standstill explains why cluster time stands still, if it does.
func standstill(staleness *musterv1.Staleness, sys *system.System) []string {
	if ns := staleness.GetAgeNs(); ns < 0 || ns > int64(contactTimeout) {
		return []string{"node " + staleness.Node + " has no contact with a leader: without one cluster time stands still, no member expires and nothing changes"}
	}
	if err := sys.Unbuilt(); err != nil {
		return []string{err.Error()}
	}
	if sys.StandsStill() {
		return []string{"the leader cannot write to its log: until it can, cluster time stands still and no member expires"}
	}
	return nil
}

func (v *systemService) Hosts(ctx context.Context, q *musterv1.HostsRequest) (*musterv1.HostsResponse, error) {
	rights, staleness, err := v.s.beginRead(ctx, q)
	if err != nil {
		return nil, err
	}
	resp, badToken := v.s.steps(ctx).Hosts(rights, q)
	if ctx.Err() != nil { // this is the only other cause of an error
		return nil, errCallerGone
	}
	if badToken != nil {
		return nil, form.Invalid("page_token", "%v", badToken)
	}
	v.s.addMissingFeatures(resp.Hosts)
	resp.Staleness, resp.NowUnixMs = staleness, time.Now().UnixMilli()
	return resp, nil
}

func (v *systemService) ScheduleHost(ctx context.Context, q *musterv1.ScheduleHostRequest) (*musterv1.ScheduleHostResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: q}}, (*musterv1.Outcome).GetScheduleHost)
}

type memberService struct {
	musterv1grpc.UnimplementedMemberServiceServer
	s *Server
}

func (v *memberService) Join(ctx context.Context, q *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	out, err := v.s.cfg.System.Join(ctx, q, callerOf(ctx))
	return result(out, err, (*musterv1.Outcome).GetJoin)
}

func (v *memberService) Leave(ctx context.Context, q *musterv1.LeaveRequest) (*musterv1.LeaveResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_Leave{Leave: q}}, (*musterv1.Outcome).GetLeave)
}

func (v *memberService) Session(stream grpc.BidiStreamingServer[musterv1.SessionRequest, musterv1.SessionResponse]) error {
	return v.s.cfg.Sessions.Serve(callerOf(stream.Context()), stream)
}
