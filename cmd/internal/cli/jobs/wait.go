package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// `world wait` and `job wait` accept the same names. The way to wait depends on what a name means:
//
//	the name means                                   function
//	an array or a job of roles                       waitJob
//	a task or a replica that has a world             waitFound
//	a task or a replica that has no world            waitAbsent
//	a job that is only in the history                waitAbsent
//	any other world                                  waitWorld
//
// With a generation, only waitJob and waitWorld apply. `--for live` ignores the history.
// `muster wait` is in wait_end.go.

func newWorldWait(c *base.Globals) *cobra.Command {
	f := &waitFlags{}
	cmd := &cobra.Command{
		Use:   "wait WORLD --for live|completed|ended",
		Short: "Wait until a world is live, completed or ended",
		Long: `Wait until a world is live (all ranks are healthy), completed (all ranks succeeded) or ended (with
any outcome). You can use '--for live' before the world exists; the other conditions require an
existing world. If you pass the name of a job, the command waits for that job.

The command waits indefinitely unless you specify --timeout. The exit code is 1 if the condition can
no longer be met, and 4 if the timeout expires.`,
		Example: `  muster world wait train --for live --timeout 10m
  muster world wait train --for ended --generation 7`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.wait(c, cmd, args[0], func(ctx context.Context, cluster *client.Cluster, name string) (bool, error) {
				req := &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true, PageSize: 1}
				view, err := cluster.View(ctx, req)
				if err != nil || len(view.GetWorlds()) > 0 {
					return false, err
				}
				isJob := lookup.Job(ctx, cluster, &musterv1.JobsRequest{Job: name}) != nil
				return isJob, nil
			})
		},
	}
	flagdef.Choice(cmd, &f.until, "for", "", "condition to wait for: live, completed or ended (required)")
	flagdef.Uint64(cmd, &f.generation, "generation", 0,
		"generation to wait for, as printed by 'world create' (default: the latest, even if the world is replaced)")
	return cmd
}

func newJobWait(c *base.Globals) *cobra.Command {
	f := &waitFlags{}
	cmd := &cobra.Command{
		Use:   "wait JOB [--for live|completed|ended]",
		Short: "Wait until a job is live, completed or ended",
		Long: `Wait until a job reaches the state that you select with --for. The state "ended" includes failure and
cancellation. If you pass the name of a world, the command waits for that world.

The command waits indefinitely unless you specify --timeout. The exit code is 1 if the condition can
no longer be met, and 4 if the timeout expires.`,
		Example: "  muster job wait rl\n  muster job wait rl --for live\n  muster job wait sweep --for ended --timeout 1h",
		Args:    oneJob,
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.wait(c, cmd, args[0], func(ctx context.Context, cluster *client.Cluster, name string) (bool, error) {
				answer, err := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: name})
				if err != nil || len(answer.GetJobs()) > 0 {
					return err == nil, err
				}
				_, _, err = lookup.NewestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true})
				if !lookup.IsNotFound(err) {
					return false, err
				}
				if f.findPartOrPast(ctx, cluster, name) == nil {
					return false, noJob(name)
				}
				return false, nil
			})
		},
	}
	flagdef.Choice(cmd, &f.until, "for", "completed", "condition to wait for: live, completed or ended")
	flagdef.Uint64(cmd, &f.generation, "generation", 0, "generation to wait for (default: the latest)")
	return cmd
}

type waitFlags struct {
	until      string
	generation uint64
}

// wait waits for the job or the world that arg names. isJob decides which of the two a name means,
// since `job wait` prefers a job and `world wait` a world.
func (f *waitFlags) wait(
	c *base.Globals, cmd *cobra.Command, arg string, isJob func(context.Context, *client.Cluster, string) (bool, error),
) error {
	until, err := parse.Until(f.until)
	if err != nil {
		return err
	}
	return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		name, earlierGeneration, err := lookup.Run(requestCtx, cluster, arg) // a number may mean an earlier run
		if err != nil {
			return err
		}
		f.generation = cmp.Or(f.generation, earlierGeneration)
		switch job, err := isJob(requestCtx, cluster, name); {
		case err != nil:
			return err
		case job:
			return waitJob(ctx, c.Printer(cmd), cluster, name, f.generation, until)
		}
		if found := f.findPartOrPast(requestCtx, cluster, name); found != nil {
			return waitFound(ctx, c.Printer(cmd), cluster, found, until)
		}
		return waitWorld(ctx, c.Printer(cmd), cluster, name, f.generation, until)
	})
}

// findPartOrPast returns the task, the replica or the record in the history that has the name. It
// returns nil if nothing matches, or if a generation is given. It ignores the history for `--for
// live`, which also waits for a new world with an old name.
func (f *waitFlags) findPartOrPast(ctx context.Context, cluster *client.Cluster, name string) *musterv1.FindJobResponse {
	if f.generation != 0 {
		return nil
	}
	found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name}) // the wait for a world reports a lasting error
	until, _ := parse.Until(f.until)
	if found.GetPart() != nil || (found.GetJob().GetOnlyHistory() && until != client.UntilLive) {
		return found
	}
	return nil
}

