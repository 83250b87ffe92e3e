package jobs

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newJobStop(c *base.Globals) *cobra.Command {
	return stopByName(c, "job", (*stopper).stopJobsOrWorlds, &cobra.Command{
		Use:   "stop JOB…",
		Short: "Stop jobs",
		Long: `Stop all worlds of the specified jobs, and prevent further worlds from starting. Their procs are asked
to exit, and are killed after the grace period (--grace). Unless you specify --wait, the command returns
without waiting for the procs to exit. If you pass the name of a world, the command stops that world.`,
		Example: `  muster job stop rl --reason "new data" --wait`,
	})
}

// stopper stops the worlds and the jobs that a request names.
type stopper struct {
	cmd     *cobra.Command
	printer render.Printer
	cluster *client.Cluster
	request *musterv1.StopRequest

	// The stops that have begun.
	worlds *musterv1.StopResponse
	jobs   []stoppedJob
}

type stoppedJob struct {
	name   string
	answer *musterv1.ChangeJobResponse
}

// stopWorldsOrJobs stops the names as worlds first, and then the unknown ones as jobs.
func (s *stopper) stopWorldsOrJobs(ctx context.Context) (err error) {
	s.worlds, err = s.cluster.Stop(ctx, s.request)
	if err != nil {
		return err
	}
	s.worlds.Worlds = slices.DeleteFunc(s.worlds.Worlds, func(w *musterv1.WorldStop) bool {
		isUnknown := w.GetResult() == musterv1.WorldStop_RESULT_UNKNOWN
		isJob := isUnknown && lookup.Job(ctx, s.cluster, &musterv1.JobsRequest{Job: w.GetWorld()}) != nil
		if isJob {
			err = errors.Join(err, s.stopJob(ctx, w.GetWorld()))
		}
		return isJob
	})
	s.markForgotten(ctx)
	return errors.Join(s.print(), err, render.UnknownWorlds(s.worlds)) // the names that are still unknown are an error
}

// stopJobsOrWorlds stops the names as jobs first, and then the unknown ones as worlds.
func (s *stopper) stopJobsOrWorlds(ctx context.Context) error {
	var errs []error
	// Omits Meta, Worlds, Everything, Generation, Generations: the flags do not set them, and the
	// worlds follow.
	others := &musterv1.StopRequest{Reason: s.request.GetReason(), ProcTimeoutNs: s.request.GetProcTimeoutNs()}
	for _, name := range s.request.GetWorlds() {
		if err := s.stopJob(ctx, name); lookup.IsNotFound(err) {
			others.Worlds = append(others.Worlds, name)
		} else {
			errs = append(errs, err)
		}
	}
	if len(others.Worlds) > 0 {
		var err error
		s.worlds, err = s.cluster.Stop(ctx, others)
		if err != nil {
			return errors.Join(s.print(), errors.Join(errs...), err)
		}
		s.markForgotten(ctx)
		s.worlds.Worlds = slices.DeleteFunc(s.worlds.Worlds, func(w *musterv1.WorldStop) bool {
			unknown := w.GetResult() == musterv1.WorldStop_RESULT_UNKNOWN
			if unknown {
				errs = append(errs, noJob(w.GetWorld()))
			}
			return unknown
		})
	}
	return errors.Join(s.print(), errors.Join(errs...))
}

// markForgotten changes the result "unknown" to "already ended" for jobs that are only in the
// history, which a stop request does not search.
func (s *stopper) markForgotten(ctx context.Context) {
	for _, w := range s.worlds.Worlds {
		if w.GetResult() != musterv1.WorldStop_RESULT_UNKNOWN {
			continue
		}
		if absent := lookup.FindAbsent(ctx, s.cluster, w.GetWorld(), anyGeneration); absent != nil && !absent.Waits() {
			w.Result = musterv1.WorldStop_RESULT_ALREADY_ENDED
		}
	}
}

func (s *stopper) stopJob(ctx context.Context, name string) error {
	stop := &musterv1.ChangeJobRequest_Stop{Reason: s.request.GetReason(), ProcTimeoutNs: s.request.GetProcTimeoutNs()}
	answer, err := s.cluster.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: name, Change: &musterv1.ChangeJobRequest_Stop_{Stop: stop}})
	if err == nil {
		s.jobs = append(s.jobs, stoppedJob{name, answer})
	}
	return err
}

func (s *stopper) print() (err error) {
	if len(s.worlds.GetWorlds()) > 0 {
		err = s.printer.Message(s.worlds, func(t *render.Buffer) { render.StopTable(t, s.worlds) })
	}
	for _, job := range s.jobs {
		err = errors.Join(err, s.printer.Message(job.answer, func(t *render.Buffer) {
			if job.answer.GetAffected() == 0 {
				t.Line("Job %s has nothing left to stop.", job.name)
			} else {
				t.Line("Stopping job %s.", job.name)
			}
		}))
	}
	return err
}

// wait waits until all that was stopped has ended, and prints the outcomes.
func (s *stopper) wait(ctx context.Context) error {
	err := waitStops(ctx, s.printer, s.cmd.ErrOrStderr(), s.cluster, s.worlds)
	for _, job := range s.jobs {
		err = errors.Join(err, waitJob(ctx, s.printer, s.cluster, job.name, job.answer.GetGeneration(), client.UntilEnded))
	}
	return err
}
