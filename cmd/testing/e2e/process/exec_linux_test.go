package process

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/need"
)

// caller is a `muster exec` whose files the test chooses.
type caller struct {
	*exec.Cmd
	t         *testing.T
	out, errs sharedBuffer
}

type sharedBuffer struct {
	mu     sync.Mutex
	buffer bytes.Buffer
}

func (b *sharedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(p)
}

func (b *sharedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.String()
}

// startExec starts `muster exec ARGS`. prepare, which may be nil, changes its files.
func startExec(t *testing.T, c *Cluster, prepare func(*exec.Cmd), args ...string) *caller {
	t.Helper()
	e := &caller{Cmd: exec.Command(Binary(t), append([]string{"exec", "--servers", c.Addresses()}, args...)...), t: t}
	e.Stdout, e.Stderr, e.SysProcAttr = &e.out, &e.errs, local.Attributes()
	if prepare != nil {
		prepare(e.Cmd)
	}
	require.NoError(t, e.Start())
	t.Cleanup(func() {
		_ = e.Process.Kill()
		_ = e.Wait()
	})
	return e
}

// ends requires an exit code, -1 after a signal, and a pattern for the standard error.
func (e *caller) ends(code int, errs string) {
	e.t.Helper()
	defer time.AfterFunc(patience, func() { _ = e.Process.Signal(syscall.SIGABRT) }).Stop()
	_ = e.Wait()
	require.Equal(e.t, code, e.ProcessState.ExitCode(), "%s%s", &e.out, &e.errs)
	require.Regexp(e.t, errs, e.errs.String())
}

// awaitExec waits until the host of a rank has a session again.
func (c *Cluster) awaitExec(target string) {
	c.t.Helper()
	c.Eventually("an exec into "+target, func() bool {
		code, _, _ := c.Muster("exec", target, "--", "true")
		return code == 0
	})
}

// startFamily runs the script family beside a rank, and returns its processes.
func startFamily(t *testing.T, c *Cluster, target string) (*caller, []int) {
	t.Helper()
	dir := t.TempDir()
	e := startExec(t, c, nil, target, "--", "env", "DIR="+dir, "sh", "-c", family)
	return e, pids(t, c, dir, 3)
}

// window is a terminal in which a caller runs.
type window struct {
	*caller
	ours, theirs *os.File
	shown        sharedBuffer
	before       *unix.Termios
}

func startInWindow(t *testing.T, c *Cluster, args ...string) *window {
	t.Helper()
	return startWindow(t, c, func(*exec.Cmd) {}, args...)
}

// startWindow is startInWindow for a command that prepare changes.
func startWindow(t *testing.T, c *Cluster, prepare func(*exec.Cmd), args ...string) *window {
	t.Helper()
	ours, theirs, err := pty.Open()
	if err != nil {
		t.Skip("no pseudo-terminals:", err)
	}
	t.Cleanup(func() { _, _ = theirs.Close(), ours.Close() })
	require.NoError(t, pty.Setsize(ours, &pty.Winsize{Rows: 31, Cols: 101}))
	w := &window{ours: ours, theirs: theirs}
	w.before = w.modes()
	go func() { _, _ = io.Copy(&w.shown, ours) }()
	w.caller = startExec(t, c, func(cmd *exec.Cmd) {
		cmd.Stdin, cmd.Stdout, cmd.Env = theirs, theirs, append(os.Environ(), "TERM=vt100")
		cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Setsid, cmd.SysProcAttr.Setctty = false, true, true
		prepare(cmd)
	}, args...)
	return w
}

func (w *window) modes() *unix.Termios {
	modes, _ := unix.IoctlGetTermios(int(w.ours.Fd()), unix.TCGETS)
	return modes
}

func (w *window) shows(text string) {
	w.t.Helper()
	for began := time.Now(); !strings.Contains(w.shown.String(), text); time.Sleep(10 * time.Millisecond) {
		require.Less(w.t, time.Since(began), patience, "the window lacks %q: %q %s", text, &w.shown, &w.errs)
	}
}

func (w *window) press(keys string) {
	_, err := w.ours.WriteString(keys)
	require.NoError(w.t, err)
}

