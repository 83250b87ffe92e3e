package cli

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldSignal(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "signal WORLD|WORLD/RANK SIGNAL",
		Short: "Send a signal to the programs of a world",
		Long: `Send a signal to the programs of a world that run on hosts, or to that of one rank. Each program gets
it once, or not at all: if some have not, the command names their ranks and fails.`,
		Example: `  muster world signal train USR1
  muster world signal train/3 USR2`,
		Args: exactArgs("one world or world/rank", "a signal"),
		RunE: func(cmd *cobra.Command, args []string) error {
			world, rank, err := parse.WorldOrProc(args[0])
			if err != nil {
				return err
			}
			signal := parseSignal(args[1])
			req := &musterv1.SignalRequest{World: world, OneRank: rank != nil, Signal: uint32(signal)}
			if req.Signal == 0 {
				return parse.Usagef("%q: give the name of a signal, such as USR1", args[1])
			}
			if rank != nil {
				req.Rank = *rank
			}
			return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				answer, err := cluster.Signal(ctx, req)
				if err != nil {
					return err
				}
				err = c.printer(cmd).Message(answer, func(t *render.Buffer) {
					t.Line("Sent %s to %d of %s.", unix.SignalName(signal), answer.GetDelivered(), render.Plural(answer.GetRunning(), "running rank"))
				})
				if missed := answer.GetRunning() - answer.GetDelivered(); err == nil && missed > 0 {
					ranks := id.FormatRuns(id.AppendRuns(nil, answer.GetMissed()))
					if more := int(missed) - len(answer.GetMissed()); more > 0 {
						ranks += fmt.Sprintf(" and %d more", more)
					}
					err = fmt.Errorf("not sent to ranks %s: their hosts did not answer, or the programs had just ended", ranks)
				}
				return err
			})
		},
	}
}

// parseSignal parses a name such as USR1 or sigusr1, or a number. It returns 0 for an unknown one.
func parseSignal(text string) unix.Signal {
	if n, err := parse.Count(text, math.MaxUint8); err == nil {
		text = unix.SignalName(unix.Signal(n))
	}
	return unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(text)), "SIG"))
}
