package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newScancel(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "scancel [OPTION…] [ID…]",
		Short: "Stop or signal jobs as Slurm's scancel does",
		Long: `Stop jobs, with the same options as Slurm's scancel. An ID is a job such as 7, an array element such as
7_4, or a range of elements such as 7_[4-9]. The filters -n, -t, -p, -A, -q and -w match only your own
jobs, unless you select other jobs with -u or by ID.

With -s, send a signal to the tasks instead of stopping the job. Add -b to signal only the batch script,
or -f to signal both the script and the tasks. If the job has not started yet, scancel waits up to
--timeout to deliver the signal.`,
		Example: `  muster scancel --name report
  muster scancel --me -t pending
  muster scancel -b -s USR1 7`,
	}, syntax{options: scancelOptions}, runScancel)
}

func scancelOptions() slurm.Options {
	return slices.Concat(
		slurm.Works(`u|user= me n|name|jobname= t|states= p|partition= A|account= q|qos= w|nodelist=
			s|signal= b|batch f|full Q|quiet v|verbose h|help M|clusters= ctld`),
		slurm.Site("H|hurry sibling="),
		slurm.Refused("R|reservation= wckey=", "filter with -p, -A or -n"),
		slurm.Refused("i|interactive", "'muster cancel' asks before it stops several jobs"),
	)
}

// A cancellation is one run of scancel.
type cancellation struct {
	*call
	query *jobQuery
	// signal is 0 to stop the jobs.
	signal  uint32
	scope   musterv1.SignalScope
	cluster *client.Cluster
}

func runScancel(k *call) error {
	c, err := newCancellation(k)
	if err != nil {
		return err
	}
	k.cmd.SetContext(base.ForCancel(k.cmd.Context()))
	err = k.WithClient(k.cmd, func(muster *client.Client) error {
		c.cluster = muster.Cluster()
		if c.signal == 0 {
			return c.stopAll()
		}
		return c.signalAll()
	})
	k.noteUnsigned(c.query)
	k.noteSpared(c.query)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED && areOwnJob(c.query.ids) {
		return c.cancelFromInside(err)
	}
	return err
}

// cancelFromInside lets a job cancel itself. The servers refuse that to a rank's credential, but
// the job's node can end the job, which then counts as cancelled. For a signal or for any
// other target, cancelFromInside returns the servers' refusal.
func (c *cancellation) cancelFromInside(refusal error) error {
	own := []string{os.Getenv("SLURM_JOB_ID"), os.Getenv("SLURM_ARRAY_JOB_ID") + "_" + os.Getenv("SLURM_ARRAY_TASK_ID")}
	namesOnlyItself := len(c.args) == 1 && slices.Contains(own, c.args[0])
	if c.signal != 0 || !namesOnlyItself {
		return refusal
	}
	if err := batchnode.Cancel(); err != nil {
		return refusal
	}
	return nil
}

func newCancellation(k *call) (*cancellation, error) {
	q, err := k.newJobQuery(k.args)
	if err != nil {
		return nil, err
	}
	filters := []string{"user", "me", "name", "states", "partition", "account", "qos", "nodelist"}
	if !slices.ContainsFunc(filters, k.given.Has) && q.ids == nil {
		return nil, fmt.Errorf("%w: specify an id, or an option such as --me or --name", slurm.ErrNoSelection)
	}
	c := &cancellation{call: k, query: q}
	switch {
	case k.given.Has("full"):
		c.scope = musterv1.SignalScope_SIGNAL_SCOPE_ALL
	case k.given.Has("batch"):
		c.scope = musterv1.SignalScope_SIGNAL_SCOPE_PROGRAM
	}
	if s, ok := k.given.Last("signal"); ok {
		signal := specflags.ParseSignal(s.Value)
		if signal == 0 {
			return nil, k.failf("Unknown job signal: %.80s", s.Value)
		}
		if signal.Name() != "SIGKILL" { // Slurm treats SIGKILL as a plain scancel
			c.signal = uint32(signal)
		}
	}
	// A job without a submitter is not from sbatch, so no other job of its kind has its name.
	q.takesUnsigned = q.names != nil && !q.mine && q.users == nil
	// An operator may stop every job, so a filter alone must not reach those of others.
	q.mine = q.mine || (q.ids == nil && q.users == nil)
	q.sparesUnplaced = true
	q.details = c.signal != 0
	q.wholeArrays = c.signal == 0 && q.states == nil && q.nodes == nil
	return c, nil
}

