package cli

import (
	"context"
	"errors"
	"fmt"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// No job has the name of a world, so a command can take either. It first treats the name as what it
// expects, and looks for the other kind only if the cluster does not know the name.

// unknownWorld is the name of a world that a view lacks.
type unknownWorld string

func (name unknownWorld) Error() string {
	return fmt.Sprintf("there is no world %s; 'muster world list --ended' lists all", string(name))
}

func isNotFound(err error) bool {
	_, unknown := errors.AsType[unknownWorld](err)
	return unknown || client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND
}

// findJob returns an answer with the one job of a request, or nil. It drops errors, such as that of
// a server without jobs, since its callers then report the world that they have not found.
func findJob(ctx context.Context, cluster *client.Cluster, req *musterv1.JobsRequest) *musterv1.JobsResponse {
	if answer, err := cluster.Jobs(ctx, req); err == nil && len(answer.GetJobs()) > 0 {
		return answer
	}
	return nil
}

// jobInstead is findJob after a call about a world has failed with err.
func jobInstead(ctx context.Context, cluster *client.Cluster, err error, req *musterv1.JobsRequest) *musterv1.JobsResponse {
	if !isNotFound(err) {
		return nil
	}
	return findJob(ctx, cluster, req)
}

// hasOneWorld reports whether a job stands for a single world, as one of `submit --after` does.
func hasOneWorld(job *musterv1.JobView) bool {
	return !job.GetIsArray() && len(job.GetRoles()) == 1 && job.Roles[0].GetReplicas() == 1
}

// onlyWorld returns the name of the world that JOB/RANK means.
func onlyWorld(job *musterv1.JobView) (string, error) {
	switch {
	case !hasOneWorld(job):
		return "", severalWorlds(job)
	case len(job.Roles[0].GetWorlds()) == 0:
		return "", fmt.Errorf("job %s has no world now: see 'muster explain %[1]s'", job.GetJob())
	}
	return job.Roles[0].Worlds[0].GetWorld(), nil
}

func severalWorlds(job *musterv1.JobView) error {
	example := job.GetJob() + "-INDEX"
	if !job.GetIsArray() {
		example = job.GetJob() + "-ROLE-REPLICA"
	}
	return fmt.Errorf("job %s has several worlds, each with its own ranks and attempts: name one of them, as %s", job.GetJob(), example)
}
