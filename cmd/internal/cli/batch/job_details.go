package batch

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// maxNamedWorlds is the number of worlds that one request may name.
	maxNamedWorlds = 1000
	// concurrentReads bounds the calls in flight for jobs that each need their own.
	concurrentReads = 16
)

// needsDetails reports whether the summary of a job may mislead about its state, nodes or time.
func (r *jobRow) needsDetails() bool {
	hasRun := r.job.StartedUnixMs != 0
	mayRunRanks := hasRun && r.state == statePending
	lacksLatestRun := hasRun && r.hasOneWorld() && r.job.LatestRun == nil // it has ended under older rules
	return mayRunRanks || lacksLatestRun || r.hasCutHosts()
}

// hasOneWorld reports whether a job is a world, or has a single replica.
func (r *jobRow) hasOneWorld() bool {
	p := r.job.Parts
	return p == nil || p.Waiting+p.Running+p.Completed+p.Failed+p.Stopped == 1
}

// readDetails adds the spec and the worlds to rows of whole jobs that are no arrays. A job that has
// just moved to the history keeps what its summary has.
func readDetails(ctx context.Context, cluster *client.Cluster, rows []*jobRow) error {
	views := make([]*musterv1.JobView, len(rows))
	err := concurrently(len(rows), func(i int) error {
		job := rows[i].job
		if job.Kind != musterv1.JobSummary_KIND_ROLES {
			return nil
		}
		answer, err := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: job.Job, Generation: job.Generation})
		if len(answer.GetJobs()) > 0 {
			views[i] = answer.Jobs[0]
		}
		return err
	})
	if err != nil {
		return err
	}
	var names []string
	for i, r := range rows {
		for _, replica := range replicasOf(r.job, views[i]) {
			names = append(names, replica.World)
		}
	}
	worlds := map[uint64]*musterv1.WorldView{}
	for chunk := range slices.Chunk(names, maxNamedWorlds) {
		answer, err := cluster.ViewAll(ctx, &musterv1.ViewRequest{Worlds: chunk, IncludeEnded: true})
		if err != nil {
			return err
		}
		for _, w := range answer.Worlds {
			worlds[w.Generation] = w
		}
	}
	for i, r := range rows {
		r.setDetails(views[i], worlds)
	}
	return nil
}

// replicasOf names the latest worlds of a job. view is nil if the job is a single world.
func replicasOf(job *musterv1.JobSummary, view *musterv1.JobView) []*musterv1.ReplicaView {
	if job.Kind == musterv1.JobSummary_KIND_WORLD {
		return []*musterv1.ReplicaView{{World: job.Job, Generation: job.Generation}}
	}
	return lookup.Replicas(view)
}

// setDetails completes a row from the view of its job, which may be nil, and worlds by generation.
func (r *jobRow) setDetails(view *musterv1.JobView, worlds map[uint64]*musterv1.WorldView) {
	for _, replica := range replicasOf(r.job, view) {
		if w := worlds[replica.Generation]; w != nil {
			r.worlds = append(r.worlds, w)
		}
	}
	if view != nil {
		r.jobSpec, r.spec = view.Spec, view.Spec.Roles[0].World
	}
	isWorld := len(r.worlds) == 1 && r.hasOneWorld()
	if isWorld {
		r.setWorld(r.worlds[0])
	}
	// A job of roles may outlive its worlds, or start new ones. So it decides its own end.
	if view != nil && (!isWorld || r.state.hasEnded()) {
		r.setRoles(view)
	}
}

// setRoles completes the row of a job of roles, whose worlds are set.
func (r *jobRow) setRoles(view *musterv1.JobView) {
	hosts := hostsOf(r.worlds)
	r.firstRoleHost = cmp.Or(hosts...)
	if r.hasCutHosts() || r.state == statePending {
		r.setHosts(hosts)
	}
	if r.state == statePending { // that has cleared the times, but ranks may run
		r.start, r.elapsed = timeOfMs(r.job.StartedUnixMs), time.Duration(r.job.RanNs)
	}
	r.end = timeOfMs(r.job.EndedUnixMs)
	o := outcomeOfJob(r.job)
	o.status = statusWithRanks(o.status, r.worlds...)
	r.setOutcome(o)
}