// TestExec runs commands beside ranks, and ends them in each way. Until the last case, the ranks
// must notice nothing.
func TestExec(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	a, _ := startHost(t, c, "a")
	startHost(t, c, "closed", "--no-exec", "--label", "exec=no", "--world", "closed")
	cwd := t.TempDir()
	const rank = `echo $$ >$DIR/$RANK; until [ -e $DIR/end ]; do sleep 0.2; done`
	c.create(t, "closed", 2, "exec sleep 1000", "--on", "exec=no")
	c.wait(t, 0, "closed", "live")
	dir := c.create(t, "w", 2, rank, "--cwd", cwd, "--env", "HOME="+cwd, "--secret-env", "PATH")
	ranks := pids(t, c, dir, 2)
	c.wait(t, 0, "w", "live")

	const describe = `echo $RANK $(pwd) $PATH ${MUSTER_PROGRESS-no} ${MUSTER_TOKEN-no} ${TORCHELASTIC_ERROR_FILE-no}`
	described := "1 " + cwd + " " + os.Getenv("PATH") + " no no no\n"
	t.Run("has the directory and the variables of the rank, and its own files", func(t *testing.T) {
		input := strings.Repeat("\x00\xff\x1b[2Jinput\r\n", 50_000)
		e := startExec(t, c, func(cmd *exec.Cmd) { cmd.Stdin = strings.NewReader(input) },
			"w/1", "--", "sh", "-c", describe+`; cat; echo "$0" >/dev/stderr; exit 7`, "hunter2 \xff")
		e.ends(7, "^hunter2 .\n$")
		require.True(t, e.out.String() == described+input, "%.200q", &e.out)
		require.Regexp(t, `rank 1 exec: "sh" with 3 arguments \(by `, c.history("w"))
		require.NotContains(t, c.history("w")+a.Log(), "hunter2")
	})
	t.Run("has the exit codes of a shell", func(t *testing.T) {
		startExec(t, c, nil, "w", "--", "sh", "-c", "kill -USR1 $$").ends(128+int(syscall.SIGUSR1), "^$")
		startExec(t, c, nil, "w", "--", "no-such-program").ends(127, `^muster: .* "no-such-program" was not found in PATH`)
		startExec(t, c, nil, "closed", "--", "true").ends(1, "^muster: .*host closed refuses exec: .*--no-exec")
	})
	t.Run("runs beside all ranks", func(t *testing.T) {
		e := startExec(t, c, nil, "w", "--all", "--parallel", "1", "--", "sh", "-c", `cat; echo out; echo err >&2; exit $((RANK * 5))`)
		e.ends(5, `^\[0\] err\n\[1\] err\nmuster: .*failed on 1 of 2 ranks\n  rank 1: exit code 5\n$`)
		require.Equal(t, "[0] out\n[1] out\n", e.out.String())
	})
	t.Run("has a terminal that follows the window", func(t *testing.T) {
		w := startInWindow(t, c, "w", "-it", "--", "sh", "-c",
			`trap 'stty size' WINCH; trap 'exit 9' INT; echo $TERM $(stty size </dev/tty); read a; echo got $a; while :; do sleep 0.05; done`)
		w.shows("vt100 31 101\r\n")
		require.Zero(t, w.modes().Lflag&(unix.ECHO|unix.ICANON|unix.ISIG))
		w.press("typed\r")
		w.shows("got typed")
		require.NoError(t, pty.Setsize(w.ours, &pty.Winsize{Rows: 50, Cols: 132}))
		w.shows("50 132")
		w.press("\x03")
		w.ends(9, "^$")
		require.Equal(t, w.before, w.modes())
	})
	t.Run("gives a shell, and restores the terminal after a signal", func(t *testing.T) {
		for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGQUIT} {
			dir := t.TempDir()
			w := startInWindow(t, c, "w", "-t")
			c.Eventually("raw mode", func() bool { return w.modes().Lflag&unix.ICANON == 0 })
			w.press("sh -c 'echo $$ $PPID >" + dir + "/pids; exec sleep 1000'\r")
			processes := pids(t, c, dir, 2)
			require.NoError(t, w.Process.Signal(signal))
			w.ends(128+int(signal), "")
			require.Equal(t, w.before, w.modes())
			requireGone(t, c, processes)
		}
	})
	t.Run("blocks for a reader that never reads", func(t *testing.T) {
		unread, write, err := os.Pipe()
		require.NoError(t, err)
		defer unread.Close()
		dir := t.TempDir()
		e := startExec(t, c, func(cmd *exec.Cmd) { cmd.Stdout = write }, "w", "--", "sh", "-c", "echo $$ >"+dir+"/pid; exec yes")
		require.NoError(t, write.Close())
		yes := pids(t, c, dir, 1)
		require.Equal(t, "other", c.must("exec", "w", "--", "echo", "other"))
		if counts, err := os.ReadFile("/proc/" + strconv.Itoa(yes[0]) + "/io"); err == nil {
			require.Regexp(t, `wchar: \d{1,6}\n`, string(counts), "less than a megabyte")
		}
		require.NoError(t, e.Process.Signal(syscall.SIGTERM))
		e.ends(128+int(syscall.SIGTERM), "interrupted by SIGTERM")
		requireGone(t, c, yes)
	})
	t.Run("ends with a caller that is killed", func(t *testing.T) {
		e, processes := startFamily(t, c, "w")
		require.NoError(t, e.Process.Kill())
		requireGone(t, c, processes)
	})
	t.Run("ends with its keeper", func(t *testing.T) {
		e := startExec(t, c, nil, "w", "--", "sh", "-c", "kill -KILL $PPID; sleep 1000")
		e.ends(93, "its keeper was killed")
	})
	t.Run("ends with the agent, and works beside an adopted rank", func(t *testing.T) {
		e, processes := startFamily(t, c, "w")
		a.Kill()
		requireGone(t, c, processes)
		a.Again()
		e.ends(93, "the agent has restarted")
		c.awaitExec("w")
		require.Equal(t, strings.TrimSpace(described), c.must("exec", "w/1", "--", "sh", "-c", describe))
	})
	require.True(t, alive(ranks[0]) && alive(ranks[1]))
	t.Run("ends with its rank", func(t *testing.T) {
		e, processes := startFamily(t, c, "w")
		require.NoError(t, os.WriteFile(filepath.Join(dir, "end"), nil, 0o600))
		e.ends(93, "the rank has ended")
		requireGone(t, c, processes)
		c.wait(t, 0, "w", "completed")
		startExec(t, c, nil, "w", "--", "true").ends(1, "job w has ended")
	})
}

// TestExec_IntoRun: the host of `muster run` has the account of a person, so it needs permission.
func TestExec_IntoRun(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	closed := Start(t, "closed", "run", "--servers", c.Addresses(), "--world", "closed", "--", "sleep", "1000")
	open := Start(t, "open", "run", "--servers", c.Addresses(), "--world", "open", "--allow-exec", "--env", "A=b", "--", "sleep", "1000")
	c.wait(t, 0, "closed", "live")
	c.wait(t, 0, "open", "live")
	startExec(t, c, nil, "closed", "--", "true").ends(1, "refuses exec: .*--allow-exec")
	require.Equal(t, "b", c.must("exec", "open", "--", "printenv", "A"))
	closed.Stop()
	open.Stop()
}
