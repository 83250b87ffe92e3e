package batch

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A job must not start against an outcome that the cluster still shows:
//
//	the id is that of                                  the job waits for
//	a job or an element                                that, in the generation of the id
//	an element of an array that is only in the history the array, if all its tasks have ended alike
//	perhaps a forgotten task with the wrong outcome    nothing, since it is refused
//	perhaps a forgotten task, with the right outcome   nothing, with a note
//	another team's job that squeue shows               nothing, since it is refused
//	no job that there has been, except for 0           nothing, since it is refused
//	an unknown job whose outcome counts                nothing, since it is refused
//	anything else that is unknown                      nothing, with a note

// findDependencies returns the flags of submit for --dependency, and the generation of each name.
func (s *submission) findDependencies(
	ctx context.Context, cluster *client.Cluster,
) (words []string, generations map[string]uint64, _ error) {
	flags := map[string]string{slurm.AfterOK: "--after", slurm.AfterAny: "--after-any", slurm.AfterNotOK: "--after-failure"}
	generations = map[string]uint64{}
	awaitsEnd := map[string]bool{}
	for _, d := range s.dependencies {
		if d.Kind == slurm.Singleton {
			words = append(words, "--after-namesakes")
			continue
		}
		name, generation, err := findDependency(ctx, cluster, d)
		switch other := generations[name]; {
		case err != nil:
			return nil, nil, fmt.Errorf("--dependency: %w", err)
		case name == "":
			s.notef("there is no job %s, so this one does not wait for it", d.Job)
		case other != 0 && other != generation:
			return nil, nil, fmt.Errorf("--dependency: %d and %d are two runs of job %s: "+
				"specify only one of them", other, generation, name)
		case d.Kind == slurm.AfterStart:
			generations[name] = generation
		default:
			generations[name] = generation
			awaitsEnd[name] = true
			words = append(words, flags[d.Kind], name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(generations)) {
		if !awaitsEnd[name] { // A job may be named only once, and its end implies its start.
			words = append(words, "--after-start", name)
		}
	}
	return words, generations, nil
}

// findDependency returns what a job waits for. The name is empty for nothing.
func findDependency(ctx context.Context, cluster *client.Cluster, d slurm.Dependency) (name string, generation uint64, _ error) {
	if strings.Trim(d.Job, "0") == "" { // scripts begin a chain with it
		return "", 0, nil
	}
	id, err := parseJobID(d.Job)
	if err != nil {
		return "", 0, err
	}
	const withPool = true
	found, err := findIDs(ctx, cluster, []jobID{id}, withPool)
	if err != nil {
		return "", 0, err
	}
	id = found.ids[0]
	if id.number > found.lastNumber {
		return "", 0, fmt.Errorf("%w: no job has had the number %d; check it with squeue", slurm.ErrNoJob, id.number)
	}
	if found.jobs[id.number].GetRedacted() {
		return "", 0, fmt.Errorf("job %.80s belongs to another team, and a job can wait only for those of its own: "+
			"submit it when that job has ended", d.Job)
	}
	job := found.jobOf(id)
	index, isElement := id.element()
	isForgotten := found.jobs[id.number] == nil && id.number <= found.lastNumber
	isInDoubt := isElement && job.GetOnlyHistory() && !haveEndedAlike(job.Parts)
	needsOutcome := d.Kind == slurm.AfterOK || d.Kind == slurm.AfterNotOK
	if isForgotten && needsOutcome {
		isInDoubt = true // it may be another team's job that still runs
		if id.ranges == nil {
			isInDoubt, err = isOutcomeInDoubt(ctx, cluster, id.number, d.Kind)
		}
	}
	switch {
	case err != nil:
		return "", 0, err
	case isInDoubt && needsOutcome:
		return "", 0, fmt.Errorf("the outcome of %.80s is no longer kept, or you do not have permission to see it: "+
			"specify a job of your team or its array, or omit it", d.Job)
	case job == nil:
		return "", 0, nil
	case id.ranges != nil && !isElement:
		return "", 0, fmt.Errorf("%w: %.80q; specify the whole array, or one element", slurm.ErrNoJob, d.Job)
	case !isElement || job.OnlyHistory:
		return job.Job, job.Generation, nil
	}
	name = taskName(job, index)
	_, err = cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name, Generation: job.Generation})
	hasNoSuchIndex := lookup.IsNotFound(err) && job.EndedUnixMs == 0 // an ended array may just have left
	if hasNoSuchIndex {
		return "", 0, fmt.Errorf("%w: array %d has no element %d", slurm.ErrNoJob, id.number, index)
	}
	return name, job.Generation, err
}

// isOutcomeInDoubt is false if a forgotten number may be that of a task, and the end of each such
// task satisfies a kind of dependency. Arrays do not keep the numbers of their tasks, so any
// earlier one may have had it.
func isOutcomeInDoubt(ctx context.Context, cluster *client.Cluster, number uint64, kind string) (bool, error) {
	listing, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{EndedWithinNs: int64(unlimited), Brief: true})
	isEarlierArray := func(job *musterv1.JobSummary) bool {
		return job.Kind == musterv1.JobSummary_KIND_ARRAY && job.Generation < number
	}
	hasTaskAgainst := func(job *musterv1.JobSummary) bool {
		against := job.Parts.GetFailed() + job.Parts.GetStopped()
		if kind == slurm.AfterNotOK {
			against = job.Parts.GetCompleted()
		}
		return isEarlierArray(job) && against > 0
	}
	return !slices.ContainsFunc(listing.GetJobs(), isEarlierArray) || slices.ContainsFunc(listing.GetJobs(), hasTaskAgainst), err
}

// haveEndedAlike reports whether all tasks of an ended array have completed, or none has.
func haveEndedAlike(tasks *musterv1.JobSummary_Parts) bool {
	return tasks.GetCompleted() == 0 || tasks.Failed+tasks.Stopped == 0
}

// bindDependencies gives the dependencies of a request the generations of their ids.
func (r *request) bindDependencies(generations map[string]uint64) {
	if r.Job == nil {
		return
	}
	for _, d := range r.Job.Request.Spec.After {
		d.Generation = generations[d.Name]
	}
}
