package batch

import (
	"context"
	"slices"
	"strconv"
	"time"

	"muster/cmd/internal/cli/lookup"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Rules before version 5 do not look up lists of numbers. This file makes up for that.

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
