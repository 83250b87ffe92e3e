package process

import (
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// openCounter opens a shell. count requires that its variable has seen each call once.
func openCounter(t *testing.T, c *Cluster, target string) (w *window, count func()) {
	w, n := startInWindow(t, c, target, "-t", "--", "sh", "-c", "echo ready; n=0 exec sh"), 0
	w.shows("ready")
	return w, func() {
		t.Helper()
		n++
		w.press("n=$((n+1)); echo count=$n.\r")
		w.shows(fmt.Sprintf("count=%d.", n))
	}
}

// trickle is random bytes until it is stopped.
type trickle struct {
	source  *rand.ChaCha8
	read    atomic.Int64
	stopped atomic.Bool
}

func (n *trickle) Read(p []byte) (int, error) {
	if time.Sleep(5 * time.Millisecond); n.stopped.Load() { // the pause leaves the processors to other tests
		return 0, io.EOF
	}
	n.read.Add(int64(len(p)))
	return n.source.Read(p)
}

// startEcho sends a trickle through a slow `cat` until finish, which requires all of it back.
func startEcho(t *testing.T, c *Cluster, target string) (finish func()) {
	in, sent, got := &trickle{source: rand.NewChaCha8([32]byte{})}, sha256.New(), sha256.New()
	// The pipe is mostly full, so frames are written in parts.
	const script = `for i in $(seq 50); do dd bs=5000 count=1 2>/dev/null; sleep 0.05; done; cat; echo end >&2; exit 5`
	e := startExec(t, c, func(cmd *exec.Cmd) { cmd.Stdin, cmd.Stdout = io.TeeReader(in, sent), got }, target, "--", "sh", "-c", script)
	c.Eventually("the start of the echo", func() bool { return in.read.Load() > 200<<10 })
	return func() {
		in.stopped.Store(true)
		e.ends(5, "^end\n$")
		require.Equal(t, sent.Sum(nil), got.Sum(nil))
	}
}

func TestExec_Resumes(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	a := startInstalledAgent(t, c, Binary(t), "a", "--slots", "3")
	file := filepath.Join(t.TempDir(), "job.yaml")
	require.NoError(t, os.WriteFile(file, []byte("name: roles\ncommand: sleep 1000\nroles: {a: , b: }"), 0o600))
	c.succeeds("submit", "-f", file)
	c.succeeds("submit", "--name", "tasks", "--array", "0", "--", "sleep", "1000")
	const role, task = "roles-b-0", "tasks-0"
	c.awaitExec(role)
	c.awaitExec(task)
	w, count := openCounter(t, c, role)
	finish := startEcho(t, c, task)

	a.reload(Binary(t))
	count()
	require.NoError(t, os.Remove(a.binary))
	a.Signal(syscall.SIGHUP)
	c.Eventually("a failed reload", func() bool { return strings.Contains(a.Log(), "replacing this agent failed") })
	count()
	for range 3 {
		leader := c.Leader()
		leader.Kill()
		count()
		leader.Again()
		c.WaitReady()
	}

	// This one ends while its caller is away, and only its output passes to the next agent.
	dir := t.TempDir()
	away := startExec(t, c, nil, task, "--", "sh", "-c", `echo $PPID >$0/pid; until [ -e $0/end ]; do sleep 0.05; done; echo kept >&2; exit 6`, dir)
	keeper := pids(t, c, dir, 1)
	require.NoError(t, away.Process.Signal(syscall.SIGSTOP))
	c.must("cluster", "transfer-leader")
	touch(t, dir, "end")
	requireGone(t, c, keeper)
	killed, processes := startFamily(t, c, task)
	a.reload(Binary(t))
	require.NoError(t, away.Process.Signal(syscall.SIGCONT))
	away.ends(6, "^kept\n$")
	require.NoError(t, killed.Process.Kill())
	requireGone(t, c, processes)
	require.Equal(t, []string{"0", "1", "2"}, strings.Fields(c.must("exec", task, "--", "sh", "-c", "ls /proc/$$/fd; true")), "files have leaked")
	count()
	finish()
	w.press("exit 3\r")
	w.ends(3, "^$")
}

func TestExec_EndsWithAPreemptionAfterAReload(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "10s", "--min-run", "1ms")
	a := startInstalledAgent(t, c, Binary(t), "a", "--devices", "0,1")
	c.create(t, "low", 2, "exec sleep 1000", "--preemptible", "--gpus", "1")
	c.wait(t, 0, "low", "live")
	e, processes := startFamily(t, c, "low")
	a.reload(Binary(t))
	c.create(t, "high", 2, "exec sleep 1000", "--priority", "1", "--gpus", "1")
	e.ends(93, "the rank has ended")
	requireGone(t, c, processes)
}
