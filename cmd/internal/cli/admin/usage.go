package admin

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewUsage(c *base.Globals) *cobra.Command {
	req := &musterv1.UsageRequest{}
	var since, until string
	cmd := &cobra.Command{
		Use:   "usage",
		Short: "Show GPU hours and slot hours by team and user",
		Long: `Show the GPU hours and slot hours that were allocated to jobs, by team and user. Lost hours are the
time from a failure until the job was live again. GPU-BUSY is the share of the sampled time during
which the GPUs were computing. This column appears once a host has reported samples.

The cluster keeps usage records for 400 days, including those of deleted jobs. Usage is recorded per
day (UTC), so the first day of the period is counted in full. The day specified by --until is not
included.

Use -o csv to import the table into a spreadsheet. -o json also includes the usage for each day.`,
		Example: `  muster usage --since 30d
  muster usage --since 2026-03-01 --until 2026-04-01
  muster usage --since 2026-03-01 --team vision -o csv > usage.csv`,
		Args:        cobra.NoArgs,
		Annotations: map[string]string{base.PrintsCSV: "yes"},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := setPeriod(req, since, until, time.Now()); err != nil {
				return err
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Usage(ctx, req)
				if err != nil {
					return err
				}
				// Either the totals or the days may be truncated, and only JSON shows the days.
				if answer.GetTruncated() && (c.Output == "json" || len(answer.GetTotals()) >= fsm.MaxUsageTotals) {
					parse.Warn(cmd.ErrOrStderr(), "the result is incomplete because it has too many rows; use --team, or a shorter --since")
				}
				if c.Output == "csv" {
					return render.UsageCSV(cmd.OutOrStdout(), answer)
				}
				return c.Printer(cmd).Message(answer, func(t *render.Buffer) { render.Usage(t, req, answer) })
			})
		},
	}
	flagdef.Text(cmd, &since, "since", "30d", "period to report, as a duration, a start date such as 2026-03-01, or all")
	flagdef.Text(cmd, &until, "until", "", "first day after the period, such as 2026-04-01 (default: now)")
	flagdef.Text(cmd, &req.Team, "team", "", "team to show the usage of (default: all teams that you can see)")
	flagdef.Bool(cmd, &req.Stale, "stale", false, base.StaleUsage)
	return cmd
}

// setPeriod reads --since and --until. A length in --since counts back from --until.
func setPeriod(req *musterv1.UsageRequest, since, until string, now time.Time) (err error) {
	req.SinceUnixMs, err = parse.Since(since, now)
	if err != nil {
		return parse.Usagef("--since %q: %w", since, err)
	}
	if until == "" {
		return nil
	}
	end, _, err := parse.Time(until, now)
	if err != nil {
		return parse.Usagef("--until %q: give the first day after the period, such as 2026-04-01", until)
	}
	req.UntilUnixMs = end.UnixMilli()
	if length, err := parse.Duration(since); err == nil {
		req.SinceUnixMs = max(end.Add(-length).UnixMilli(), 0)
	}
	if req.UntilUnixMs <= req.SinceUnixMs {
		return parse.Usagef("--until %q: specify a day after --since; the period does not include the day of --until", until)
	}
	return nil
}