// withTimeout gives each request its own --timeout, since there may be thousands.
func withTimeout[Q, A any](k *call, do func(context.Context, Q) (A, error), request Q) (A, error) {
	ctx, cancel := context.WithTimeout(k.cmd.Context(), k.Timeout)
	defer cancel()
	return do(ctx, request)
}

// forEach calls do for each row. It stops at any error other than a refusal or errMissed.
func (c *cancellation) forEach(rows []*jobRow, do func(*jobRow) error) error {
	var refusals []error
	for _, r := range rows {
		err := do(r)
		if err == nil {
			continue
		}
		err = fmt.Errorf("%w %.80s: %w", slurm.ErrKill, r.id(), err)
		if client.RefusalOf(err) == nil && !errors.Is(err, errMissed) {
			return err
		}
		refusals = append(refusals, err)
	}
	if len(refusals) > 1 {
		return fmt.Errorf("%w (and %d more)", refusals[0], len(refusals)-1)
	}
	return cmp.Or(refusals...)
}

// stopAll stops the waiting rows before the started ones, and the newest first. Otherwise a waiting
// job could start on freed hosts, or when its dependency ends.
func (c *cancellation) stopAll() error {
	rows, err := withTimeout(c.call, c.query.read, c.cluster)
	if err != nil {
		return err
	}
	slices.Reverse(rows)
	waiting := slices.DeleteFunc(slices.Clone(rows), (*jobRow).hasStarted)
	started := slices.DeleteFunc(rows, func(r *jobRow) bool { return !r.hasStarted() })
	return c.stopRows(append(waiting, started...))
}

// stopsPerRequest keeps a request below its bound, even with the longest names.
const stopsPerRequest = 400

// stopRows stops rows in their order. Consecutive worlds and single elements share a request. If
// that is refused, as for the job of a colleague, each gets its own.
func (c *cancellation) stopRows(rows []*jobRow) error {
	next := 0     // the index of the row that forEach passes
	batchEnd := 0 // the rows before this index have been in a shared request
	var batchErr error
	return c.forEach(rows, func(r *jobRow) error {
		if c.given.Has("verbose") {
			c.notef("Terminating job %s", r.id())
		}
		i := next
		next++
		if i >= batchEnd {
			req := stopOfFirst(rows[i:])
			if len(req.Worlds) <= 1 {
				return c.stop(r)
			}
			batchEnd = i + len(req.Worlds)
			_, batchErr = withTimeout(c.call, c.cluster.Stop, req)
		}
		if client.RefusalOf(batchErr) != nil {
			return c.stop(r)
		}
		return batchErr
	})
}

const cancelReason = "canceled"

// stopOfFirst returns a request for as many of the first rows as can share one.
func stopOfFirst(rows []*jobRow) *musterv1.StopRequest {
	req := &musterv1.StopRequest{Reason: cancelReason}
	for _, r := range rows[:min(len(rows), stopsPerRequest)] {
		switch {
		case r.job.Kind == musterv1.JobSummary_KIND_WORLD:
			req.Worlds = append(req.Worlds, r.job.Job)
		case len(r.indexes) == 1 && len(r.worlds) == 1:
			req.Worlds = append(req.Worlds, r.worlds[0].World)
		default:
			return req
		}
		req.Generations = append(req.Generations, r.rawID)
	}
	return req
}

// stopWhole stops a whole job. CancelJob first reads the job, which waits for the scheduler. So an
// array or a job of roles needs it only after a refusal, since the job may have ended meanwhile.
func (c *cancellation) stopWhole(ctx context.Context, job *musterv1.JobSummary) (isStopped bool, _ error) {
	how := &musterv1.ChangeJobRequest_Stop{Reason: cancelReason}
	if job.Kind != musterv1.JobSummary_KIND_WORLD {
		stop := &musterv1.ChangeJobRequest_Stop_{Stop: how}
		_, err := c.cluster.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: job.Job, Generation: job.Generation, Change: stop})
		if client.RefusalOf(err) == nil {
			return err == nil, err
		}
	}
	return c.cluster.CancelJob(ctx, &musterv1.FindJobResponse{Job: job}, how)
}

