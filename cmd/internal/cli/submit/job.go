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

// runJob runs `muster submit` for a job file, an array, or a program with dependencies.
func runJob(c *base.Globals, f *specflags.Submit, cmd *cobra.Command, command []string) error {
	hasFile := cmd.Flags().Changed("file")
	if len(command) == 0 && !hasFile && !specflags.HasImage(cmd) {
		return parse.Usagef("specify the program after --, such as: muster submit --array 0-9 -- python3 trial.py; " +
			"use --name to name the job")
	}
	var log strings.Builder
	beforeCommand := c.Args[:len(c.Args)-len(command)]
	plan, err := jobfile.Load(cmd, beforeCommand, command, &log)
	if err != nil {
		return err
	}
	warnings := distinct(slices.Collect(strings.Lines(log.String()))) // roles repeat them
	fmt.Fprint(cmd.ErrOrStderr(), strings.Join(warnings, ""))
	for _, role := range fsm.RolesAfterEnd(plan.Request.Spec) {
		fmt.Fprintf(cmd.ErrOrStderr(), "muster: warning: role %s can never start: "+
			"it waits for all primary roles to complete, and the job ends at that point; add it to primary\n", role)
	}
	if f.DryRun {
		return Request{Job: plan}.dryRun(c, cmd)
	}
	return c.Connect(func(cluster *client.Cluster) error { return submitJob(c, plan, cmd, cluster, f.Wait) })
}

// distinct returns the texts that are not empty, each once.
func distinct(texts []string) (kept []string) {
	seen := map[string]bool{"": true}
	for _, text := range texts {
		if !seen[text] {
			seen[text] = true
			kept = append(kept, text)
		}
	}
	return kept
}

// submitJob creates the job of a plan and prints its name. With wait, it follows the output
// instead. sendableEnvironment keeps the user's variables from a cluster without TLS.
func submitJob(c *base.Globals, p *jobfile.Plan, cmd *cobra.Command, cluster *client.Cluster, wait bool) (err error) {
	spec := p.Request.Spec
	spec.Environment, err = sendableEnvironment(c, p.Flags, cmd, cluster, spec.Environment)
	if err != nil {
		return err
	}
	spec.Environment, err = withPinnedScripts(c, cmd, cluster, spec.Environment, Request{Job: p}.specs(), p.Pins)
	if err != nil {
		return err
	}
	answer, err := Request{Job: p}.Finish(cmd.Context(), c, cmd, cluster, Create)
	if err != nil {
		return err
	}
	created := answer.Job
	return submission[*musterv1.JobView]{
		name: created.Job, created: created, uploads: p.Uploads, wait: cluster.WaitJob, outcome: jobOutcome,
		cluster: cluster,
		follow:  func() error { return inspect.FollowJob(c, cmd, cluster, created.Job, created.Generation) },
	}.report(c, cmd, wait)
}

// createJob uploads each directory once, and creates the job. ctx does not apply to the uploads.
func createJob(
	ctx context.Context, c *base.Globals, p *jobfile.Plan, cmd *cobra.Command, cluster *client.Cluster,
) (_ *musterv1.SubmitJobResponse, err error) {
	uploads := map[string]*musterv1.Upload{}
	for _, dir := range distinct(p.Uploads) {
		firstRole := p.Request.Spec.Roles[slices.Index(p.Uploads, dir)]
		uploads[dir], err = uploadDirectory(cmd.Context(), cmd, cluster, dir, firstRole.World.Exec)
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for i, role := range p.Request.Spec.Roles {
		role.World.Upload = uploads[p.Uploads[i]]
		specflags.WarnOfNewWorld(ctx, cmd, cluster, role.World)
	}
	for _, d := range p.Request.Spec.After {
		err = lookup.Bind(ctx, cluster, d)
		if err != nil {
			return nil, err
		}
	}
	return sendJob(ctx, cmd, cluster, p.Request)
}

// printJob prints the job of a dry run, without its secrets and its environment.
func printJob(c *base.Globals, p *jobfile.Plan, cmd *cobra.Command) error {
	spec := p.Request.Spec
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	for _, role := range spec.Roles {
		render.HideSecrets(role.World)
	}
	return c.Printer(cmd).Message(p.Request, func(t *render.Buffer) { render.JobPlan(t, p.Request, p.Uploads) })
}
