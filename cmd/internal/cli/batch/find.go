package batch

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// findJob returns the job that an id such as 7 or 7_4 means. The answer has a Part if the id is
// that of an element of an array. An unknown id gives slurm.ErrNoJob.
func findJob(ctx context.Context, cluster *client.Cluster, id string) (*musterv1.FindJobResponse, error) {
	parsed, err := parseJobID(id)
	if err != nil {
		return nil, err
	}
	found, parsed, err := resolveID(ctx, cluster, parsed)
	if err != nil || parsed.ranges == nil {
		return found, err
	}
	index, ok := parsed.element()
	if !ok {
		return nil, fmt.Errorf("%w: %.80q; name the whole array, or one element", slurm.ErrNoJob, id)
	}
	found, err = cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: taskName(found.Job, index), Generation: parsed.number})
	if lookup.IsNotFound(err) {
		return nil, fmt.Errorf("%w: %.80q", slurm.ErrNoJob, id)
	}
	return found, err
}

// taskName returns Muster's name for an element of an array.
func taskName(array *musterv1.JobSummary, index uint32) string {
	return fmt.Sprintf("%s-%d", array.Job, index)
}

// resolveID returns the whole job of an id. It also returns the id, in the form ARRAY_INDEX if it
// was an element's own number. So 12 becomes 7_4 if that element's world has generation 12.
func resolveID(ctx context.Context, cluster *client.Cluster, id jobID) (*musterv1.FindJobResponse, jobID, error) {
	unknown := fmt.Errorf("%w: %q", slurm.ErrNoJob, id)
	found, err := findByGeneration(ctx, cluster, id.number)
	if lookup.IsNotFound(err) && id.ranges == nil {
		task, viewErr := findTask(ctx, cluster, id.number)
		if viewErr != nil {
			return nil, id, viewErr
		}
		if task.GetIsTask() {
			element := indexRange{first: task.Number, last: task.Number, step: 1}
			id = jobID{number: task.Generation, ranges: []indexRange{element}}
			found, err = findByGeneration(ctx, cluster, id.number)
		}
	}
	if lookup.IsNotFound(err) {
		return nil, id, unknown
	}
	return found, id, err
}

// findByGeneration finds the job with a generation. As a name alone, the number would also match
// other jobs whose names end with it.
func findByGeneration(ctx context.Context, cluster *client.Cluster, number uint64) (*musterv1.FindJobResponse, error) {
	return cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: strconv.FormatUint(number, 10), Generation: number})
}

// findTask returns the task or replica whose world has the given generation, or nil. No request
// selects a world by its generation alone, so findTask pages through the worlds, newest first.
func findTask(ctx context.Context, cluster *client.Cluster, generation uint64) (*musterv1.Replica, error) {
	req := &musterv1.ViewRequest{IncludeEnded: true, OmitProcs: true, Order: musterv1.ViewRequest_ORDER_NEWEST}
	for {
		page, err := cluster.View(ctx, req)
		for _, world := range page.GetWorlds() {
			if world.Generation == generation {
				return world.Replica, nil
			}
			if world.Generation < generation {
				return nil, nil
			}
		}
		req.PageToken = page.GetNextPageToken()
		if req.PageToken == "" {
			return nil, err
		}
	}
}

// areOwnJob reports whether there are ids, and all mean the job or the array of this process.
func areOwnJob(ids []jobID) bool {
	own := []string{os.Getenv("SLURM_JOB_ID"), os.Getenv("SLURM_ARRAY_JOB_ID"), os.Getenv("MUSTER_GENERATION")}
	isOther := func(id jobID) bool { return !slices.Contains(own, fmt.Sprint(id.number)) }
	return os.Getenv("MUSTER_WORLD") != "" && len(ids) > 0 && !slices.ContainsFunc(ids, isOther)
}

// connectForJobs connects to the cluster and calls do. If the ids name only the job in which this
// process runs, it uses the rank's own credential (its pass), so the owner need not be logged in.
func (k *call) connectForJobs(ids []jobID, do func(context.Context, *client.Cluster) error) error {
	if !areOwnJob(ids) {
		return k.Cluster(k.cmd, do)
	}
	return k.withOwnCredential(do)
}

// withOwnCredential connects and calls do within --timeout. Inside a job it uses the rank's pass.
func (k *call) withOwnCredential(do func(context.Context, *client.Cluster) error) error {
	muster, err := k.NewClient(k.Access)
	if err != nil {
		return err
	}
	defer muster.Close()
	ctx, cancel := context.WithTimeout(k.cmd.Context(), k.Timeout)
	defer cancel()
	return do(ctx, muster.Cluster())
}
