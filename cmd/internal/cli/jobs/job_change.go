package jobs

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newJobScale(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "scale JOB [ROLE] NUMBER",
		Short: "Change the number of replicas of a role",
		Long: `Change the number of replicas of a role. When you scale down, the highest-numbered replicas are stopped
first. You can omit ROLE if the job has only one role. For an array, NUMBER is the maximum number of
tasks that run at the same time; 0 removes the limit.`,
		Example: "  muster job scale rl rollout 2\n  muster job scale sweep 128",
		RunE: func(cmd *cobra.Command, args []string) error {
			scale, err := parseScale(cmd, args)
			if err != nil {
				return err
			}
			req := &musterv1.ChangeJobRequest{Job: args[0], Change: &musterv1.ChangeJobRequest_Scale_{Scale: scale}}
			change := changeJob(c, "scale", "submit it with a different --procs, "+
				"or with --procs MIN:MAX to let it resize with the available capacity")
			return base.Request(c, cmd, change, req, func(t *render.Buffer, _ *musterv1.ChangeJobResponse) {
				if scale.Role == "" {
					t.Line("Job %s is scaled to %d.", req.Job, scale.Replicas)
				} else {
					t.Line("Role %s of job %s is scaled to %d.", scale.Role, req.Job, scale.Replicas)
				}
			})
		},
	}
}

// A jobChanger has the form of (*client.Cluster).ChangeJob, which base.Request takes.
type jobChanger = func(*client.Cluster, context.Context, *musterv1.ChangeJobRequest) (*musterv1.ChangeJobResponse, error)

// changeJob returns a call that changes an array or a job of roles. The call replaces a number in
// req.Job by the name. For a single world, it fails with "cannot ACTION job …; ADVICE".
func changeJob(c *base.Globals, action, advice string) jobChanger {
	return func(cluster *client.Cluster, ctx context.Context, req *musterv1.ChangeJobRequest) (_ *musterv1.ChangeJobResponse, err error) {
		req.Job, err = lookup.CurrentName(ctx, cluster, req.Job)
		if err != nil {
			return nil, err
		}
		if req.GetRetry() != nil {
			req.ImageLogins = specflags.FreshLogins(ctx, c, cluster, req.Job)
		}
		answer, err := cluster.ChangeJob(ctx, req)
		if lookup.IsNotFound(err) {
			err = cmp.Or(refuseSingleWorld(ctx, cluster, req.Job, action, advice), err)
		}
		return answer, err
	}
}

// parseScale parses JOB NUMBER, JOB ROLE NUMBER or JOB ROLE=NUMBER.
func parseScale(cmd *cobra.Command, args []string) (*musterv1.ChangeJobRequest_Scale, error) {
	if len(args) < 2 || len(args) > 3 {
		return nil, parse.Usagef("specify a job, a role and a number, such as: muster job scale rl rollout 16")
	}
	role, number := "", args[len(args)-1]
	if len(args) == 3 {
		role = args[1]
	} else if before, after, ok := strings.Cut(number, "="); ok {
		role, number = before, after
	}
	replicas, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return nil, parse.Usagef("%q is not a number of replicas: specify a number such as 16", number)
	}
	return &musterv1.ChangeJobRequest_Scale{Role: role, Replicas: uint32(replicas)}, lookup.NamesOrNumbers(cmd, args[:1])
}

func newJobRetry(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:     "retry JOB",
		Short:   "Rerun the failed tasks of an array",
		Long:    "Rerun the tasks of an array that failed or were stopped. Completed tasks are never rerun.",
		Example: "  muster job retry trials",
		Args:    oneJob,
		RunE: func(cmd *cobra.Command, args []string) error {
			retry := &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
			req := &musterv1.ChangeJobRequest{Job: args[0], Change: retry}
			change := changeJob(c, "retry", "repeat it with 'muster again'")
			return base.Request(c, cmd, change, req, func(t *render.Buffer, a *musterv1.ChangeJobResponse) {
				t.Line("Job %s runs %s again.", req.Job, render.Plural(a.GetAffected(), "task"))
			})
		},
	}
}

func newJobDelete(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:     "delete JOB",
		Short:   "Delete an ended job and its worlds",
		Long:    "Delete an ended job and its worlds. If you pass the name of a world, the command deletes that world.",
		Example: "  muster job delete rl",
		Args:    oneJob,
		RunE: func(cmd *cobra.Command, args []string) error {
			return deleteByName(c, cmd, args[0], deleteJob, deleteWorld)
		},
	}
}

func deleteJob(ctx context.Context, p render.Printer, cluster *client.Cluster, name string) error {
	change := &musterv1.ChangeJobRequest_Delete_{Delete: &musterv1.ChangeJobRequest_Delete{}}
	answer, err := cluster.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: name, Change: change})
	if err != nil {
		return err
	}
	return p.Message(answer, func(t *render.Buffer) { t.Line("Job %s is deleted.", name) })
}
