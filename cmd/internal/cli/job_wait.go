package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/launch"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newJobWait(c *cli) *cobra.Command {
	var until string
	var generation uint64
	cmd := &cobra.Command{
		Use:   "wait JOB [--for live|completed|ended]",
		Short: "Wait until a job is live, completed or ended",
		Long: `Wait until a job is live, completed or ended in any way. The name of a world waits for that world.

The command waits without a time limit unless --timeout is given. It exits with 1 if the condition
can no longer become true, and with 4 after --timeout.`,
		Example: "  muster job wait rl\n  muster job wait rl --for live\n  muster job wait sweep --for ended --timeout 1h",
		Args:    oneJob,
		RunE: func(cmd *cobra.Command, args []string) error {
			condition, err := parse.Until(until)
			if err != nil {
				return err
			}
			return c.wait(cmd, func(ctx, first context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Jobs(first, &musterv1.JobsRequest{Job: args[0]})
				if err != nil {
					return err
				}
				if len(answer.GetJobs()) > 0 {
					return waitJob(ctx, c.printer(cmd), cluster, args[0], generation, condition)
				}
				_, _, err = newestWorld(first, cluster, &musterv1.ViewRequest{Worlds: args, IncludeEnded: true, OmitProcs: true})
				if isNotFound(err) {
					return noJob(args[0])
				} else if err != nil {
					return err
				}
				world, err := cluster.WaitWorld(ctx, args[0], generation, condition)
				return waited(ctx, c.printer(cmd), cluster, world, condition, err)
			})
		},
	}
	flagdef.Choice(cmd, &until, "for", "completed", "condition to wait for: live, completed or ended")
	flagdef.Uint64(cmd, &generation, "generation", 0, "generation to wait for (default: the latest)")
	return cmd
}

// waitJob waits for a condition and prints the result, or returns why the wait has failed.
func waitJob(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, generation uint64, until client.Until) error {
	job, err := cluster.WaitJob(ctx, name, generation, until)
	status, why := render.ConditionText(job.GetCondition()), ""
	if reason := job.GetCondition().GetReason(); reason != "" {
		why = ": " + render.OneLine(reason)
	}
	switch _, missed := errors.AsType[*client.JobMissed](err); {
	case missed:
		text := fmt.Sprintf("job %s (generation %d) will not be %s: it is %s%s\n", name, job.GetGeneration(), until, status, why)
		text += render.LastLines(job.GetFirstCause().GetExit())
		return errors.Join(p.Message(job, func(*render.Buffer) {}), errors.New(strings.TrimRight(text, "\n")))
	case errors.Is(err, context.DeadlineExceeded) && job != nil:
		return timeoutError(fmt.Sprintf("job %s is not %s yet: it is %s%s; see 'muster explain %[1]s'", name, until, status, why))
	case err != nil:
		return err
	case why == "" || !render.JobHasEnded(job):
		why = "."
	}
	return p.Message(job, func(t *render.Buffer) {
		t.Line("Job %s is %s (generation %d)%s", name, status, job.GetGeneration(), why)
	})
}

// attendJob prints the output of a job until it has ended, and returns how it did.
func (c *cli) attendJob(cmd *cobra.Command, cluster *client.Cluster, created *musterv1.SubmitJobResponse) error {
	ctx, cancel := c.ifTimeoutGiven(cmd.Context(), cmd)
	defer cancel()
	cmd.SetContext(ctx)
	name := created.GetJob()
	logs := &jobLogs{
		c: c, cmd: cmd, cluster: cluster, follow: true, attends: true,
		name: name, generation: created.GetGeneration(), template: &musterv1.LogsRequest{},
	}
	var job *musterv1.JobView
	err := logs.print()
	if err == nil {
		job, err = cluster.WaitJob(ctx, name, created.GetGeneration(), client.UntilEnded)
	}
	goesOn := fmt.Sprintf("job %s goes on: follow it with 'muster logs %[1]s -f', or stop it with 'muster job stop %[1]s'", name)
	switch signal := daemon.SignalOf(ctx); {
	case err == nil:
	case signal != 0:
		return &codedError{daemon.SignalExit + int(signal), fmt.Errorf("no longer waiting; %s", goesOn)}
	case ctx.Err() != nil:
		return timeoutError("--timeout has passed; " + goesOn)
	default:
		return fmt.Errorf("wait for job %s: %w", name, err)
	}
	if err := c.printer(cmd).Message(job, func(*render.Buffer) {}); err != nil {
		return err
	}
	return jobOutcome(job)
}

// jobOutcome returns nil for a completed job, else an error with the exit code of its first cause.
func jobOutcome(job *musterv1.JobView) error {
	c := job.GetCondition()
	like := &musterv1.WorldView{Condition: &musterv1.Condition{Status: c.GetStatus(), Reason: render.OneLine(c.GetReason())}}
	if c.GetStatus() == musterv1.Status_STATUS_FAILED { // otherwise the job has survived that cause
		like.FirstCause = job.GetFirstCause()
	}
	if err := launch.Outcome(like); err != nil {
		return withJobCode(fmt.Errorf("job %s: %w", job.GetJob(), err))
	}
	return nil
}
