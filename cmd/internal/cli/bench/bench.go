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
	muster, err := c.NewClient(c.Access)
	if err != nil {
		return err
	}
	defer muster.Close()
	cfg := c.Access
	cfg.Servers = muster.Servers()
	m, err := members.Dial(cmd.Context(), cfg)
	if err != nil {
		return err
	}
	callers.Progress = cmd.ErrOrStderr()
	result, err := measure(m, cmd.Context(), callers)
	if err := errors.Join(err, m.Close()); err != nil {
		return err
	}
	return c.Printer(cmd).Value(result, func(t *render.Buffer) {
		histogram := strings.TrimRight(load.Histogram(result.Samples), "\n")
		t.Line("%.0f %s per second: %d in %.1f s\nlatency: p50 %.1f ms, p99 %.1f ms, max %.1f ms\n%s",
			result.PerSecond, operations, result.Operations, result.Seconds, result.P50, result.P99, result.Max, histogram)
	})
}
