package jobs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewHold(c *base.Globals) *cobra.Command {
	hold := &musterv1.Hold{}
	cmd := &cobra.Command{
		Use:   "hold JOB…",
		Short: "Keep jobs out of the queue until you release them",
		Long: `Keep jobs or tasks out of the queue until you run 'muster release'. A held job stays Pending, and does
not delay other jobs. A hold does not stop a running job, but takes effect when that job would return to
the queue. To stop a job and hold it, use 'muster requeue --hold'.

If you specify an array, all of its tasks are held. If you specify a replica, its whole job is held. You
can hold any job that you may cancel. The owner of a job cannot release somebody else's hold.`,
		Example: "  muster hold long --reason 'the data set is not ready'\n  muster hold 43 sweep-42-7",
		Args:    someJobs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeHolds(c, cmd, args, &musterv1.DeferRequest{Change: &musterv1.DeferRequest_Hold{Hold: hold}})
		},
	}
	flagdef.Text(cmd, &hold.Reason, "reason", "", "reason for the hold, which 'muster explain' shows")
	return cmd
}

func NewRelease(c *base.Globals) *cobra.Command {
	var restored bool
	cmd := &cobra.Command{
		Use:   "release JOB…",
		Short: "Let held jobs join the queue",
		Long: `Release held jobs or tasks. They join the back of the queue, unless they still wait for a begin time or
for other jobs. If you specify an array, all of its tasks are released.

A restore holds the jobs that may have run after the backup. Cancel those that should not run again,
and release the others with --restored. That flag does not release any other hold.`,
		Example: "  muster release long\n  muster release 43 sweep-42-7\n  muster release --restored",
		Args: func(cmd *cobra.Command, args []string) error {
			if !restored {
				return someJobs(cmd, args)
			}
			if len(args) > 0 {
				return parse.Usagef("--restored releases all jobs that a restore has held: omit either the flag or the jobs")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if restored {
				return releaseRestored(c, cmd)
			}
			release := &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}
			return changeHolds(c, cmd, args, &musterv1.DeferRequest{Change: release})
		},
	}
	flagdef.Bool(cmd, &restored, "restored", false, "release all jobs that a restore has held, as far as you may change them")
	return cmd
}

func releaseRestored(c *base.Globals, cmd *cobra.Command) error {
	all := &musterv1.DeferRequest_ReleaseRestored_{ReleaseRestored: &musterv1.DeferRequest_ReleaseRestored{}}
	return base.Request(c, cmd, (*client.Cluster).Defer, &musterv1.DeferRequest{Change: all}, func(t *render.Buffer, a *musterv1.DeferResponse) {
		t.Line("Released %s.", render.Plural(a.GetReleased(), "job"))
		if n := a.GetUnconfirmed(); n > 0 {
			t.Line("The hosts of %s have not reconnected since the restore, so more jobs may be held later.", render.Plural(n, "job"))
		}
	})
}

func someJobs(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return parse.Usagef("specify at least one job; 'muster jobs' lists yours")
	}
	return lookup.CheckJobs(args, false)
}

// changeHolds holds or releases each job. It changes nothing if a name is unknown, and goes on
// after a refusal.
func changeHolds(c *base.Globals, cmd *cobra.Command, args []string, change *musterv1.DeferRequest) error {
	return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
		jobs, err := findAll(ctx, cluster, args)
		if err != nil {
			return err
		}
		var failures []error
		for _, found := range jobs {
			failures = append(failures, changeHold(ctx, c.Printer(cmd), cluster, found, proto.CloneOf(change)))
			if ctx.Err() != nil {
				break
			}
		}
		return errors.Join(failures...)
	})
}

// changeHold sends the request for one job, and prints the result.
func changeHold(
	ctx context.Context, p render.Printer, cluster *client.Cluster, found *musterv1.FindJobResponse, req *musterv1.DeferRequest,
) error {
	if found.Job.GetKind() != musterv1.JobSummary_KIND_ARRAY { // a replica stands for its job
		// Omits Part, NowUnixMs.
		found = &musterv1.FindJobResponse{Job: found.Job}
	}
	subject := render.FoundSubject(found)
	if _, hasEnded := client.FoundOutcome(found); hasEnded {
		return fmt.Errorf("%s has ended, so it cannot be held or released; see 'muster explain %s'", subject, client.FoundName(found))
	}
	req.Name, req.Generation = client.FoundName(found), found.Job.GetGeneration()
	answer, err := cluster.Defer(ctx, req)
	if err != nil {
		return err
	}
	result := struct {
		Name    string `json:"name"`
		Held    bool   `json:"held"`
		Changed bool   `json:"changed"`
	}{req.Name, req.GetHold() != nil, answer.Changed}
	err = p.Value(result, func(t *render.Buffer) {
		switch {
		case result.Held && answer.Running > 0:
			t.Line("Held %s. Its running ranks continue, but do not return to the queue.", subject)
		case result.Held:
			t.Line("Held %s.", subject)
		case result.Changed:
			t.Line("Released %s.", subject)
		case answer.Kept == 0:
			t.Line("Nothing to release: %s is not held.", subject)
		}
	})
	if err == nil && answer.Kept > 0 {
		return fmt.Errorf("somebody else's hold stays on %s of %s; ask an operator to release it", render.Plural(answer.Kept, "task"), subject)
	}
	return err
}

// holdCheckInterval is the time between two checks whether an awaited job has been held.
const holdCheckInterval = 5 * time.Second

// noteHolds says once for each awaited job that it is held, now or later, since the wait would
// otherwise seem to hang. It goes on until the caller calls stop.
func noteHolds(ctx context.Context, log io.Writer, cluster *client.Cluster, jobs []*musterv1.FindJobResponse) (stop func()) {
	isSettled := func(found *musterv1.FindJobResponse) bool {
		_, hasEnded := client.FoundOutcome(found)
		if hasEnded || !isHeldBack(ctx, cluster, found) {
			return hasEnded
		}
		fmt.Fprintf(log, "muster: %s is held; it does not start before 'muster release %s'\n", render.FoundSubject(found), client.FoundName(found))
		return true
	}
	ctx, cancel := context.WithCancel(ctx)
	open := slices.DeleteFunc(slices.Clone(jobs), isSettled)
	var checks sync.WaitGroup
	checks.Go(func() {
		// One job for each interval keeps a wait for a thousand jobs as cheap as a wait for one.
		for len(open) > 0 {
			select {
			case <-ctx.Done():
				return
			case <-time.After(holdCheckInterval):
			}
			next := open[0]
			open = open[1:]
			found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: client.FoundName(next), Generation: next.Job.GetGeneration()})
			if err != nil || !isSettled(found) {
				open = append(open, next)
			}
		}
	})
	return func() {
		cancel()
		checks.Wait()
	}
}

// isHeldBack reports whether a hold keeps a job or its part from starting. It ignores a failed
// query.
func isHeldBack(ctx context.Context, cluster *client.Cluster, found *musterv1.FindJobResponse) bool {
	switch part := found.Part; {
	case part == nil:
		obstacle := found.Job.GetObstacle()
		return obstacle == musterv1.JobSummary_OBSTACLE_HELD_BY_USER || obstacle == musterv1.JobSummary_OBSTACLE_HELD_BY_ADMIN
	case part.Status != musterv1.Status_STATUS_PENDING:
		return false
	case part.Generation == 0: // only a part with a world can differ from its job
		return found.Job.GetDeferral().GetHold() != nil
	}
	_, world, _ := lookup.NewestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{found.Part.World}, OmitProcs: true})
	return world.GetDeferral().GetHold() != nil
}
