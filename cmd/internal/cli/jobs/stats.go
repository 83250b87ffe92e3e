package jobs

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// defaultColumns is the width of output that goes to no terminal.
const defaultColumns = 80

// statsCommand is one call of `muster stats`.
type statsCommand struct {
	globals   *base.Globals
	cmd       *cobra.Command
	request   musterv1.StatsRequest
	rank      uint32
	last      time.Duration
	hasHeader bool // the CSV header is printed; all tasks or replicas share it
}

// NewStats returns `muster stats`.
func NewStats(c *base.Globals) *cobra.Command {
	s := &statsCommand{globals: c}
	s.cmd = &cobra.Command{
		Use:   "stats JOB[/RANK]",
		Short: "Plot a job's speed and resource usage over time",
		Long: `Plot steps per second, GPU utilization, GPU memory, CPU usage and memory usage across all attempts of a
job. All values are per rank. Each chart shows the median, followed by the individual ranks if there are
at most four. For a larger job, it shows the highest and lowest values, and an outlier rank. Steps and
checkpoints appear only if the program reports them.

Each host stores this data with its logs, so data is missing for hosts that have left the pool. In an
array or a job with roles, each task or replica has its own charts.

` + lookup.TargetHelp,
		Example: `  muster stats train
  muster stats train --rank 3 --last 10m
  muster stats train -o csv > train.csv`,
		Args:        base.ExactArgs("one job, or JOB/RANK"),
		Annotations: map[string]string{base.PrintsCSV: "yes"},
		RunE:        func(_ *cobra.Command, args []string) error { return s.run(args[0]) },
	}
	flagdef.Uint32(s.cmd, &s.rank, "rank", 0, "rank to show, as with JOB/RANK (default: all)")
	flagdef.Duration(s.cmd, &s.last, "last", 0, "length of the most recent period to show (default: all)")
	flagdef.Uint32(s.cmd, &s.request.Points, "points", 0,
		"maximum number of points per curve, up to 1000 (default: the width of the terminal; 240 for json and csv)")
	return s.cmd
}

func (s *statsCommand) run(target string) error {
	name, rank, err := lookup.ParseTarget(target)
	if err != nil {
		return err
	}
	if s.cmd.Flags().Changed("rank") {
		if rank != nil && *rank != s.rank {
			return parse.Usagef("%s and --rank %d name different ranks: omit one", target, s.rank)
		}
		rank = &s.rank
	}
	if s.last < 0 {
		return parse.Usagef("--last %v is negative: specify a duration, such as 10m", s.last)
	}
	q := &s.request
	q.Rank = rank
	q.WithinNs = int64(s.last)
	if q.Points == 0 && s.globals.Output == "table" {
		columns := cmp.Or(terminal.Size(s.cmd.OutOrStdout()).GetColumns(), defaultColumns)
		// Draw one point in each column beside the margin, but at least StatsMargin points.
		q.Points = max(columns, 2*render.StatsMargin) - render.StatsMargin
	}
	return worldCommand[*musterv1.StatsResponse]{
		call:  s.call,
		write: s.write,
		worlds: func(ctx context.Context, cluster *client.Cluster, job *musterv1.JobView) ([]string, error) {
			return lookup.KeptWorlds(ctx, cluster, job, false) // living and ended worlds; no stale read
		},
		needsOneWorld: rank != nil,
		earlier:       &q.Generation,
	}.run(s.globals, s.cmd, name)
}

func (s *statsCommand) call(
	ctx context.Context, cluster *client.Cluster, world string,
) (*musterv1.StatsResponse, error) {
	s.request.World = world
	return cluster.Stats(ctx, &s.request)
}

func (s *statsCommand) write(t *render.Buffer, world string, stats *musterv1.StatsResponse) {
	for _, note := range stats.GetNotes() {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "muster: %s: %s\n", world, render.OneLine(note))
	}
	if s.globals.Output != "csv" {
		render.Stats(t, world, stats)
		return
	}
	if !s.hasHeader {
		render.StatsHeader(t)
		s.hasHeader = true
	}
	render.StatsCSV(t, world, stats)
}
