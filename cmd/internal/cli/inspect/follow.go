package inspect

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
)

// startFollowing replaces the context of cmd, which prints until the user stops it. The new context
// ends when the output loses its reader, or after a --timeout that the user set.
func startFollowing(c *base.Globals, cmd *cobra.Command) (stop func()) {
	ctx, cancel := base.WhileRead(cmd.Context(), cmd.OutOrStdout())
	ctx, release := c.IfTimeoutGiven(ctx, cmd)
	cmd.SetContext(ctx)
	return func() {
		release()
		cancel()
	}
}

// followEnded reports whether the context of startFollowing has ended as the user wanted. A timeout
// before the cluster has answered is a failure.
func followEnded(ctx context.Context, answered bool) bool {
	return ctx.Err() != nil && (answered || !errors.Is(ctx.Err(), context.DeadlineExceeded))
}
