package lookup

import (
	"context"
	"slices"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Replicas returns the latest world of each replica of a job, by role and number. For an array, it
// returns the worlds of the tasks whose turn has come and that have not ended.
func Replicas(job *musterv1.JobView) (worlds []*musterv1.ReplicaView) {
	for _, role := range job.GetRoles() {
		worlds = append(worlds, role.GetWorlds()...)
	}
	return worlds
}

// LivingWorlds returns the names of the worlds of a job that wait or run.
func LivingWorlds(job *musterv1.JobView) (names []string) {
	for _, replica := range Replicas(job) {
		world := &musterv1.WorldView{Condition: &musterv1.Condition{Status: replica.GetStatus()}}
		if !render.HasEnded(world) {
			names = append(names, replica.GetWorld())
		}
	}
	return names
}

// FutureWorlds returns the number of tasks or replicas that wait for their turn or for another job.
func FutureWorlds(job *musterv1.JobView) uint32 {
	unfinished := 0
	for _, role := range job.GetRoles() {
		unfinished += int(role.GetWaiting() + role.GetRunning())
	}
	return uint32(max(unfinished-len(LivingWorlds(job)), 0))
}

// KeptWorlds returns the names of the living and the ended worlds of a job, the oldest first.
func KeptWorlds(ctx context.Context, cluster *client.Cluster, job *musterv1.JobView, stale bool) ([]string, error) {
	view, err := cluster.ViewAll(ctx, &musterv1.ViewRequest{
		Job: job.GetJob(), IncludeEnded: true, OmitProcs: true, Order: musterv1.ViewRequest_ORDER_NEWEST, Stale: stale,
	})
	if err != nil {
		return nil, err
	}
	var names []string
	seen := map[string]bool{}
	for _, world := range slices.Backward(view.GetWorlds()) {
		isOfThisRun := world.GetReplica().GetGeneration() == job.GetGeneration()
		if isOfThisRun && !seen[world.GetWorld()] {
			seen[world.GetWorld()] = true
			names = append(names, world.GetWorld())
		}
	}
	return names, nil
}

// JobsAmong fetches the arrays and jobs of roles that are in names. It skips the names in found,
// which the caller has already identified as worlds.
func JobsAmong[W interface{ GetWorld() string }](
	ctx context.Context, cluster *client.Cluster, names []string, found []W, stale bool,
) (jobs []*musterv1.JobView) {
	done := map[string]bool{}
	for _, world := range found {
		done[world.GetWorld()] = true
	}
	for _, name := range names {
		if !done[name] {
			done[name] = true
			jobs = append(jobs, Job(ctx, cluster, &musterv1.JobsRequest{Job: name, Stale: stale}).GetJobs()...)
		}
	}
	return jobs
}
