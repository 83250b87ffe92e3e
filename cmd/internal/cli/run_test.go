package cli

import (
	"bytes"
	"context"
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/daemon"
)

// A signal that comes before the ranks have started has the usual exit code, too.
func TestRun_InterruptedEarly(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(&daemon.Signaled{Signal: syscall.SIGTERM})
	var errs bytes.Buffer
	require.Equal(t, 143, run(ctx, []string{"run", "--", "true"}, nil, io.Discard, &errs))
	require.Equal(t, "muster: interrupted by SIGTERM\n", errs.String())
}
