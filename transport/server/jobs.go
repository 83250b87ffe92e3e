package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

type jobService struct {
	musterv1grpc.UnimplementedJobServiceServer
	s *Server
}

func (v *jobService) SubmitJob(ctx context.Context, q *musterv1.SubmitJobRequest) (*musterv1.SubmitJobResponse, error) {
	for i, role := range q.GetSpec().GetRoles() {
		if err := v.s.checkJobReceiver(ctx, q.GetMeta(), fmt.Sprintf("spec.roles[%d].world.notify", i), role.GetWorld().GetNotify()); err != nil {
			return nil, err
		}
		if err := v.s.checkMail(ctx, q.GetMeta(), fmt.Sprintf("spec.roles[%d].world.mail", i), role.GetWorld().GetMail(), q.GetSubmitter()); err != nil {
			return nil, err
		}
	}
	resp, err := apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_SubmitJob{SubmitJob: q}}, (*musterv1.Outcome).GetSubmitJob)
	if err != nil {
		return nil, err
	}
	return v.s.cfg.System.AwaitJobDecision(ctx, resp), nil
}

func (v *jobService) ChangeJob(ctx context.Context, q *musterv1.ChangeJobRequest) (*musterv1.ChangeJobResponse, error) {
	if err := v.s.checkNoAllocationRunsAgain(ctx, q); err != nil {
		return nil, err
	}
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_ChangeJob{ChangeJob: q}}, (*musterv1.Outcome).GetChangeJob)
}

func (v *jobService) Jobs(ctx context.Context, q *musterv1.JobsRequest) (*musterv1.JobsResponse, error) {
	var resp *musterv1.JobsResponse
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { resp = st.Jobs(r, q) })
	if err != nil {
		return nil, err
	}
	for _, job := range resp.Jobs {
		if ctx.Err() != nil {
			return nil, errCallerGone
		}
		job.Trouble = v.s.cfg.System.TroubleOf(job.Job, job.Generation)
		if q.GetJob() != "" {
			v.s.addPullOfJob(ctx, job)
		}
		if job.Condition.GetStatus() != musterv1.Status_STATUS_PENDING || q.GetJob() == "" {
			continue
		}
		if why := v.s.cfg.System.WhyJobCannotRun(job.Job, job.Generation); why != "" {
			job.Condition = proto.CloneOf(job.Condition) // it belongs to the state
			job.Condition.Reason = why + "; " + job.Condition.Reason
		}
	}
	if q.GetForecast() {
		v.s.addForecastsToViews(ctx, q.GetPageToken(), resp.Jobs)
	}
	resp.Staleness, resp.NowUnixMs = staleness, time.Now().UnixMilli()
	return resp, nil
}

// noteImpossibleJobs puts it first in the reason of a Pending job if no host could run a role that
// is not in the queue yet. The jobs must have their trouble.
func (v *jobService) noteImpossibleJobs(jobs ...*musterv1.JobSummary) {
	for _, job := range jobs {
		if job.GetStatus() != musterv1.Status_STATUS_PENDING || job.Trouble == nil {
			continue
		}
		if why := v.s.cfg.System.WhyJobCannotRun(job.Job, job.Generation); why != "" {
			job.Reason = why + "; " + job.Reason
		}
	}
}

func (v *jobService) Tasks(ctx context.Context, q *musterv1.TasksRequest) (*musterv1.TasksResponse, error) {
	return query(ctx, v.s, q, (*fsm.State).Tasks)
}

func (v *jobService) RoleAddress(ctx context.Context, q *musterv1.RoleAddressRequest) (*musterv1.RoleAddressResponse, error) {
	return query(ctx, v.s, q, (*fsm.State).RoleAddress)
}

func (v *jobService) ListJobs(ctx context.Context, q *musterv1.ListJobsRequest) (*musterv1.ListJobsResponse, error) {
	rights, _, err := v.s.beginRead(ctx, q)
	if err != nil {
		return nil, err
	}
	list, refusal := fsm.NewJobList(q, time.Now().UnixMilli())
	if refusal != nil {
		return nil, rpcstatus.Error(refusal)
	}
	if err := v.s.steps(ctx).ListJobs(rights, list); err != nil {
		return nil, err
	}
	if q.GetBrief() {
		v.s.cfg.System.ClassifyJobs(ctx, list.Queued)
	} else {
		v.s.cfg.System.ExplainJobs(ctx, list.Queued)
	}
	resp := v.answerWithTrouble(ctx, q, list)
	if q.GetForecast() {
		v.s.addForecasts(ctx, q.GetPageToken(), resp.Jobs...)
	}
	if !q.GetBrief() {
		v.s.addPulls(ctx, resp.Jobs...)
		v.noteImpossibleJobs(resp.Jobs...)
		v.s.cfg.System.MarkIdle(resp.Jobs...)
	}
	if ctx.Err() != nil {
		return nil, errCallerGone
	}
	return resp, nil
}

// answerWithTrouble returns the page of a listing, with the trouble of its jobs.
func (v *jobService) answerWithTrouble(ctx context.Context, q *musterv1.ListJobsRequest, list *fsm.JobList) *musterv1.ListJobsResponse {
	page := list.Answer()
	v.s.cfg.System.MarkTroubleContext(ctx, page.Jobs...)
	if q.GetOnlyTroubled() {
		page.Jobs = slices.DeleteFunc(page.Jobs, func(job *musterv1.JobSummary) bool { return job.Trouble == nil })
	}
	return page
}

func (v *jobService) FindJob(ctx context.Context, q *musterv1.FindJobRequest) (*musterv1.FindJobResponse, error) {
	resp, err := query(ctx, v.s, q, (*fsm.State).FindJob)
	if err != nil {
		return nil, err
	}
	var queued uint64
	if v.s.local(func(st *fsm.State) { queued = st.QueuedWorld(resp.Job) }); queued != 0 {
		v.s.cfg.System.ExplainJobs(ctx, map[uint64]*musterv1.JobSummary{queued: resp.Job})
	}
	if q.GetForecast() {
		v.s.addForecasts(ctx, "", resp.Job)
	}
	v.s.cfg.System.MarkTrouble(resp.Job)
	v.s.addPulls(ctx, resp.Job)
	v.noteImpossibleJobs(resp.Job)
	v.s.cfg.System.MarkIdle(resp.Job)
	resp.NowUnixMs = time.Now().UnixMilli()
	return resp, nil
}

// query serves a read that the state answers or refuses.
func query[Q proto.Message, A any](
	ctx context.Context, s *Server, q Q, read func(*fsm.State, fsm.Rights, Q) (A, *musterv1.Refusal),
) (answer A, err error) {
	var refusal *musterv1.Refusal
	if _, err = s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { answer, refusal = read(st, r, q) }); err == nil {
		err = rpcstatus.Error(refusal)
	}
	return answer, err
}

// sealJob encrypts the environment and the secret variables of a job, which are bound to its name.
func sealJob(secret *tlsconf.Secret, from tlsconf.Peer, caller *musterv1.Caller, spec *musterv1.JobSpec, rules uint32) error {
	for _, role := range spec.Roles {
		if err := seal(secret, from, spec.Job, role.World.Exec); err != nil {
			return err
		}
	}
	shared := &musterv1.WorldSpec{Environment: spec.Environment}
	err := sealEnvironment(secret, from, caller, shared, rules)
	spec.Environment = shared.Environment
	return err
}
