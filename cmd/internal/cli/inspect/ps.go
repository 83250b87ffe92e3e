package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewPs(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "ps JOB[/RANK]",
		Short: "List the ranks of a job, or how they ended",
		Long: `List the ranks of a job, or how they ended. For an array, list the ranks of the tasks that have been
released to run and have not ended yet.

For ranks that run on hosts, MEMORY is the current memory usage of all the rank's processes,
excluding the page cache. PEAK is their peak memory usage, and CPU is their CPU time. The values for
a running rank are a few seconds old.

For a job with --standby, START shows whether the start was warm or cold, and STANDBY shows the
standby process that is waiting for the next start. Its memory is included in MEMORY.

` + lookup.TargetHelp,
		Example: `  muster ps train
  muster ps train/0 -o json`,
		Args: base.ExactArgs("one job, or JOB/RANK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, rank, err := lookup.ParseTarget(args[0])
			if err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return printWorldOrJobProcs(ctx, c.Printer(cmd), cluster, name, rank)
			})
		},
	}
}

// printWorldOrJobProcs lists the procs of the world with a name, or else those of the job.
func printWorldOrJobProcs(
	ctx context.Context, p render.Printer, cluster *client.Cluster, name string, rank *uint32,
) error {
	name, err := lookup.CurrentName(ctx, cluster, name)
	if err != nil {
		return err
	}
	list := func() error { return printProcs(ctx, p, cluster, name, rank) }
	err = list()
	if found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: name}); found != nil {
		if rank == nil {
			return printJobProcs(ctx, p, cluster, found.Jobs[0])
		}
		world, err := lookup.OnlyWorld(found.Jobs[0])
		if err != nil {
			return err
		}
		return printProcs(ctx, p, cluster, world, rank)
	}
	// The name may be a task or an old job without a world. If a task has just got one, list again.
	err = lookup.OrAbsent(ctx, cluster, err, name, 0, list)
	absent, isAbsent := errors.AsType[*lookup.Absent](err)
	if isAbsent && rank == nil && !absent.Found.Job.GetOnlyHistory() {
		// This part of a job has no world. Its list is empty, which is no error.
		return p.Message(&musterv1.ViewResponse{}, func(t *render.Buffer) { t.Line("%v", absent) })
	}
	return lookup.ForJob(err) // It rewords the error for an unknown name.
}

// printProcs lists one rank of a world, or all ranks if rank is nil.
func printProcs(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, rank *uint32) error {
	var ranks []uint32
	if rank != nil {
		ranks = append(ranks, *rank)
	}
	view, world, err := lookup.World(ctx, cluster, name, ranks...)
	if err != nil {
		return err
	}
	if rank != nil && len(world.Procs) == 0 {
		return fmt.Errorf("%s[%d] %s; 'muster ps %s' lists the other ranks", name, *rank, render.AbsenceText(world), name)
	}
	return p.Message(view, func(t *render.Buffer) { render.ProcTable(t, view, world, rank == nil) })
}

// printJobProcs lists the procs of a job's current worlds, in the order of its roles and replicas.
func printJobProcs(ctx context.Context, p render.Printer, cluster *client.Cluster, job *musterv1.JobView) error {
	view, err := cluster.ViewAll(ctx, &musterv1.ViewRequest{Job: job.GetJob(), IncludeEnded: !job.GetIsArray()})
	if err != nil {
		return err
	}
	position := map[uint64]int{} // by the world's generation; 0 means that job does not list the world
	for _, role := range job.GetRoles() {
		for _, replica := range role.GetWorlds() {
			position[replica.GetGeneration()] = len(position) + 1
		}
	}
	view.Worlds = slices.DeleteFunc(view.Worlds, func(w *musterv1.WorldView) bool { return position[w.GetGeneration()] == 0 })
	slices.SortFunc(view.Worlds, func(a, b *musterv1.WorldView) int { return position[a.GetGeneration()] - position[b.GetGeneration()] })
	return p.Message(view, func(t *render.Buffer) { render.JobProcTable(t, view) })
}
