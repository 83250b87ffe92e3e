package lookup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// unknownWorld is the error for a world that the cluster did not return. Its value is the name.
type unknownWorld string

func (name unknownWorld) Error() string { return name.Unwrap().Error() }

func (name unknownWorld) Unwrap() error {
	return render.NoJobError{Name: string(name), Advice: "see 'muster jobs --all'"}
}

// ForJob rewords the error of World for a command that takes jobs.
func ForJob(err error) error {
	if name, unknown := errors.AsType[unknownWorld](err); unknown {
		return render.NoJobError{Name: string(name), Advice: "'muster jobs --since all' lists yours"}
	}
	return err
}

// IsNotFound reports whether err means that the cluster did not find what a request named.
func IsNotFound(err error) bool {
	_, unknown := errors.AsType[unknownWorld](err)
	return unknown || client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND
}

// Job fetches the job that req names, or returns nil. It ignores errors, since its callers then
// report their own failure to find a world.
func Job(ctx context.Context, cluster *client.Cluster, req *musterv1.JobsRequest) *musterv1.JobsResponse {
	if answer, err := cluster.Jobs(ctx, req); err == nil && len(answer.GetJobs()) > 0 {
		return answer
	}
	return nil
}

// JobInstead fetches the job that req names if err, from a request for a world of the same name,
// means "not found". It returns nil for any other err, or if there is no such job.
func JobInstead(ctx context.Context, cluster *client.Cluster, err error, req *musterv1.JobsRequest) *musterv1.JobsResponse {
	if !IsNotFound(err) {
		return nil
	}
	return Job(ctx, cluster, req)
}

// HasOneWorld reports whether a job stands for a single world, as one of `submit --after` does.
func HasOneWorld(job *musterv1.JobView) bool {
	return !job.GetIsArray() && len(job.GetRoles()) == 1 && job.Roles[0].GetReplicas() == 1
}

// OnlyWorld returns the name of a job's single world. It fails if the job has several or none.
func OnlyWorld(job *musterv1.JobView) (string, error) {
	switch {
	case !HasOneWorld(job):
		return "", SeveralWorlds(job)
	case len(job.Roles[0].GetWorlds()) == 0:
		return "", fmt.Errorf("job %s has no ranks now: see 'muster explain %[1]s'", job.GetJob())
	}
	return job.Roles[0].Worlds[0].GetWorld(), nil
}

// maxListedWorlds limits the names in the error of SeveralWorlds.
const maxListedWorlds = 6

// SeveralWorlds returns the error for a command that needs one world but got a job with several.
func SeveralWorlds(job *musterv1.JobView) error {
	parts, example := "tasks", job.GetJob()+"-INDEX"
	if !job.GetIsArray() {
		parts, example = "replicas", job.GetJob()+"-ROLE-REPLICA"
	}
	worlds := Replicas(job)
	var names []string
	for _, world := range worlds[:min(len(worlds), maxListedWorlds)] {
		names = append(names, world.GetWorld())
	}
	choices := "it now has " + strings.Join(names, ", ")
	switch more := len(worlds) - len(names); {
	case len(worlds) == 0:
		choices = "none is running, see 'muster job get " + job.GetJob() + "'"
	case more > 0:
		choices += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Errorf("job %s has several %s, each with its own ranks and attempts: name one of them, as %s; %s",
		job.GetJob(), parts, example, choices)
}

// NewestWorld sends req, which names one world, and keeps only the newest generation in the view.
func NewestWorld(
	ctx context.Context, cluster *client.Cluster, req *musterv1.ViewRequest,
) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	view, err := cluster.ViewAll(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	var latest *musterv1.WorldView
	for _, world := range view.GetWorlds() {
		if latest == nil || world.GetGeneration() > latest.GetGeneration() {
			latest = world
		}
	}
	if latest == nil {
		return nil, nil, unknownWorld(req.Worlds[0])
	}
	view.Worlds = []*musterv1.WorldView{latest}
	return view, latest, nil
}

// World returns the newest generation of a world, ended or not, and a view with only that world.
// The world lists the procs of the given ranks, or all procs if no ranks are given.
func World(
	ctx context.Context, cluster *client.Cluster, name string, ranks ...uint32,
) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	_, newest, err := NewestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true})
	if err != nil {
		return nil, nil, err
	}
	req := &musterv1.ViewRequest{Worlds: []string{name}, Generation: newest.GetGeneration(), Ranks: ranks, WithPlaces: len(ranks) == 0}
	return NewestWorld(ctx, cluster, req)
}
