package batch

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"muster/cmd/internal/cli/lookup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// awaitJob waits for the end of a job, and returns its exit code. As under Slurm, an array has the
// highest code of its tasks, and a script that has not exited by itself has the code 1.
func awaitJob(ctx context.Context, cluster *client.Cluster, name string, generation uint64) (code int, _ error) {
	const firstPause, maxPause = 5 * time.Millisecond, time.Second
	began := time.Now()
	for {
		found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: generation})
		if lookup.IsNotFound(err) {
			return lookup.ExitCodeFromEvents(ctx, cluster, name, generation)
		}
		if err != nil {
			return 0, fmt.Errorf("wait for job %d: %w", generation, err)
		}
		if job := found.GetJob(); job.GetEndedUnixMs() != 0 {
			return exitCodeOfJob(ctx, cluster, job), nil
		}
		select {
		case <-ctx.Done(): // the next call returns the error
		case <-time.After(min(firstPause+time.Since(began)/16, maxPause)): // so a short job is noticed soon
		}
	}
}

// exitCodeOfJob returns the code of an ended job. Without details, it uses the code of the summary.
func exitCodeOfJob(ctx context.Context, cluster *client.Cluster, job *musterv1.JobSummary) int {
	if job.Status != musterv1.Status_STATUS_FAILED {
		return min(int(job.ExitCode), 1) // 0 if the job has completed, 1 if it was stopped
	}
	var cause *musterv1.Cause
	switch job.Kind {
	case musterv1.JobSummary_KIND_ARRAY:
		return cmp.Or(highestTaskCode(ctx, cluster, job), int(job.ExitCode))
	case musterv1.JobSummary_KIND_ROLES:
		view, _ := cluster.WaitJob(ctx, job.Job, job.Generation, client.UntilEnded)
		cause = view.GetFirstCause()
	default:
		view, _ := cluster.WaitWorld(ctx, job.Job, job.Generation, client.UntilEnded)
		cause = view.GetFirstCause()
	}
	isOwnCode := hasExited(cause)
	if cause == nil { // only the summary is left
		isOwnCode = outcomeOfJob(job).failure == musterv1.Failure_FAILURE_EXIT
	}
	if !isOwnCode {
		return 1
	}
	return int(job.ExitCode)
}

// hasExited reports whether a script has failed by an exit of its own. cause may be nil.
func hasExited(cause *musterv1.Cause) bool {
	return cause.GetExit().GetSignal() == 0 && cause.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED
}

func highestTaskCode(ctx context.Context, cluster *client.Cluster, job *musterv1.JobSummary) (highest int) {
	request := &musterv1.TasksRequest{Job: job.Job, Generation: job.Generation, OnlyFailed: true}
	for {
		page, err := cluster.Tasks(ctx, request)
		for _, task := range page.GetTasks() {
			code := int(task.GetCode())
			if outcomeOfTask(task).failure != musterv1.Failure_FAILURE_EXIT {
				code = 1
			}
			highest = max(highest, code)
		}
		if err != nil || page.NextIndex == nil {
			return highest
		}
		request.FromIndex = *page.NextIndex
	}
}
