package bench

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
)

const durationUsage = "duration of the measurement"

// maxBenchConnections is the number of ports from which a machine can connect to one server.
const maxBenchConnections = 1<<16 - 1

func New(c *base.Globals) *cobra.Command {
	return base.Group("bench", "Benchmark a cluster", newBenchJoins(c), newBenchReports(c), newBenchFailover(c))
}

// benchCluster measures the cluster that the flags name and prints the result.
func benchCluster(c *base.Globals, cmd *cobra.Command, callers load.Callers, operations string,
	measure func(*members.Client, context.Context, load.Callers) (load.Result, error),
) (err error) {
	if callers.Number < 1 || callers.Duration < time.Millisecond {
		return parse.Usagef("%d callers for %v: give at least 1, and a duration such as 10s", callers.Number, callers.Duration)
	}
	connections, _ := cmd.Flags().GetInt("connections") // cli/renamed.go defines these hidden flags.
	keep, _ := cmd.Flags().GetBool("keep")
	if connections < 1 || connections > maxBenchConnections {
		return parse.Usagef("--connections %d: give 1 to %d", connections, maxBenchConnections)
	}
	muster, err := c.NewClient(c.Access)
	if err != nil {
		return err
	}
	defer muster.Close()
	cfg := c.Access
	cfg.Servers = muster.Servers()
	m, err := members.DialWith(cmd.Context(), cfg, connections)
	if err != nil {
		return err
	}
	callers.Progress = cmd.ErrOrStderr()
	result, err := measure(m, cmd.Context(), callers)
	finish := m.Close
	if keep {
		finish = m.Disconnect // Unlike Close, this leaves the members and their worlds in the cluster.
	}
	if err := errors.Join(err, finish()); err != nil {
		return err
	}
	return c.Printer(cmd).Value(result, func(t *render.Buffer) {
		histogram := strings.TrimRight(load.Histogram(result.Samples), "\n")
		t.Line("%.0f %s per second: %d in %.1f s\nlatency: p50 %.1f ms, p99 %.1f ms, max %.1f ms\n%s",
			result.PerSecond, operations, result.Operations, result.Seconds, result.P50, result.P99, result.Max, histogram)
	})
}
