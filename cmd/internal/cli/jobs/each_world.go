package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The cluster signals, dumps, restarts and changes one world at a time. This file applies such a
// call to whatever an argument means:
//
//	argument                    calls                  output
//	a world                     one                    the answer
//	a job of one world          one, for that world    the same
//	a job of several worlds     one for each world     each answer with the name of its world
//	a task that has no world    none                   an error with its status
//
// The calls for several worlds are not atomic. Each has the whole --timeout. A world that has ended
// or lost its ranks since the listing is skipped, and another refusal does not stop the rest.

// worldsHelp ends the help of the commands that use worldCommand.
const worldsHelp = `

WORLD may also be a job name or job number. For an array or a job with roles, the command acts on each
of the job's worlds.`

// anyGeneration does not restrict the look-up of a name to one run.
const anyGeneration = 0

// maxReportedWorlds limits the failures that an error lists.
const maxReportedWorlds = 10

// worldCommand is a call about one world, whose answer has the type A.
type worldCommand[A proto.Message] struct {
	call  func(ctx context.Context, cluster *client.Cluster, world string) (A, error)
	write func(t *render.Buffer, world string, answer A)
	// worlds selects among the worlds of a job that has several, or refuses that job.
	worlds func(ctx context.Context, cluster *client.Cluster, job *musterv1.JobView) ([]string, error)

	// The following fields are optional.

	// title precedes the text for each of several worlds. It is a format for the world's name.
	title string
	// check returns the failure that an answer reports. The answer is printed in either case.
	check func(A) error
	// needsOneWorld is set if the command line names ranks or a revision, which differ by world.
	needsOneWorld bool
	// stale is --stale, with which the command needs no leader.
	stale bool
	// onlyReads lets the number of an earlier run stand for the name of its job.
	onlyReads bool
	// earlier, if set, allows the argument to be the number of an earlier run. The generation of that
	// run, or 0, is stored there before call runs.
	earlier *uint64
}

// run applies the command to the world or the job that arg means.
func (w worldCommand[A]) run(c *base.Globals, cmd *cobra.Command, arg string) error {
	return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		name, err := w.nameOf(ctx, cluster, arg)
		if err != nil {
			return err
		}
		call := func() error { return w.runOnWorld(ctx, c.Printer(cmd), cluster, name) }
		err = call()
		if w.earlier != nil && *w.earlier != 0 { // the worlds of the latest run are no substitute
			return err
		}
		// If no world has the name, a job may have it.
		found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: name, Stale: w.stale})
		switch {
		case found != nil:
			return w.runOnJob(ctx, c, cmd, cluster, found.Jobs[0])
		case w.stale: // OrAbsent would wait for a leader
			return err
		}
		// OrAbsent explains a known name without a world, or retries if the world has just appeared.
		return lookup.OrAbsent(ctx, cluster, err, name, anyGeneration, call)
	})
}

// nameOf returns the full name of the world or the job that arg means.
func (w worldCommand[A]) nameOf(ctx context.Context, cluster *client.Cluster, arg string) (string, error) {
	if w.earlier != nil {
		name, generation, err := lookup.Run(ctx, cluster, arg)
		*w.earlier = generation
		return name, err
	}
	if w.onlyReads {
		return lookup.NameToRead(ctx, cluster, arg, w.stale)
	}
	return lookup.CurrentName(ctx, cluster, arg)
}

func (w worldCommand[A]) runOnWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, world string) error {
	answer, err := w.call(ctx, cluster, world)
	if err != nil {
		return err
	}
	err = p.Message(answer, func(t *render.Buffer) { w.write(t, world, answer) })
	if err != nil || w.check == nil {
		return err
	}
	return w.check(answer)
}

func (w worldCommand[A]) runOnJob(
	ctx context.Context, c *base.Globals, cmd *cobra.Command, cluster *client.Cluster, job *musterv1.JobView,
) error {
	if w.needsOneWorld || lookup.HasOneWorld(job) {
		world, err := lookup.OnlyWorld(job)
		if err != nil {
			return err
		}
		return w.runOnWorld(ctx, c.Printer(cmd), cluster, world)
	}
	worlds, err := w.worlds(ctx, cluster, job)
	if err != nil {
		return err
	}
	return forEachWorld(c, cmd, job, worlds, func(ctx context.Context, world string) error {
		return w.runOnPart(ctx, c.Printer(cmd), cluster, world)
	})
}

// runOnPart makes the call for one of several worlds, and prints the answer with the world's name.
func (w worldCommand[A]) runOnPart(ctx context.Context, p render.Printer, cluster *client.Cluster, world string) error {
	answer, err := w.call(ctx, cluster, world)
	if err != nil {
		return err
	}
	err = printPart(p, world, answer, func(t *render.Buffer) {
		if w.title != "" {
			fmt.Fprintf(t, w.title, world)
		}
		w.write(t, world, answer)
	})
	if err != nil || w.check == nil {
		return err
	}
	return w.check(answer)
}

// printPart prints the answer for one of several worlds.
func printPart(p render.Printer, world string, answer proto.Message, write func(*render.Buffer)) error {
	return p.Value(struct {
		World  string     `json:"world"`
		Result render.API `json:"result"`
	}{world, render.API{Message: answer}}, write)
}

// forEachWorld calls do for some worlds of a job. It fails if no world was left to act on.
func forEachWorld(
	c *base.Globals, cmd *cobra.Command, job *musterv1.JobView, worlds []string, do func(context.Context, string) error,
) error {
	var failures []error
	skipped := 0
	for _, world := range worlds {
		ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
		err := do(ctx, world)
		isOver := ctx.Err() != nil
		cancel()
		switch {
		case err == nil:
		case isOutOfReach(err):
			skipped++
		case isOver: // the cluster does not answer, or the user has interrupted the command
			return errors.Join(listFailures(failures), fmt.Errorf("stopped at %s: %w", world, err))
		default:
			failures = append(failures, fmt.Errorf("%s: %w", world, err))
		}
	}
	if skipped == len(worlds) {
		return fmt.Errorf("no task or replica of job %s runs now: the job is %s; see 'muster explain %[1]s'",
			job.GetJob(), render.ConditionText(job.GetCondition()))
	}
	return listFailures(failures)
}

// isOutOfReach reports whether a call has failed because its world ends, or runs no rank now.
func isOutOfReach(err error) bool {
	reason := client.RefusalOf(err).GetReason()
	isEnding := reason == musterv1.Reason_REASON_WORLD_ENDED || reason == musterv1.Reason_REASON_WORLD_STOPPING
	return isEnding || lookup.IsNotFound(err)
}

func listFailures(failures []error) error {
	if more := len(failures) - maxReportedWorlds; more > 0 {
		failures = append(failures[:maxReportedWorlds], fmt.Errorf("and %d more", more))
	}
	return errors.Join(failures...)
}

// livingWorlds selects the worlds that wait or run.
func livingWorlds(_ context.Context, _ *client.Cluster, job *musterv1.JobView) ([]string, error) {
	return lookup.LivingWorlds(job), nil
}

// startedWorlds selects the living worlds, except those that are still Pending. An array can have
// thousands of those.
func startedWorlds(_ context.Context, _ *client.Cluster, job *musterv1.JobView) ([]string, error) {
	isPending := map[string]bool{}
	for _, replica := range lookup.Replicas(job) {
		isPending[replica.GetWorld()] = replica.GetStatus() == musterv1.Status_STATUS_PENDING
	}
	return slices.DeleteFunc(lookup.LivingWorlds(job), func(name string) bool { return isPending[name] }), nil
}
