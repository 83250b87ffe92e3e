package submit

import (
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/jobfile"
	"muster/cmd/internal/cli/specflags"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A Request is a single world or a job, as submit, shell or sbatch has built it. It still lacks the
// digests of its images, and its uploads.
type Request struct {
	World *musterv1.UpsertWorldRequest // nil for a job
	Flags *specflags.Submit            // the flags that describe World
	Job   *jobfile.Plan                // nil for a single world
}

// An Action is what Finish does with a request.
type Action int

const (
	// Create uploads the directories, and sends the request.
	Create Action = iota
	// DryRun prints the request. It needs no cluster.
	DryRun
	// TestOnly stops after the images are pinned, as `sbatch --test-only` does.
	TestOnly
)

// Created has the cluster's answer to Create, in the field that matches the request.
type Created struct {
	World *musterv1.UpsertWorldResponse
	Job   *musterv1.SubmitJobResponse
}

// Finish pins the images of a request, and then takes the action. So a dry run shows real digests,
// and a wrong image is refused before anything is uploaded.
//
// Images and uploads use the context of cmd. ctx applies only to the calls after them.
func (r Request) Finish(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, action Action,
) (created Created, err error) {
	err = specflags.PinImages(cmd.Context(), c, cluster, r.specs()...)
	if err != nil || action == TestOnly {
		return created, err
	}
	switch {
	case action == DryRun && r.Job != nil:
		err = printJob(c, r.Job, cmd)
	case action == DryRun:
		err = printWorld(c, r.Flags, cmd, r.World)
	case r.Job != nil:
		created.Job, err = createJob(ctx, c, r.Job, cmd, cluster)
	default:
		created.World, err = createWorld(ctx, c, r.Flags, cmd, cluster, r.World)
	}
	return created, err
}

// dryRun checks and prints a request. It needs no cluster. If one answers, the request gets the
// team's defaults, and the user a forecast.
func (r Request) dryRun(c *base.Globals, cmd *cobra.Command) error {
	if r.World != nil { // jobfile.Load has checked the roles of a job
		if err := r.Flags.Check(r.World); err != nil {
			return err
		}
	}
	var cluster *client.Cluster
	hasAnswered := false
	ctx, cancel := context.WithTimeout(cmd.Context(), min(c.Timeout, defaultsPatience))
	defer cancel()
	if muster := c.ConfiguredClient(ctx); muster != nil {
		defer muster.Close()
		cluster = muster.Cluster()
		hasAnswered = addDefaults(c, cmd, cluster, r.specs())
	}
	_, err := r.Finish(cmd.Context(), c, cmd, nil, DryRun)
	if err == nil && hasAnswered {
		r.noteWhatIf(c, cmd, cluster)
	}
	return err
}

// specs returns the spec of the world, or that of each role.
func (r Request) specs() (specs []*musterv1.WorldSpec) {
	if r.Job == nil {
		return []*musterv1.WorldSpec{r.World.Spec}
	}
	for _, role := range r.Job.Request.Spec.Roles {
		specs = append(specs, role.World)
	}
	return specs
}
