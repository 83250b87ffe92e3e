package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newPs(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "ps WORLD | WORLD/RANK",
		Short: "List the procs of a world, or how they ended",
		Example: `  muster ps train
  muster ps train/0 -o json`,
		Args: exactArgs("one world, or world/rank"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, rank, err := parseWorldOrProc(args[0])
			if err != nil {
				return err
			}
			var ranks []uint32
			if rank != nil {
				ranks = append(ranks, *rank)
			}
			return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				view, world, err := getWorld(ctx, cluster, name, ranks...)
				if err != nil {
					return err
				}
				if rank != nil && len(world.Procs) == 0 {
					return fmt.Errorf("%s[%d] %s; 'muster ps %s' lists the other procs", name, *rank, absenceText(world), name)
				}
				return c.printer(cmd).message(view, func(t *textBuffer) { procTable(t, view, world, rank == nil) })
			})
		},
	}
}

// procTable lists the members of a world. If all is true, it also lists the missing ranks.
func procTable(t *textBuffer, view *musterv1.ViewResponse, world *musterv1.WorldView, all bool) {
	var rows [][]string
	for _, proc := range world.GetProcs() {
		rows = append(rows, append([]string{strconv.FormatUint(uint64(proc.GetProc().GetRank()), 10)}, procColumns(view, world, proc)...))
	}
	if all {
		health := "Missing"
		if hasEnded(world) {
			health = ""
		}
		for _, ranks := range unlistedRanks(world) {
			rows = append(rows, []string{ranks, health, "", "", "", "", absenceText(world)})
		}
	}
	header := "RANK " + procHeader
	if hasEnded(world) {
		header = strings.Replace(header, "REPORT", "ENDED", 1)
	}
	t.table(header, rows)
}

// absenceText returns why a rank is not among the procs of a world.
func absenceText(world *musterv1.WorldView) string {
	if hasEnded(world) {
		return "was no member at the end, or its outcome is no longer kept"
	}
	return "has not joined"
}

const procHeader = "HEALTH INCARNATION ADDRESS HOST REPORT CAUSE"

func procColumns(view *musterv1.ViewResponse, world *musterv1.WorldView, proc *musterv1.ProcView) []string {
	report := agoText(view.GetNowUnixMs(), proc.GetReportUnixMs(), proc.GetReportAgeNs())
	if hasEnded(world) {
		report = agoText(view.GetNowUnixMs(), proc.GetSinceUnixMs(), 0)
	} else if proc.GetHealth() == musterv1.Health_HEALTH_UNSPECIFIED {
		report = "" // not reported yet
	}
	return []string{
		healthText(proc), strconv.FormatUint(proc.GetProc().GetIncarnation(), 10), proc.GetAddress(), proc.GetMachine(),
		report, causeText(proc),
	}
}