// readDependencies sets the dependency text of each row that waits for other jobs. A spec has only
// the names of those jobs, so finding each id costs a call.
func readDependencies(ctx context.Context, cluster *client.Cluster, rows []*jobRow) error {
	return concurrently(len(rows), func(i int) error {
		r := rows[i]
		if !r.mayAwaitDependency() {
			return nil
		}
		var all []string
		for _, d := range r.jobSpec.GetAfter() {
			found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: d.Name})
			if err != nil && !lookup.IsNotFound(err) {
				return err
			}
			if !isFulfilled(d, found) {
				all = append(all, describeDependency(d, found))
			}
		}
		if r.jobSpec.GetAfterNamesakes() {
			all = append(all, "singleton(unfulfilled)")
		}
		r.dependency = strings.Join(all, ",")
		return nil
	})
}

// isFulfilled reports whether a living job has stopped waiting for a dependency. found may be nil.
func isFulfilled(d *musterv1.Dependency, found *musterv1.FindJobResponse) bool {
	_, hasEnded := client.FoundOutcome(found)
	hasStarted := found.GetJob().GetStartedUnixMs() != 0 && found.Job.Parts.GetWaiting() == 0
	if found.GetPart() != nil {
		hasStarted = found.Part.Status != musterv1.Status_STATUS_PENDING
	}
	return hasEnded || (d.OnStart && hasStarted)
}

// describeDependency returns a text such as "afterok:7(unfulfilled)". If the caller cannot see the
// job, the text has its name instead of its id.
func describeDependency(d *musterv1.Dependency, found *musterv1.FindJobResponse) string {
	kind, id := "afterok", d.Name
	switch {
	case d.OnStart:
		kind = "after"
	case d.AnyEnd:
		kind = "afterany"
	case d.OnlyFailure:
		kind = "afternotok"
	}
	if job := found.GetJob(); job != nil {
		id = fmt.Sprint(job.Generation)
		if job.Kind == musterv1.JobSummary_KIND_ARRAY {
			index := strings.TrimPrefix(strings.TrimPrefix(d.Name, job.Job), "-") // "4" for sweep-4
			id += "_" + cmp.Or(index, "*")
		}
	}
	return kind + ":" + id + "(unfulfilled)"
}

// readOutputDirs asks the hosts of batch jobs with an upload where their output lands. A row whose
// host does not answer in time keeps the usual directory.
func readOutputDirs(ctx context.Context, cluster *client.Cluster, rows []*jobRow) {
	const patience = 3 * time.Second // for all hosts together
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_ = concurrently(len(rows), func(i int) error {
		r, exec := rows[i], rows[i].spec.GetExec()
		runsInUpload := exec.GetSteps() && r.spec.Upload != nil && exec.WorkingDirectory == ""
		if !runsInUpload || !r.hasStarted() || len(r.worlds) != 1 {
			return nil
		}
		log, _ := cluster.Logs(ctx, &musterv1.LogsRequest{World: r.worlds[0].World, Generation: r.worlds[0].Generation, Rank: new(uint32(0))})
		if len(log.GetChunks()) > 0 {
			r.outputDir = slurm.OutputDirIn(string(log.Chunks[0].Data))
		}
		return nil
	})
}

// concurrently calls do for 0 to n-1, and returns an error of those calls.
func concurrently(n int, do func(i int) error) error {
	var workers sync.WaitGroup
	errs := make([]error, concurrentReads)
	for worker := range min(n, concurrentReads) {
		workers.Go(func() {
			for i := worker; i < n && errs[worker] == nil; i += concurrentReads {
				errs[worker] = do(i)
			}
		})
	}
	workers.Wait()
	return cmp.Or(errs...)
}
