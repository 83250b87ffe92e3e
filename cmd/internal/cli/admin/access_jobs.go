package admin

import (
	"context"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A revocation does not stop jobs itself. But the job of `muster shell`, salloc or srun is bound to
// the lease of its caller, who loses that lease with the login. So the leader stops such a job soon
// afterwards. The job of `salloc --no-shell` needs its lease only until it has started.

// remainingJobs are the living jobs of a revoked identity.
type remainingJobs struct {
	ending, lasting []*musterv1.JobSummary
}

func readRemainingJobs(ctx context.Context, cluster *client.Cluster, owner string) (remainingJobs, error) {
	listing, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{Owner: owner, Brief: true})
	if err != nil {
		return remainingJobs{}, err
	}
	var remaining remainingJobs
	for _, job := range listing.Jobs {
		if endsWithoutOwner(ctx, cluster, job) {
			remaining.ending = append(remaining.ending, job)
		} else {
			remaining.lasting = append(remaining.lasting, job)
		}
	}
	return remaining, nil
}

// endsWithoutOwner reports whether a job ends although nobody cancels it.
func endsWithoutOwner(ctx context.Context, cluster *client.Cluster, job *musterv1.JobSummary) bool {
	if _, isAttended := fsm.LabelValue(job.Labels, fsm.AttendedLabel); !isAttended {
		return false
	}
	isDetached := job.Status == musterv1.Status_STATUS_LIVE && leaseOf(ctx, cluster, job).GetUntilStarted()
	return !isDetached
}

// leaseOf returns the lease of an interactive job, or nil if it has none or cannot be read.
func leaseOf(ctx context.Context, cluster *client.Cluster, job *musterv1.JobSummary) *musterv1.CallerLease {
	if job.Kind == musterv1.JobSummary_KIND_WORLD {
		view, _ := cluster.View(ctx, &musterv1.ViewRequest{Worlds: []string{job.Job}, OmitProcs: true})
		if len(view.GetWorlds()) == 0 {
			return nil
		}
		return view.Worlds[0].Spec.GetLease()
	}
	// An allocation with dependencies is the only role of a job.
	answer, _ := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: job.Job, Generation: job.Generation})
	if len(answer.GetJobs()) == 0 || len(answer.Jobs[0].Spec.GetRoles()) == 0 {
		return nil
	}
	return answer.Jobs[0].Spec.Roles[0].World.GetLease()
}

func (r remainingJobs) print(t *render.Buffer, owner string) {
	if len(r.ending) > 0 {
		t.Line("%s of %s will end within about a minute, since interactive jobs need their owner's login: %s.",
			render.Plural(uint32(len(r.ending)), "job"), owner, namesOfJobs(r.ending))
	}
	if len(r.lasting) == 0 {
		return
	}
	var gpus, waitingTasks uint32
	for _, job := range r.lasting {
		waitingTasks += job.Parts.GetWaiting()
		if job.Status != musterv1.Status_STATUS_PENDING {
			gpus += job.Gpus
		}
	}
	t.Line("%s still has %s, with %s in use and %s: %s.", owner, render.Plural(uint32(len(r.lasting)), "job"),
		render.Plural(gpus, "GPU"), render.Plural(waitingTasks, "waiting task"), namesOfJobs(r.lasting))
	t.Line("Their ranks keep running until you stop them with 'muster cancel JOB'. To list them, run 'muster jobs --owner %s'.", owner)
}

// namesOfJobs lists the first few jobs, and counts the others.
func namesOfJobs(jobs []*musterv1.JobSummary) string {
	const maxNamed = 10
	var names []string
	for _, job := range jobs {
		names = append(names, job.Job)
	}
	return joinFirst(names, maxNamed)
}
