package bench

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/failover"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
)

func newBenchFailover(c *base.Globals) *cobra.Command {
	var cfg failover.Config
	modes := strings.Join(failover.Modes, ", ")
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Measure how long a failover interrupts clients",
		Long: `Measure how long a failover interrupts clients. The command starts three servers on this machine,
and a client that writes continuously. In each trial, the leader is killed, is paused or
disconnected for two seconds, or transfers its leadership. Mode "rolling" restarts all servers in
turn. Mode "replace" adds a new server and removes the leader.

The result is the pause that the client sees, from the last acknowledged write before the failover
to the first one after it. The exit code is 1 if a write or an order was lost or executed twice, or
if a healthy member expired. Mode "partition" requires root, because it creates network namespaces.`,
		Example: "  muster bench failover\n  muster bench failover --mode transfer --trials 1",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if !slices.Contains(failover.Modes, cfg.Mode) || cfg.Trials < 1 {
				return parse.Usagef("--mode %q, --trials %d: give one of %s, and at least 1 trial", cfg.Mode, cfg.Trials, modes)
			}
			cfg.Muster, err = os.Executable()
			if err != nil {
				return fmt.Errorf("find the muster binary: %w", err)
			}
			// A partition needs a private network, so the command runs itself again inside a new one.
			if cfg.Mode == "partition" && !failover.InNetwork() {
				again := exec.Command(cfg.Muster, "bench", "failover", "--mode", cfg.Mode, "--trials", strconv.Itoa(cfg.Trials),
					"--output", c.Output, fmt.Sprint("--insecure=", c.Access.Insecure))
				again.Stdout, again.Stderr = cmd.OutOrStdout(), cmd.ErrOrStderr()
				return failover.Enter(cmd.Context(), failover.Servers, again)
			}
			cfg.Progress = cmd.ErrOrStderr()
			cfg.Insecure = c.Access.Insecure
			r, err := failover.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			if err := c.Printer(cmd).Value(r, func(t *render.Buffer) { writeFailover(t, r) }); err != nil {
				return err
			}
			return r.Err()
		},
	}
	flagdef.Choice(cmd, &cfg.Mode, "mode", "kill", "way to replace the leader: "+modes)
	flagdef.Int(cmd, &cfg.Trials, "trials", 10, "number of trials")
	return cmd
}

func writeFailover(t *render.Buffer, r failover.Result) {
	row := func(what string, s load.Summary) []string {
		return []string{what, fmt.Sprintf("%.1f ms", s.P50), fmt.Sprintf("%.1f ms", s.P99), fmt.Sprintf("%.1f ms", s.Max)}
	}
	rows := [][]string{row(fmt.Sprintf("all %d changes", r.Changes), r.Summary)}
	if r.SlowDisk > 0 {
		rows = append(rows, row(fmt.Sprintf("without %d that had an fsync above 50 ms", r.SlowDisk), r.WithoutSlowDisk))
	}
	t.Table("PAUSE P50 P99 MAX", rows)
	t.Line("%d writes: %d failed. Writes and orders: %d lost, %d executed twice. Healthy members: %d expired.\n"+
		"A dead member expired at most %.0f ms later than its lease and the leader change.",
		r.Writes, r.Failed, r.Lost, r.Doubled, r.FalseExpiries, r.LateExpiry)
}
