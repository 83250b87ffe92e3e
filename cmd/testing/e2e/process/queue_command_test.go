package process

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestQueueCommand_ExplainsASweepThatThenObeysALoweredLimit has one host with four GPUs.
func TestQueueCommand_ExplainsASweepThatThenObeysALoweredLimit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	agent, _ := startHost(t, c, "a", "--slots", "4", "--devices", "0,1,2,3")
	c.joined(agent)
	c.must("submit", "--name", "first", "--procs", "3", "--gpus", "1", "--time", "1h", "--", "sleep", "600")
	c.shows(`Live`, "explain", "first")

	// A task fails if another one runs beside it.
	const aloneOrFail = `mkdir "$0" && sleep 0.3 && rmdir "$0"`
	lock := filepath.Join(t.TempDir(), "lock")
	c.must("submit", "--name", "sweep", "--array", "0-3", "--gpus", "2", "--cpus", "0.1", "--", "sh", "-c", aloneOrFail, lock)
	c.shows(`^3 of 4 GPUs in use: root 3\n(?s:.*)sweep \(4 tasks\).*2 GPUs are needed, and 1 is free`, "queue")
	require.NotContains(t, c.must("queue"), "sweep-", "an array has one row")

	c.must("job", "scale", "sweep", "1")
	c.must("cancel", "first")
	c.must("wait", "sweep")
}
