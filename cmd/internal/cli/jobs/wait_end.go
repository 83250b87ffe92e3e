package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// watchedAtOnce is the number of jobs that are awaited concurrently. If they were awaited in turn,
// the cluster could forget an ended job while the command waits for another.
const watchedAtOnce = 64

func NewWait(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "wait JOB…",
		Short: "Wait for jobs to finish, and exit with their exit code",
		Long: `Wait until all of the specified jobs or tasks have ended, and print their outcomes. You can refer to a
job by the number at the end of its name.

The exit code is 0 if all jobs completed successfully. Otherwise, the first unsuccessful job in your
list determines the exit code, as with 'muster submit --wait': the exit code of its failed rank, 93 if a
machine was lost, 124 if it reached its time limit, or 1 if it was canceled. If you specify --timeout
and it expires, the exit code is 4. Neither a timeout nor Ctrl-C stops the jobs.`,
		Example: "  muster wait hello\n  muster wait train-41 sweep-42-7 43 --timeout 1h",
		Args:    func(_ *cobra.Command, args []string) error { return lookup.CheckJobs(args, false) },
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return parse.Usagef("specify at least one job; 'muster jobs' lists yours")
			}
			return c.Wait(cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
				jobs, err := findAll(requestCtx, cluster, args)
				if err != nil {
					return err
				}
				defer noteHolds(ctx, cmd.ErrOrStderr(), cluster, jobs)()
				failure, err := waitAll(ctx, c.Printer(cmd), cluster, jobs)
				return cmp.Or(err, failure)
			})
		},
	}
}

// findAll returns what some names or numbers mean. It fails if any of them is unknown.
func findAll(ctx context.Context, cluster *client.Cluster, names []string) (jobs []*musterv1.FindJobResponse, _ error) {
	for _, name := range names {
		found, err := lookup.Find(ctx, cluster, name)
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, found)
	}
	return jobs, nil
}

// waitAll waits for each job, and prints how it has ended. failure has the exit code of the first
// job that has not completed. err means that the wait itself has failed.
func waitAll(ctx context.Context, p render.Printer, cluster *client.Cluster, jobs []*musterv1.FindJobResponse) (failure, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Each function waits once, and keeps its result. The first ones begin in the background, and
	// the second loop collects all results in order.
	var ends []func() (*musterv1.FindJobResponse, error)
	for _, found := range jobs {
		end := sync.OnceValues(func() (*musterv1.FindJobResponse, error) { return cluster.WaitEnd(ctx, found) })
		ends = append(ends, end)
		if len(ends) <= watchedAtOnce {
			go func() { _, _ = end() }()
		}
	}
	for _, end := range ends {
		found, err := end()
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, base.TimeoutError("--timeout has passed; " + render.FoundSentence(found))
		} else if err != nil {
			return nil, err
		}
		if err := p.Message(found, func(t *render.Buffer) { t.Line("%s", render.FoundSentence(found)) }); err != nil {
			return nil, err
		}
		if code, _ := client.FoundOutcome(found); code != 0 && failure == nil {
			failure = base.WithCode(int(code),
				fmt.Errorf("%s has not completed; see 'muster explain %s'", render.FoundSubject(found), client.FoundName(found)))
		}
	}
	return failure, nil
}
