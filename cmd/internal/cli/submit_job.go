package cli

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// runJob is submit for a job. Without a file, the command line is the top of an empty one.
func (f *submitFlags) runJob(c *cli, cmd *cobra.Command, command []string) (err error) {
	hasFile := cmd.Flags().Changed("file")
	if len(command) > 0 && cmd.ArgsLenAtDash() != 0 || len(command) == 0 && !hasFile {
		return parse.Usagef("give the program after --, such as: muster submit --array 0-9 -- python3 trial.py; --name names the job")
	}
	file := &jobFile{}
	if hasFile {
		if file, err = readJobFile(f.file, cmd.InOrStdin()); err != nil {
			return err
		}
	}
	values := commandLineValues(cmd, c.args)
	if len(command) > 0 {
		values["command"] = jobValue{texts: command}
	}
	var log strings.Builder
	plan, err := file.plan(values, &log)
	if err != nil {
		return err
	}
	fmt.Fprint(cmd.ErrOrStderr(), strings.Join(distinct(slices.Collect(strings.Lines(log.String()))), "")) // roles repeat warnings
	if f.dryRun {
		return plan.print(c, cmd)
	}
	return c.connect(func(cluster *client.Cluster) error { return plan.submit(c, cmd, cluster, f.wait) })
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

func (p *jobPlan) submit(c *cli, cmd *cobra.Command, cluster *client.Cluster, wait bool) (err error) {
	spec := p.request.Spec
	if spec.Environment, err = p.flags.sendableEnvironment(c, cmd, cluster, spec.Environment); err != nil {
		return err
	}
	created, err := p.create(c, cmd, cluster)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_WORLD_ENDED {
		return fmt.Errorf("%w (--replace)", err)
	}
	if err != nil {
		return err
	}
	return submission[*musterv1.JobView]{
		noun: "job", name: created.Job, created: created, uploads: p.uploads, wait: cluster.WaitJob, outcome: jobOutcome,
		follow: func() error { return followJob(c, cmd, cluster, created.Job, created.Generation) },
	}.report(c, cmd, wait)
}

// create uploads each directory once, and creates the job.
func (p *jobPlan) create(c *cli, cmd *cobra.Command, cluster *client.Cluster) (_ *musterv1.SubmitJobResponse, err error) {
	uploads := map[string]*musterv1.Upload{}
	for _, dir := range distinct(p.uploads) {
		if uploads[dir], err = uploadDirectory(cmd.Context(), cmd, cluster, dir); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), c.timeout)
	defer cancel()
	for i, role := range p.request.Spec.Roles {
		role.World.Upload = uploads[p.uploads[i]]
		warnOfNewWorld(ctx, cmd, cluster, role.World)
	}
	return cluster.SubmitJob(ctx, p.request)
}

// checkUploadDirectory refuses a path of --upload that is no directory. An empty one is valid.
func checkUploadDirectory(dir string) error {
	if info, err := os.Stat(dir); dir != "" && (err != nil || !info.IsDir()) {
		return parse.Usagef("--upload %.200q: there is no such directory; give one that exists", dir)
	}
	return nil
}
