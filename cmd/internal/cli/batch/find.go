package batch

import (
	"context"
	"fmt"
	"os"
	"slices"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// idsPerRequest is the number of ids that one request looks up.
const idsPerRequest = 1000

// foundIDs has the jobs of some ids.
type foundIDs struct {
	// ids has each id in its place. An element's own number has become ARRAY_INDEX: 12 is 7_4 if
	// that element's world has generation 12.
	ids   []jobID
	jobs  map[uint64]*musterv1.JobSummary // by generation
	nowMs int64
	// lastNumber is the greatest number that the cluster has given out.
	lastNumber uint64
}

// findIDs looks up some ids, with withPool also among the jobs of other teams. An unknown one is no
// error.
func findIDs(ctx context.Context, cluster *client.Cluster, ids []jobID, withPool bool) (*foundIDs, error) {
	var numbers []uint64
	for _, id := range ids {
		numbers = append(numbers, id.number)
	}
	slices.Sort(numbers)
	listing, err := listNumbers(ctx, cluster, slices.Compact(numbers), withPool)
	if err != nil {
		return nil, err
	}
	f := &foundIDs{jobs: map[uint64]*musterv1.JobSummary{}, nowMs: listing.NowUnixMs, lastNumber: listing.LastGeneration}
	for _, job := range listing.Jobs {
		f.jobs[job.Generation] = job
	}
	elements := map[uint64]jobID{}
	for _, task := range listing.Tasks {
		elements[task.Generation] = jobID{number: task.Array, ranges: []indexRange{{first: task.Index, last: task.Index, step: 1}}}
	}
	for _, id := range ids {
		if element, isOwnNumber := elements[id.number]; isOwnNumber && id.ranges == nil {
			id = element
		}
		f.ids = append(f.ids, id)
	}
	return f, nil
}

// jobOf returns the whole job of one of f.ids; nil if there is none. Only an array has elements.
func (f *foundIDs) jobOf(id jobID) *musterv1.JobSummary {
	job := f.jobs[id.number]
	if id.ranges != nil && job.GetKind() != musterv1.JobSummary_KIND_ARRAY {
		return nil
	}
	return job
}

// listNumbers lists the jobs and tasks with some ascending generations.
func listNumbers(ctx context.Context, cluster *client.Cluster, numbers []uint64, withPool bool) (*musterv1.ListJobsResponse, error) {
	all := &musterv1.ListJobsResponse{}
	for chunk := range slices.Chunk(numbers, idsPerRequest) {
		listing, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{Generations: chunk, WithPool: withPool, EndedWithinNs: int64(unlimited)})
		if err != nil {
			return nil, err
		}
		all.Jobs = append(all.Jobs, listing.Jobs...)
		all.Tasks = append(all.Tasks, listing.Tasks...)
		all.NowUnixMs, all.LastGeneration = listing.NowUnixMs, listing.LastGeneration
	}
	return all, nil
}

// taskName returns Muster's name for an element of an array.
func taskName(array *musterv1.JobSummary, index uint32) string {
	return fmt.Sprintf("%s-%d", array.Job, index)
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
