package keeper

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/testing/need"
)

// runs reports whether any thread of a process runs.
func runs(pid int) bool {
	threads, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/stat")
	for _, thread := range threads {
		if stat, err := os.ReadFile(thread); err == nil && !strings.Contains(string(stat), ") Z ") {
			return true
		}
	}
	return false
}

// killKeeper kills the keeper, and waits until its agent or the next one has cleaned up.
func (s *script) killKeeper(agent bool) {
	s.t.Helper()
	keeper := s.status().Keeper
	kill := func() {
		require.NoError(s.t, unix.Kill(keeper, unix.SIGKILL))
		require.Eventually(s.t, func() bool { return !runs(keeper) }, patience, time.Millisecond)
	}
	if agent {
		kill()
	} else {
		s.restart(kill)
	}
	require.EqualValues(s.t, syscall.SIGKILL, s.end().Signal)
}

func needTags(t *testing.T) {
	need.Command(t, "run it without a hard limit on file locks", "prlimit", "--locks=unlimited", "true")
}

// Each child keeps only one thing by which it is known. A keeper of an older release sets no tag.
func TestOrphans_AreKilled(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	needTags(t)
	const child = ` sh -c "echo \$\$ >$DIR/child; exec sleep 600"`
	const untagged, bare = "prlimit --locks=unlimited ", "env -i PATH=$PATH "
	for name, c := range map[string]struct {
		text  string
		agent bool
	}{
		"tag":                   {bare + "setsid" + child, true},
		"tag, no agent":         {bare + "setsid" + child, false},
		"variable, no agent":    {untagged + "setsid" + child, false},
		"session of the keeper": {untagged + bare + "timeout 600" + child, true},
		"parent, no agent":      {"(" + untagged + bare + "setsid" + child + "; true)", false},
		"session of a child":    {`setsid sh -c '(` + untagged + bare + child + ` &); exec sleep 600'`, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := run(t, c.text+" & wait")
			pid := s.pid("child")
			s.killKeeper(c.agent)
			require.False(t, runs(pid))
		})
	}
}

// After a reboot, or much later, strangers have the ids that the status file names.
func TestOrphans_NotThoseWithTheSameIds(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{"a leader": "echo $$; exec sleep 600 >&-", "a daemon": "sleep 600 >&- & echo $!"} {
		stranger := exec.Command("sh", "-c", text)
		stranger.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		out, err := stranger.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, stranger.Start())
		line := make([]byte, 16)
		n, err := out.Read(line)
		require.NoError(t, err)
		pid, err := strconv.Atoi(strings.TrimSpace(string(line[:n])))
		require.NoError(t, err)

		dir := filepath.Join(t.TempDir(), "rank")
		require.NoError(t, MakeDir(dir))
		require.NoError(t, writeStatus(dir, Status{Keeper: stranger.Process.Pid, Program: pid, Started: true}))
		p, err := Adopt(dir, "MUSTER_RUN="+dir)
		require.NoError(t, err)
		status, err := p.Wait(nil)
		p.Close()
		require.NoError(t, err)
		require.True(t, status.Ended)
		require.True(t, runs(pid), name)
		if pid == stranger.Process.Pid {
			require.Empty(t, sessionOf(pid, true), "a live process has the id")
		}
		require.NoError(t, unix.Kill(pid, unix.SIGKILL))
		_ = stranger.Wait() // the Wait above may have reaped it
	}
}

func TestOrphans_NotOfOtherRanks(t *testing.T) {
	t.Parallel()
	other := run(t, `exec sleep 600`, func(s *Spec) { s.Env = nil })
	program := other.status().Program
	t.Run("killed", func(t *testing.T) { run(t, `sleep 600 & wait`).killKeeper(true) })
	require.True(t, runs(program))
}

// The ranks of a nested `muster run` have marks of their own, and may fork while their keeper dies.
func TestOrphans_OfASessionWhoseLeaderHasEnded(t *testing.T) {
	need.RealTime(t) // environReader has a timeout
	t.Parallel()
	mark := "MUSTER_RUN=" + t.TempDir()
	leader := exec.Command("sh", "-c", `echo; read go; unset MUSTER_RUN; sh -c 'echo $$; exec sleep 600 >&-' &`)
	leader.Env, leader.SysProcAttr = append(os.Environ(), mark), &syscall.SysProcAttr{Setsid: true}
	in, err := leader.StdinPipe()
	require.NoError(t, err)
	out, err := leader.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, leader.Start())
	_, err = out.Read(make([]byte, 1))
	require.NoError(t, err)
	o := orphans{mark: mark, born: map[int]uint64{}}
	require.Len(t, o.find(), 1)

	require.NoError(t, in.Close())
	var child int
	_, err = fmt.Fscan(out, &child)
	require.NoError(t, errors.Join(err, leader.Wait()))
	defer func() { _ = unix.Kill(child, unix.SIGKILL) }()
	found := o.find()
	require.Len(t, found, 1)
	require.Equal(t, child, found[0].PID)
}

// The kernel never kills a zombie again, so one stands for a process that hangs in a driver.
func TestOrphans_AreNamed(t *testing.T) {
	t.Parallel()
	child := exec.Command("true")
	require.NoError(t, child.Start())
	defer func() { _ = child.Wait() }()
	e, _ := proc.ReadEntry(strconv.Itoa(child.Process.Pid))
	require.Equal(t, fmt.Sprintf("process %d: was killed and has not ended", e.PID), proc.KillEach([]proc.Entry{e}, proc.Entry.Kill))
	e.Born++
	require.ErrorIs(t, e.Kill(), os.ErrProcessDone, "a later process with the same id")
}

func TestProgram_WithoutItsMainThread(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	needTags(t)
	need.Command(t, "install python3", need.DebianPython, "-c", "import ctypes")
	const program = need.DebianPython + ` -c '
import ctypes, os, signal, threading, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
threading.Thread(target=time.sleep, args=(600,)).start()
print(os.getpid(), flush=True)
ctypes.CDLL(None).pthread_exit(None)' >$DIR/pid`
	for name, c := range map[string]struct {
		text string
		end  func(*script)
	}{
		"after the grace": {"exec " + program, func(s *script) {
			s.StopNow(time.Millisecond)
			require.EqualValues(s.t, syscall.SIGKILL, s.end().Signal)
		}},
		"as an orphan": {"prlimit --locks=unlimited setsid " + program + " & wait", func(s *script) { s.killKeeper(true) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := run(t, c.text)
			pid := s.pid("pid")
			s.status()
			require.Eventually(t, func() bool { return !alive(strconv.Itoa(pid)) }, patience, 5*time.Millisecond)
			require.True(t, runs(pid))
			require.Contains(t, Processes([]*Program{s.Program})[0], pid)
			c.end(s)
			require.False(t, runs(pid))
		})
	}
}
