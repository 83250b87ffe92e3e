package cli

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// maxRestarted is the number of ranks that one request may name.
const maxRestarted = 10000

func newWorldRestart(c *cli) *cobra.Command {
	var ranks string
	var all bool
	cmd := &cobra.Command{
		Use:   "restart WORLD [--ranks R,R,… | --all]",
		Short: "Restart ranks of a world",
		Long: `Restart ranks of a world on the hosts that ran them, or on others if those are lost. The default is
all ranks that have failed, expired or been stopped.

Ranks that are still running are stopped first. The command does not wait for the restart.`,
		Example: `  muster world restart eval
  muster world restart train --ranks 3,5-7
  muster world restart train --all`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &musterv1.RestartRequest{World: args[0], All: all}
			if cmd.Flags().Changed("ranks") {
				if all {
					return usagef("--ranks and --all exclude each other")
				}
				var err error
				if req.Ranks, err = parseRanks(ranks); err != nil {
					return err
				}
			}
			return request(c, cmd, (*client.Cluster).Restart, req, func(t *textBuffer, a *musterv1.RestartResponse) {
				if a.GetRanks() == 0 {
					t.line("Nothing to restart: no rank of world %s that runs on a host has failed, expired or been stopped.", args[0])
					return
				}
				t.line("Restarting %s of world %s.", plural(a.GetRanks(), "rank"), args[0])
			})
		},
	}
	cmd.Flags().StringVar(&ranks, "ranks", "", "ranks to restart, such as 3,5-7")
	cmd.Flags().BoolVar(&all, "all", false, "restart all ranks, including running ones")
	return cmd
}

// parseRanks parses ranks and ranges such as "3,5-7". It returns them sorted, without duplicates.
func parseRanks(text string) ([]uint32, error) {
	var ranks []uint32
	for _, part := range strings.Split(text, ",") {
		from, to, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(to, 10, 32)
		if err1 != nil || err2 != nil || first > last || last > id.MaxRank {
			return nil, usagef("--ranks %q: give ranks of at most %d, separated by commas, such as 3,5-7", text, id.MaxRank)
		}
		if int(last-first)+len(ranks) >= maxRestarted {
			return nil, usagef("--ranks %q: more than %d ranks: give --all, or restart them in several steps", text, maxRestarted)
		}
		for rank := first; rank <= last; rank++ {
			ranks = append(ranks, uint32(rank))
		}
	}
	slices.Sort(ranks)
	return slices.Compact(ranks), nil
}