// waitFound waits for a task, a replica or a past job that findPartOrPast has found. A task may get
// or lose its world at any moment, but its job keeps the outcome.
func waitFound(ctx context.Context, p render.Printer, cluster *client.Cluster, found *musterv1.FindJobResponse, until client.Until) error {
	if lookup.IsAbsent(found) {
		return waitAbsent(ctx, p, cluster, &lookup.Absent{Found: found}, until)
	}
	name := client.FoundName(found)
	var generation uint64
	if _, ended := client.FoundOutcome(found); ended {
		generation = found.Part.Generation // Otherwise `--for live` would wait for a successor.
	}
	err := waitWorld(ctx, p, cluster, name, generation, until)
	if !lookup.IsNotFound(err) {
		return err
	}
	if absent := lookup.FindAbsent(ctx, cluster, name, found.Job.GetGeneration()); absent != nil {
		return waitAbsent(ctx, p, cluster, absent, until)
	}
	return err
}

// turnPause is the time between two checks whether the turn of a task has come.
const turnPause = 250 * time.Millisecond

// waitAbsent waits for a name without a world. It polls until a waiting task gets its world or
// ends. If the task or job has ended, it reports the recorded outcome.
func waitAbsent(ctx context.Context, p render.Printer, cluster *client.Cluster, absent *lookup.Absent, until client.Until) error {
	req := &musterv1.FindJobRequest{Name: client.FoundName(absent.Found), Generation: absent.Found.Job.GetGeneration()}
	for absent.Waits() {
		select {
		case <-ctx.Done(): // the next call returns the error
		case <-time.After(turnPause):
		}
		found, err := cluster.FindJob(ctx, req)
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			return base.TimeoutError("--timeout has passed; " + absent.Error())
		case err != nil:
			return err
		case found.GetPart().GetGeneration() != 0:
			return waitFound(ctx, p, cluster, found, until)
		}
		absent.Found = found
	}
	sentence := render.FoundSentence(absent.Found)
	if code, _ := client.FoundOutcome(absent.Found); code != 0 && until != client.UntilEnded {
		return fmt.Errorf("%s will not be %s: %s", req.Name, until, sentence)
	}
	return p.Message(absent.Found, func(t *render.Buffer) { t.Line("%s", sentence) })
}

// waitJob waits for a condition and prints the result, or returns why the wait has failed.
func waitJob(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, generation uint64, until client.Until) error {
	job, err := cluster.WaitJob(ctx, name, generation, until)
	status := render.ConditionText(job.GetCondition())
	why := ""
	if reason := job.GetCondition().GetReason(); reason != "" {
		why = ": " + render.OneLine(reason)
	}
	switch _, missed := errors.AsType[*client.JobMissed](err); {
	case missed:
		text := fmt.Sprintf("job %s (generation %d) will not be %s: it is %s%s\n", name, job.GetGeneration(), until, status, why)
		text += render.LastLines(job.GetFirstCause().GetExit())
		return errors.Join(p.Message(job, func(*render.Buffer) {}), errors.New(strings.TrimRight(text, "\n")))
	case errors.Is(err, context.DeadlineExceeded) && job != nil:
		return base.TimeoutError(fmt.Sprintf("job %s is not %s yet: it is %s%s; see 'muster explain %[1]s'", name, until, status, why))
	case err != nil:
		return err
	case why == "" || !render.JobHasEnded(job):
		why = "."
	}
	return p.Message(job, func(t *render.Buffer) {
		t.Line("Job %s is %s (generation %d)%s", name, status, job.GetGeneration(), why)
	})
}

// waitWorld waits until a world meets a condition, and prints the result. With `--for ended`, it
// also prints the outcomes of the world's stop, if it had one.
func waitWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, generation uint64, until client.Until) error {
	world, err := cluster.WaitWorld(ctx, name, generation, until)
	var missed *client.Missed
	switch {
	case errors.As(err, &missed):
		return errors.Join(p.Message(world, func(*render.Buffer) {}), errors.New(missedText(missed)))
	case errors.Is(err, context.DeadlineExceeded) && world != nil:
		return base.TimeoutError(fmt.Sprintf("job %s is not %s yet: it is %s: %s; see 'muster explain %s'",
			world.GetWorld(), until, render.StatusText(world), render.OneLine(world.GetCondition().GetReason()), world.GetWorld()))
	case err != nil:
		return err
	}
	err = p.Message(world, func(t *render.Buffer) {
		why := "."
		if reason := world.GetCondition().GetReason(); render.HasEnded(world) && reason != "" {
			why = ": " + render.OneLine(reason)
		}
		t.Line("Job %s is %s (generation %d)%s", world.GetWorld(), render.StatusText(world), world.GetGeneration(), why)
	})
	if err != nil || p.JSON || until != client.UntilEnded || world.GetStop() == 0 {
		return err
	}
	stop, err := cluster.ViewStop(ctx, world.GetStop())
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_FOUND {
		return nil // deleted since
	}
	return errors.Join(err, p.Text(func(t *render.Buffer) { render.OutcomeTable(t, stop) }))
}

// missedText describes how a world has ended without meeting the awaited condition.
func missedText(missed *client.Missed) string {
	world := missed.World
	text := fmt.Sprintf("job %s (generation %d) will not be %s: it is %s",
		world.GetWorld(), world.GetGeneration(), missed.Until, render.StatusText(world))
	if reason := world.GetCondition().GetReason(); reason != "" {
		text += ": " + render.OneLine(reason)
	}
	if cause := world.GetFirstCause(); cause != nil {
		if sentence := render.CauseSentence(cause); !strings.Contains(text, sentence) {
			text += "\nfirst cause: " + sentence
		}
		text += "\n" + render.LastLines(cause.GetExit())
	}
	return strings.TrimRight(text, "\n")
}
