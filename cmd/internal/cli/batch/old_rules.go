package batch

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/cli/lookup"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Rules before version 5 look up no lists of numbers, and say only in words why a job waits or has
// failed. This file makes up for that, also for the records that they have left in the history.
// Released words never change, so they are safe to match here, and only here.

// manyIDs is the number of ids from which one listing is cheaper than a search for each.
const manyIDs = 20

// listNumbersOfOldRules is listNumbers with at most one listing of the jobs and one of the worlds.
func listNumbersOfOldRules(
	ctx context.Context, cluster *client.Cluster, numbers []uint64,
) (listing *musterv1.ListJobsResponse, err error) {
	listing = &musterv1.ListJobsResponse{}
	if len(numbers) >= manyIDs {
		listing, err = cluster.ListJobs(ctx, &musterv1.ListJobsRequest{EndedWithinNs: int64(time.Hour)})
		if err != nil {
			return nil, err
		}
	}
	unknown, err := addJobs(ctx, cluster, listing, numbers)
	if err != nil || len(unknown) == 0 {
		return listing, err
	}
	listing.Tasks, err = searchTasks(ctx, cluster, unknown)
	if err != nil {
		return nil, err
	}
	var arrays []uint64
	for _, task := range listing.Tasks {
		arrays = append(arrays, task.Array)
	}
	slices.Sort(arrays)
	_, err = addJobs(ctx, cluster, listing, slices.Compact(arrays))
	return listing, err
}

// addJobs adds the jobs with some generations to a listing that may lack them.
func addJobs(
	ctx context.Context, cluster *client.Cluster, listing *musterv1.ListJobsResponse, numbers []uint64,
) (unknown []uint64, _ error) {
	isListed := map[uint64]bool{}
	for _, job := range listing.Jobs {
		isListed[job.Generation] = true
	}
	numbers = slices.DeleteFunc(slices.Clone(numbers), func(n uint64) bool { return isListed[n] })
	answers := make([]*musterv1.FindJobResponse, len(numbers))
	err := concurrently(len(numbers), func(i int) (err error) {
		// As a name alone, the number would also match other jobs whose names end with it.
		answers[i], err = cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: strconv.FormatUint(numbers[i], 10), Generation: numbers[i]})
		if lookup.IsNotFound(err) {
			return nil
		}
		return err
	})
	for i, found := range answers {
		if found.GetJob() == nil {
			unknown = append(unknown, numbers[i])
			continue
		}
		listing.Jobs = append(listing.Jobs, found.Job)
		listing.NowUnixMs = max(listing.NowUnixMs, found.NowUnixMs)
	}
	return unknown, err
}

// searchTasks pages through the worlds, newest first, for tasks with some ascending generations.
func searchTasks(ctx context.Context, cluster *client.Cluster, numbers []uint64) (tasks []*musterv1.ListJobsResponse_Task, _ error) {
	req := &musterv1.ViewRequest{IncludeEnded: true, OmitProcs: true, Order: musterv1.ViewRequest_ORDER_NEWEST}
	for {
		page, err := cluster.View(ctx, req)
		for _, w := range page.GetWorlds() {
			if w.Generation < numbers[0] {
				return tasks, nil
			}
			if _, isWanted := slices.BinarySearch(numbers, w.Generation); isWanted && w.Replica.GetIsTask() {
				tasks = append(tasks, &musterv1.ListJobsResponse_Task{Generation: w.Generation, Array: w.Replica.Generation, Index: w.Replica.Number})
			}
		}
		req.PageToken = page.GetNextPageToken()
		if req.PageToken == "" {
			return tasks, err
		}
	}
}

// guessObstacle stands in for JobSummary.obstacle.
func guessObstacle(reason string) musterv1.JobSummary_Obstacle {
	switch {
	case strings.HasPrefix(reason, "waits for the end of "):
		return musterv1.JobSummary_OBSTACLE_DEPENDENCY
	case strings.Contains(reason, "earlier job"):
		return musterv1.JobSummary_OBSTACLE_TURN
	}
	return musterv1.JobSummary_OBSTACLE_ROOM
}

// hasUnclearFailure reports whether a summary leaves open if its exit code is the program's own, or
// Muster's code for a time limit, a lost host or a signal.
func hasUnclearFailure(job *musterv1.JobSummary) bool {
	isAmbiguous := job.ExitCode == fsm.ExitTimeLimit || job.ExitCode == fsm.ExitHostFault || job.ExitCode > signalCodeBase
	return isAmbiguous && job.Status == musterv1.Status_STATUS_FAILED && job.Failure == musterv1.Failure_FAILURE_UNSPECIFIED
}

// endOfProgram matches the cluster's words for an exit. A reason may also quote the program's
// output, but only after those words, so the first match is the cluster's.
var endOfProgram = regexp.MustCompile(`exited with code|was ended by|out of memory`)

// guessFailure stands in for the field failure of a summary or a task. reason may be empty.
func guessFailure(code uint32, reason string) musterv1.Failure {
	const maxSignal = 64
	switch words := endOfProgram.FindString(reason); {
	case strings.HasPrefix(reason, "it waited for "):
		return musterv1.Failure_FAILURE_DEPENDENCY
	case words == "exited with code": // the code is the program's own
	case words == "out of memory":
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case code == fsm.ExitTimeLimit:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case code == fsm.ExitHostFault:
		return musterv1.Failure_FAILURE_HOST
	case code > signalCodeBase && code <= signalCodeBase+maxSignal:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}

// failureOfCause stands in for WorldView.failure. cause may be nil.
func failureOfCause(cause *musterv1.Cause) musterv1.Failure {
	switch fault := cause.GetFault(); {
	case fault == musterv1.Cause_FAULT_TIME_LIMIT:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case fault == musterv1.Cause_FAULT_HOST, fault == musterv1.Cause_FAULT_REGISTRY:
		return musterv1.Failure_FAILURE_HOST
	case strings.HasPrefix(cause.GetExit().GetFailure(), "out of memory"):
		return musterv1.Failure_FAILURE_OUT_OF_MEMORY
	case cause.GetExit().GetSignal() != 0:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}
