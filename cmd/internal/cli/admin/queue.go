package admin

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewQueue(c *base.Globals) *cobra.Command {
	var owners base.OwnerFlags
	cmd := &cobra.Command{
		Use:   "queue [JOB…]",
		Short: "List the jobs that are waiting for hosts, and why they are waiting",
		Long: `List the jobs that are waiting for hosts, in scheduling order. Jobs are ordered by priority, and
then by age. If any team has limits, the recent usage of teams and their users takes precedence over
age.

The first line lists the users who have GPUs. Jobs that are held, wait for their begin time or for
other jobs, or have reached the limit of their array come last, without a position.

In STARTS, "about" is a forecast (UTC), and not a promise. "by" is the latest start of a job with a
reservation. A job further back in the queue can start first, as long as it does not delay that
start.

An array is one row, with the number of its waiting tasks and the needs of one task. To list the
tasks that are next in line, specify the array's name. The JSON output always has a row for each.`,
		Example: `  muster queue
  muster queue train -o json`,
		Args: lookup.NamesOrNumbers,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := owners.Check(); err != nil {
				return err
			}
			list := func(cluster *client.Cluster, ctx context.Context, args []string) (*musterv1.QueueResponse, error) {
				owner, err := owners.Resolve(ctx, cluster)
				if err != nil {
					return nil, err
				}
				queue, err := readQueue(ctx, cluster, args, !c.Printer(cmd).JSON)
				if err == nil && owner != "" {
					keepOwner(queue, owner)
				}
				return queue, err
			}
			write := func(t *render.Buffer, a *musterv1.QueueResponse) {
				render.Queue(t, a, render.QueueFilter{ByName: len(args) > 0, ByOwner: owners != base.OwnerFlags{}})
			}
			return base.Request(c, cmd, list, args, write)
		},
	}
	owners.Register(cmd)
	return cmd
}

// keepOwner removes the rows of other owners.
func keepOwner(queue *musterv1.QueueResponse, owner string) {
	isOfOthers := func(w *musterv1.QueuedWorld) bool { return w.GetOwner() != owner }
	queue.Worlds = slices.DeleteFunc(queue.Worlds, isOfOthers)
	listed := len(queue.Deferred)
	queue.Deferred = slices.DeleteFunc(queue.Deferred, isOfOthers)
	queue.TotalDeferred -= uint32(listed - len(queue.Deferred))
}

// readQueue returns the waiting worlds of the jobs in args, or all waiting worlds if args is empty.
func readQueue(ctx context.Context, cluster *client.Cluster, args []string, foldsArrays bool) (*musterv1.QueueResponse, error) {
	const stale = false
	names, err := lookup.FullNames(ctx, cluster, args, stale)
	if err != nil {
		return nil, err
	}
	queue, err := cluster.Queue(ctx, &musterv1.QueueRequest{
		Worlds: names, Overview: true, FoldArrays: foldsArrays, Forecast: true, WithPool: len(names) == 0,
	})
	if err != nil {
		return nil, err
	}
	// A name that matched no waiting world may be an array or a job of roles.
	jobs := lookup.JobsAmong(ctx, cluster, names, queue.GetWorlds(), stale)
	if len(jobs) == 0 {
		return queue, nil
	}
	for _, job := range jobs {
		names = append(names, lookup.LivingWorlds(job)...)
	}
	// Jobs can have more worlds than a request may name, so fetch the whole queue and filter it.
	whole, err := cluster.Queue(ctx, &musterv1.QueueRequest{Overview: true, Forecast: true})
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	queue.Total, queue.TotalFolded = whole.Total, whole.TotalFolded
	queue.Worlds = slices.DeleteFunc(whole.Worlds, func(w *musterv1.QueuedWorld) bool {
		_, isWanted := slices.BinarySearch(names, w.GetWorld())
		return !isWanted
	})
	return queue, nil
}
