package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/jobfile"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewJob(c *base.Globals) *cobra.Command {
	return base.Group("job", "Manage arrays and jobs that have several worlds",
		newJobList(c), newJobGet(c), newJobWait(c), newJobStop(c),
		newJobScale(c), newJobRetry(c), newJobDelete(c), newJobSchema())
}

// oneJob accepts a single name or number of a job.
func oneJob(cmd *cobra.Command, args []string) error {
	return cmp.Or(base.ExactArgs("one job")(cmd, args), lookup.NamesOrNumbers(cmd, args))
}

func newJobList(c *base.Globals) *cobra.Command {
	req := &musterv1.JobsRequest{}
	var owners base.OwnerFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List jobs",
		Long: `List jobs, and how many replicas or tasks each has. This list includes only jobs submitted with -f,
--array or --after. Without these flags, 'muster submit' creates a single world, which appears in
'muster world list'. Use 'muster jobs' to see both kinds.`,
		Example: "  muster job list\n  muster job list --mine --ended",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := owners.Check(); err != nil {
				return err
			}
			list := func(cluster *client.Cluster, ctx context.Context, req *musterv1.JobsRequest) (*musterv1.JobsResponse, error) {
				owner, err := owners.Resolve(ctx, cluster)
				if err != nil {
					return nil, err
				}
				answer, err := cluster.Jobs(ctx, req)
				if err == nil && owner != "" {
					answer.Jobs = slices.DeleteFunc(answer.Jobs, func(job *musterv1.JobView) bool { return job.GetOwner() != owner })
				}
				return answer, err
			}
			return base.Request(c, cmd, list, req, func(t *render.Buffer, answer *musterv1.JobsResponse) {
				if len(answer.GetJobs()) == 0 {
					fmt.Fprintln(cmd.ErrOrStderr(), "muster: note: this lists only arrays and jobs of roles; 'muster jobs' lists all kinds")
				}
				render.JobTable(t, answer)
			})
		},
	}
	owners.Register(cmd)
	cmd.Flag("owner").Usage = "user whose jobs to list (default: all)"
	cmd.Flag("mine").Usage = "list only your own jobs"
	flagdef.Bool(cmd, &req.IncludeEnded, "ended", false, "include jobs that have ended")
	return cmd
}

func newJobGet(c *base.Globals) *cobra.Command {
	var tasks bool
	cmd := &cobra.Command{
		Use:   "get JOB",
		Short: "Show a job with its roles and worlds",
		Long: `Show a job with its roles and worlds. For an array, show the number of tasks with each outcome, and
list the failed tasks by exit code. If you pass the name of a world, the command shows that world.`,
		Example: "  muster job get rl\n  muster job get sweep --tasks -o json",
		Args:    oneJob,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return getJob(ctx, c.Printer(cmd), cluster, args[0], tasks)
			})
		},
	}
	flagdef.Bool(cmd, &tasks, "tasks", false, "list each task of an array with its status and exit code, instead of a summary")
	return cmd
}

// getJob prints the job or the world that an argument means, or the tasks of an array.
func getJob(ctx context.Context, p render.Printer, cluster *client.Cluster, arg string, tasks bool) error {
	name, err := lookup.CurrentName(ctx, cluster, arg)
	if err != nil {
		return err
	}
	answer, err := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: name})
	switch {
	case err != nil:
		return err
	case len(answer.GetJobs()) > 0 && tasks:
		return printTasks(ctx, p, cluster, answer.Jobs[0])
	case len(answer.GetJobs()) > 0:
		return printJob(ctx, p, cluster, answer)
	case tasks:
		return cmp.Or(refuseSingleWorld(ctx, cluster, name, "list the tasks of", "omit --tasks"), noJob(name))
	}
	show := func() error { return printWorld(ctx, p, cluster, name) }
	// OrAbsent explains a known name without a world, or retries if the world has just appeared.
	err = lookup.OrAbsent(ctx, cluster, show(), name, anyGeneration, show)
	if lookup.IsNotFound(err) {
		return noJob(name)
	}
	return err
}

// refuseSingleWorld explains why an action for arrays and jobs of roles does not apply to a name.
// advice is for a job that is a single world. It returns nil if the cluster does not know the name.
func refuseSingleWorld(ctx context.Context, cluster *client.Cluster, name, action, advice string) error {
	found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name})
	switch {
	case err != nil:
		return nil
	case found.GetJob().GetOnlyHistory():
		return &lookup.Absent{Found: found}
	case found.GetPart() != nil:
		return fmt.Errorf("cannot %s %s: it is only a part of a job; name job %s", action, render.FoundSubject(found), found.Job.GetJob())
	case found.GetJob().GetKind() == musterv1.JobSummary_KIND_WORLD:
		return fmt.Errorf("cannot %s job %s: it has no tasks or roles; %s", action, name, advice)
	}
	return nil
}

// printJob prints the one job of an answer.
func printJob(ctx context.Context, p render.Printer, cluster *client.Cluster, answer *musterv1.JobsResponse) (err error) {
	job := answer.Jobs[0]
	var failed *musterv1.TasksResponse
	if job.GetIsArray() && !p.JSON {
		failed, err = readTasks(ctx, cluster, job, true)
		if err != nil {
			return err
		}
	}
	return p.Message(job, func(t *render.Buffer) { render.JobDetails(t, answer.GetNowUnixMs(), job, failed.GetTasks()) })
}

func printTasks(ctx context.Context, p render.Printer, cluster *client.Cluster, job *musterv1.JobView) error {
	if !job.GetIsArray() {
		return parse.Usagef("job %s is not an array, so it has no tasks: omit --tasks", job.GetJob())
	}
	tasks, err := readTasks(ctx, cluster, job, false)
	if err != nil {
		return err
	}
	return p.Message(tasks, func(t *render.Buffer) { render.TaskTable(t, tasks) })
}

// readTasks returns all pages of an array's tasks as one.
func readTasks(ctx context.Context, cluster *client.Cluster, job *musterv1.JobView, onlyFailed bool) (*musterv1.TasksResponse, error) {
	all := &musterv1.TasksResponse{}
	req := &musterv1.TasksRequest{Job: job.GetJob(), Generation: job.GetGeneration(), OnlyFailed: onlyFailed}
	for {
		page, err := cluster.Tasks(ctx, req)
		if err != nil {
			return nil, err
		}
		all.Tasks = append(all.Tasks, page.GetTasks()...)
		if page.NextIndex == nil {
			return all, nil
		}
		req.FromIndex = page.GetNextIndex()
	}
}

func noJob(name string) error {
	return render.NoJobError{Name: name, Advice: "'muster job list --ended' lists all"}
}

func newJobSchema() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the JSON Schema of job files",
		Long: `Print the JSON Schema of the job files that 'muster submit -f' accepts. Editors can use the schema to
complete and describe keys. To validate the values as well, use 'muster submit --dry-run'.`,
		Example: "  muster job schema > job.schema.json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return render.Printer{Out: cmd.OutOrStdout(), JSON: true}.Value(jobfile.Schema(), nil)
		},
	}
}
