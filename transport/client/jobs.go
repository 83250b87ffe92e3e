package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/version"
)

type jobService = musterv1grpc.JobServiceClient

var newJobs = musterv1grpc.NewJobServiceClient

// SubmitJob creates a job, or confirms that the living one has the requested form.
func (c *Cluster) SubmitJob(ctx context.Context, req *musterv1.SubmitJobRequest) (*musterv1.SubmitJobResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "submit job", &req.Meta, rpc(newJobs, jobService.SubmitJob, req))
}

// ChangeJob stops, scales, retries or deletes a job. It does not wait for the end: see WaitJob.
func (c *Cluster) ChangeJob(ctx context.Context, req *musterv1.ChangeJobRequest) (*musterv1.ChangeJobResponse, error) {
	req = proto.CloneOf(req)
	return write(ctx, c, "change job", &req.Meta, rpc(newJobs, jobService.ChangeJob, req))
}

// Jobs reads all pages of jobs, from that of the request on, and returns them as one.
func (c *Cluster) Jobs(ctx context.Context, req *musterv1.JobsRequest) (*musterv1.JobsResponse, error) {
	req = proto.CloneOf(req)
	var all *musterv1.JobsResponse
	for {
		page, err := do(ctx, c.client, call{op: "jobs", read: true}, rpc(newJobs, jobService.Jobs, req))
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = page
		} else {
			all.Jobs = append(all.Jobs, page.GetJobs()...)
		}
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			all.NextPageToken = ""
			return all, nil
		}
	}
}

// ListJobs reads all pages of a listing, and returns them as one. The living jobs come first, in
// the order of their submission. The others follow, the latest end first.
func (c *Cluster) ListJobs(ctx context.Context, req *musterv1.ListJobsRequest) (*musterv1.ListJobsResponse, error) {
	req = cmp.Or(proto.CloneOf(req), &musterv1.ListJobsRequest{})
	var living, ended []*musterv1.JobSummary
	var tasks []*musterv1.ListJobsResponse_Task
	hasEnded := map[uint64]bool{}
	for {
		page, err := do(ctx, c.client, call{op: "list jobs", read: true}, rpc(newJobs, jobService.ListJobs, req))
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, page.GetTasks()...)
		for _, job := range page.GetJobs() {
			if job.GetEndedUnixMs() == 0 {
				living = append(living, job)
			} else if !hasEnded[job.Generation] { // tasks on several pages may lead to one array
				hasEnded[job.Generation] = true
				ended = append(ended, job)
			}
		}
		if req.PageToken = page.GetNextPageToken(); req.PageToken == "" {
			// A job may have ended between two pages.
			living = slices.DeleteFunc(living, func(job *musterv1.JobSummary) bool { return hasEnded[job.Generation] })
			slices.SortFunc(living, func(a, b *musterv1.JobSummary) int { return cmp.Compare(a.Generation, b.Generation) })
			living = slices.CompactFunc(living, func(a, b *musterv1.JobSummary) bool { return a.Generation == b.Generation })
			page.Jobs, page.Tasks = slices.Concat(living, ended), tasks
			return page, nil
		}
	}
}

// Understands reports whether the cluster's rules know all fields of a request. It does not send
// the request. A server that lags may say no, although the leader would take it.
func (c *Cluster) Understands(ctx context.Context, request proto.Message) (bool, error) {
	ask := rpc(newCluster, musterv1grpc.ClusterServiceClient.FindLeader, &musterv1.FindLeaderRequest{})
	found, err := do(ctx, c.client, call{op: "read the version of the rules", read: true}, ask)
	if err != nil {
		return false, err
	}
	needed, _ := version.Needed(request)
	return found.GetMachineVersion() >= needed, nil
}

// FindJob returns the job of a name or a number, and the task or replica if the name means one.
func (c *Cluster) FindJob(ctx context.Context, req *musterv1.FindJobRequest) (*musterv1.FindJobResponse, error) {
	return do(ctx, c.client, call{op: "find job", read: true}, rpc(newJobs, jobService.FindJob, req))
}

