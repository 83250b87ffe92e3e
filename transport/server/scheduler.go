package server

import (
	"cmp"
	"context"
	"strconv"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
)

func (v *systemService) Queue(ctx context.Context, q *musterv1.QueueRequest) (*musterv1.QueueResponse, error) {
	from, err := strconv.ParseUint(cmp.Or(q.GetPageToken(), "0"), 10, 31)
	if err != nil {
		return nil, form.Invalid("page_token", "%.80q: use the next_page_token from the previous page", q.GetPageToken())
	}
	var rights fsm.Rights
	if _, err := v.s.read(ctx, q, func(_ *fsm.State, r fsm.Rights) { rights = r }); err != nil {
		return nil, err
	}
	resp, err := v.s.cfg.System.Queue(ctx, rights, q, int(from))
	if err != nil {
		return nil, statusOf(err)
	}
	return resp, nil
}

func (v *systemService) Usage(ctx context.Context, q *musterv1.UsageRequest) (*musterv1.UsageResponse, error) {
	var report *fsm.UsageReport
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { report = st.Usage(r, q) })
	if err != nil {
		return nil, err
	}
	resp := report.Answer()
	resp.Staleness = staleness
	return resp, nil
}

func (v *systemService) Teams(ctx context.Context, q *musterv1.TeamsRequest) (*musterv1.TeamsResponse, error) {
	resp := &musterv1.TeamsResponse{}
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { resp.Teams, resp.Number = st.Teams(r), st.Number() })
	if err != nil {
		return nil, err
	}
	resp.Staleness = staleness
	return resp, nil
}

func (v *systemService) SetTeam(ctx context.Context, q *musterv1.SetTeamRequest) (*musterv1.SetTeamResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_SetTeam{SetTeam: q}}, (*musterv1.Outcome).GetSetTeam)
}

func (v *systemService) SetTimeLimit(ctx context.Context, q *musterv1.SetTimeLimitRequest) (*musterv1.SetTimeLimitResponse, error) {
	if err := v.s.cfg.System.CheckTimeLimit(ctx, callerOf(ctx), q); err != nil {
		return nil, statusOf(err)
	}
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_SetTimeLimit{SetTimeLimit: q}}, (*musterv1.Outcome).GetSetTimeLimit)
}

func (v *systemService) SetPriority(ctx context.Context, q *musterv1.SetPriorityRequest) (*musterv1.SetPriorityResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_SetPriority{SetPriority: q}}, (*musterv1.Outcome).GetSetPriority)
}
