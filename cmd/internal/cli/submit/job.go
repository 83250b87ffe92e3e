package submit

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/inspect"
	"muster/cmd/internal/cli/jobfile"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// runJob is submit for a job.
func runJob(c *base.Globals, f *specflags.Submit, cmd *cobra.Command, command []string) error {
	hasFile := cmd.Flags().Changed("file")
	if len(command) == 0 && !hasFile && !specflags.HasImage(cmd) {
		return parse.Usagef("give the program after --, such as: muster submit --array 0-9 -- python3 trial.py; --name names the job")
	}
	var log strings.Builder
	plan, err := jobfile.Load(cmd, c.Args[:len(c.Args)-len(command)], command, &log)
	if err != nil {
		return err
	}
	fmt.Fprint(cmd.ErrOrStderr(), strings.Join(distinct(slices.Collect(strings.Lines(log.String()))), "")) // roles repeat warnings
	for _, role := range fsm.RolesAfterEnd(plan.Request.Spec) {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: warning: role %s can never start: it waits until all primary roles have completed, "+
			"which ends the job; add it to primary\n", role)
	}
	if f.DryRun {
		return printJob(c, plan, cmd)
	}
	return c.Connect(func(cluster *client.Cluster) error { return submitJob(c, plan, cmd, cluster, f.Wait) })
}

// distinct returns the texts that are not empty, each once.
func distinct(texts []string) (kept []string) {
	seen := map[string]bool{"": true}
	for _, text := range texts {
		if !seen[text] {
			seen[text], kept = true, append(kept, text)
		}
	}
	return kept
}

func submitJob(c *base.Globals, p *jobfile.Plan, cmd *cobra.Command, cluster *client.Cluster, wait bool) (err error) {
	spec := p.Request.Spec
	if spec.Environment, err = sendableEnvironment(c, p.Flags, cmd, cluster, spec.Environment); err != nil {
		return err
	}
	created, err := CreateJob(c, p, cmd, cluster)
	if err != nil {
		return withFlag(err)
	}
	return submission[*musterv1.JobView]{
		name: created.Job, created: created, uploads: p.Uploads, wait: cluster.WaitJob, outcome: jobOutcome,
		follow: func() error { return inspect.FollowJob(c, cmd, cluster, created.Job, created.Generation) },
	}.report(c, cmd, wait)
}

// CreateJob pins each image and uploads each directory once, and creates the job.
func CreateJob(c *base.Globals, p *jobfile.Plan, cmd *cobra.Command, cluster *client.Cluster) (_ *musterv1.SubmitJobResponse, err error) {
	if err := specflags.PinImages(cmd.Context(), c, cluster, worldsOf(p)...); err != nil {
		return nil, err
	}
	uploads := map[string]*musterv1.Upload{}
	for _, dir := range distinct(p.Uploads) {
		first := p.Request.Spec.Roles[slices.Index(p.Uploads, dir)]
		if uploads[dir], err = uploadDirectory(cmd.Context(), cmd, cluster, dir, first.World.Exec); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	for i, role := range p.Request.Spec.Roles {
		role.World.Upload = uploads[p.Uploads[i]]
		specflags.WarnOfNewWorld(ctx, cmd, cluster, role.World)
	}
	for _, d := range p.Request.Spec.After {
		if d.Name, err = lookup.CurrentName(ctx, cluster, d.Name); err != nil {
			return nil, err
		}
	}
	return sendJob(ctx, cmd, cluster, p.Request)
}

func worldsOf(p *jobfile.Plan) (worlds []*musterv1.WorldSpec) {
	for _, role := range p.Request.Spec.Roles {
		worlds = append(worlds, role.World)
	}
	return worlds
}

// printJob is --dry-run for a job.
func printJob(c *base.Globals, p *jobfile.Plan, cmd *cobra.Command) error {
	if err := specflags.PinImages(cmd.Context(), c, nil, worldsOf(p)...); err != nil {
		return err
	}
	spec := p.Request.Spec
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	for _, role := range spec.Roles {
		render.HideSecrets(role.World)
	}
	return c.Printer(cmd).Message(p.Request, func(t *render.Buffer) { render.JobPlan(t, p.Request, p.Uploads) })
}