// Tasks reads one page of the outcomes of an array. The next page begins at NextIndex.
func (c *Cluster) Tasks(ctx context.Context, req *musterv1.TasksRequest) (*musterv1.TasksResponse, error) {
	return do(ctx, c.client, call{op: "tasks", read: true}, rpc(newJobs, jobService.Tasks, req))
}

// RoleAddress returns where rank 0 of a replica listens now. The address is empty while the replica
// does not run: see WaitAddress.
func (c *Cluster) RoleAddress(ctx context.Context, req *musterv1.RoleAddressRequest) (*musterv1.RoleAddressResponse, error) {
	return do(ctx, c.client, call{op: "address", read: true}, rpc(newJobs, jobService.RoleAddress, req))
}

// WaitAddress waits until a replica runs, and returns where its rank 0 listens. It fails at once if
// the replica will never have an address.
func (c *Cluster) WaitAddress(ctx context.Context, job, role string, replica uint32) (*musterv1.RoleAddressResponse, error) {
	pause := newWait()
	waiting := fmt.Errorf("replica %d of role %s of job %s does not run", replica, role, job)
	for reads := 0; ; reads++ {
		answer, err := c.RoleAddress(ctx, &musterv1.RoleAddressRequest{Job: job, Role: role, Replica: replica})
		switch {
		case err != nil && reads > 0 && ctx.Err() != nil: // the context ended during a later read
			return nil, waitError(waiting, err)
		case err != nil:
			return nil, err
		case answer.GetAddress() != "":
			return answer, nil
		case pause.wait(ctx) != nil:
			return nil, waitError(waiting, contextError(ctx))
		}
	}
}

// JobMissed is the error of WaitJob when the condition can no longer hold.
type JobMissed struct {
	// Until is the condition.
	Until Until
	// Job is the ended job. Its condition and first cause explain the end.
	Job *musterv1.JobView
}

// Error implements error.
func (e *JobMissed) Error() string {
	return fmt.Sprintf("job %s (generation %d) will not be %s: it has ended %s",
		e.Job.GetJob(), e.Job.GetGeneration(), e.Until, conditionText(e.Job.GetCondition()))
}

func conditionText(c *musterv1.Condition) string {
	return fmt.Sprintf("%s (%s)", strings.ToLower(strings.TrimPrefix(c.GetStatus().String(), "STATUS_")), c.GetReason())
}

// WaitJob reads a job until a condition holds. Generation 0 stands for the generation that is the
// newest at the first read. It returns the job as read last, or nil if it was never there. The
// errors are those of WaitWorld, with a *JobMissed in place of a *Missed.
func (c *Cluster) WaitJob(ctx context.Context, job string, generation uint64, until Until) (*musterv1.JobView, error) {
	var last *musterv1.JobView
	notYet := func() error {
		return fmt.Errorf("job %s is not %s: it is %s", job, until, conditionText(last.GetCondition()))
	}
	for pause := newWait(); ; {
		read, err := c.Jobs(ctx, &musterv1.JobsRequest{Job: job, Generation: generation})
		switch {
		case err != nil && last != nil && ctx.Err() != nil: // the context ended during a later read
			return last, waitError(notYet(), err)
		case err != nil:
			return last, err
		case len(read.Jobs) == 0 && generation != 0:
			return last, notFound("job %s (generation %d) is gone: it was deleted or replaced, or never submitted", job, generation)
		case len(read.Jobs) == 0:
			return nil, noSuchJob(job, ": it was never submitted, or was deleted")
		}
		last, generation = read.Jobs[0], read.Jobs[0].GetGeneration()
		switch holds, possible := until.check(&musterv1.WorldView{Condition: last.GetCondition()}); {
		case holds:
			return last, nil
		case !possible:
			return last, &JobMissed{Until: until, Job: last}
		case pause.wait(ctx) != nil:
			return last, waitError(notYet(), contextError(ctx))
		}
	}
}
