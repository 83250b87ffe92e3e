package process

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// beyondCallerLease is longer than a caller's pings and its lease of a minute together.
const beyondCallerLease = 90 * time.Second

// TestAllocations_OutlastAnOutage: the only server is down while srun, salloc and a shell run, and
// while another srun waits in the queue. Only the long form outlasts the minute after which v1.4.0
// gave up.
func TestAllocations_OutlastAnOutage(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	outage := 3 * time.Second
	if os.Getenv("MUSTER_LONG") != "" {
		outage = beyondCallerLease
	}
	pool := batchPoolOn(t, OneServer(t, longLease...), 1)
	u := pool.user(t)
	finish := beginCounting(t, u)
	w := startShell(t, u.Cluster, person{dir: u.dir, env: u.env}, "--name", "shell")
	w.answers(u.Cluster, "A=kept; echo $A-before", "kept-before")
	u.must("cordon", batchHostPrefix+"1")
	u.sh(`{ srun echo ran; echo code $?; } >queued 2>&1 &`)
	u.awaitText("queued", "queued")

	pool.Servers[0].Kill()
	time.Sleep(outage)
	pool.Servers[0].Start()
	pool.WaitReady()

	w.answers(u.Cluster, "echo $A-after", "kept-after")
	w.press("exit 5\r")
	w.ends(5, "")
	finish()
	u.must("uncordon", batchHostPrefix+"1")
	require.Contains(t, u.awaitText("queued", "code"), "ran\ncode 0\n")
}

// TestShell_OutlastsAStoppedCaller is TestAllocations_OutlastStoppedCallers for `muster shell`.
func TestShell_OutlastsAStoppedCaller(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	u := batchPoolOn(t, OneServer(t, longLease...), 1).user(t)
	w := startShell(t, u.Cluster, person{dir: u.dir, env: u.env}, "--name", "shell")
	w.answers(u.Cluster, "A=kept; echo $A-before", "kept-before")
	require.NoError(t, w.Process.Signal(syscall.SIGSTOP))
	time.Sleep(beyondCallerLease)
	require.NoError(t, w.Process.Signal(syscall.SIGCONT))
	w.answers(u.Cluster, "echo $A-after", "kept-after")
	w.press("exit 5\r")
	w.ends(5, "")
}
