package jobs

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewAgain(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "again JOB",
		Short: "Resubmit an ended job, or the failed tasks of an array",
		Long: `Resubmit an ended job with the same name, settings, environment and uploaded files. For an array, rerun
the tasks that failed or were canceled. If the job is yours and uses an image, it gets your current
registry credentials. A hold or a begin time is not repeated.

You cannot resubmit a shell, or a job that remains only in the history. Use 'muster shell' or
'muster submit' instead.`,
		Example: "  muster again hello\n  muster again 42",
		Args: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(base.ExactArgs("one job")(cmd, args), lookup.CheckJobs(args, false)) // no patterns
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return runAgain(ctx, c, c.Printer(cmd), cluster, args[0])
			})
		},
	}
}

// runAgain repeats the job that a name or a number means, and prints the result.
func runAgain(ctx context.Context, c *base.Globals, p render.Printer, cluster *client.Cluster, arg string) error {
	found, err := lookup.Find(ctx, cluster, arg)
	if err != nil {
		return err
	}
	repeated, err := cluster.RepeatJobWithLogins(ctx, found, specflags.FreshLogins(ctx, c, cluster, found.Job.GetJob()))
	if err != nil {
		return rewordForPart(err, found) // so that the error does not call a task a job
	}
	result := struct {
		Job        string `json:"job"`
		Generation uint64 `json:"generation,string"`
		Tasks      uint32 `json:"tasks"`
	}{found.Job.GetJob(), repeated.Generation, repeated.Tasks}
	return p.Value(result, func(t *render.Buffer) {
		switch {
		case found.Job.GetKind() != musterv1.JobSummary_KIND_ARRAY:
			t.Line("Job %s runs again.", result.Job)
			isFromSbatch := fsm.BatchRecordOf(found.Job.GetLabels(), nil).Name != nil
			if isFromSbatch {
				t.Line("For squeue and scancel, its number is now %d.", result.Generation)
			}
		case result.Tasks == 0:
			t.Line("Job %s has no failed tasks to run again.", result.Job)
		default:
			t.Line("Job %s runs %s again.", result.Job, render.Plural(result.Tasks, "task"))
		}
	})
}