func (c *cancellation) stop(r *jobRow) error {
	if r.indexes == nil {
		_, err := withTimeout(c.call, c.stopWhole, r.job)
		return err
	}
	// The last elements go first, since each one that leaves the queue lets the next one enter it.
	for _, indexes := range slices.Backward(slices.Collect(slices.Chunk(r.indexes, maxNamedWorlds))) {
		req := &musterv1.StopRequest{Reason: cancelReason}
		for _, index := range indexes {
			req.Worlds = append(req.Worlds, taskName(r.job, index))
		}
		if _, err := withTimeout(c.call, c.cluster.Stop, req); err != nil {
			return err
		}
	}
	return nil
}

// signalAll signals the selected rows that run. Each id must reach a program.
func (c *cancellation) signalAll() error {
	if c.query.ids == nil {
		rows, err := withTimeout(c.call, c.query.read, c.cluster)
		if err != nil {
			return err
		}
		_, err = c.signalRunning(rows)
		return err
	}
	rowsOfID, err := withTimeout(c.call, c.query.readEach, c.cluster)
	errs := []error{err}
	for i, rows := range rowsOfID {
		errs = append(errs, c.signalID(c.query.ids[i], rows))
	}
	return errors.Join(errs...)
}

// signalPause is the time between two looks at a job that waits for its signal.
const signalPause = 200 * time.Millisecond

// signalID signals the rows of an id. Like Slurm, it waits for the job to start, up to --timeout.
func (c *cancellation) signalID(id jobID, rows []*jobRow) error {
	q := *c.query
	q.ids = []jobID{id}
	deadline := time.Now().Add(c.Timeout)
	for {
		reached, err := c.signalRunning(rows)
		switch {
		case err != nil || reached > 0:
			return err
		case len(rows) == 0 && c.given.Has("quiet"):
			return nil
		case len(rows) == 0:
			return fmt.Errorf("%w %v: %w", slurm.ErrKill, id, slurm.ErrNoJob)
		case time.Now().After(deadline):
			return fmt.Errorf("%w %v: %w; --timeout sets how long to wait for it", slurm.ErrKill, id, slurm.ErrPending)
		}
		time.Sleep(signalPause)
		rows, err = withTimeout(c.call, q.read, c.cluster)
		if err != nil {
			return err
		}
	}
}

// errMissed means that a signal has not reached all ranks. forEach still goes on to the next job.
var errMissed = errors.New("a host did not answer, or a program has just ended")

// signalRunning signals those of the rows that run, and counts the ranks reached.
func (c *cancellation) signalRunning(rows []*jobRow) (reached int, err error) {
	err = c.forEach(rows, func(r *jobRow) error {
		for _, w := range r.startedWorlds() {
			req := &musterv1.SignalRequest{World: w.World, Signal: c.signal, Scope: c.scope}
			answer, err := withTimeout(c.call, c.cluster.Signal, req)
			if err != nil {
				return err
			}
			if answer.Delivered < answer.Running {
				return fmt.Errorf("only %d of %d ranks got the signal: %w", answer.Delivered, answer.Running, errMissed)
			}
			reached += int(answer.Delivered)
		}
		return nil
	})
	return reached, err
}

// startedWorlds returns the worlds of a row whose ranks have all started, and may still run.
func (r *jobRow) startedWorlds() []*musterv1.WorldView {
	return slices.DeleteFunc(slices.Clone(r.worlds), func(w *musterv1.WorldView) bool {
		started := []musterv1.Status{musterv1.Status_STATUS_LIVE, musterv1.Status_STATUS_UNHEALTHY, musterv1.Status_STATUS_STOPPING}
		return !slices.Contains(started, w.Condition.GetStatus())
	})
}
