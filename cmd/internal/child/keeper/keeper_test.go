package keeper

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/testing/need"
)

// The test binary is the keeper, too.
func TestMain(m *testing.M) {
	useMockGroups()
	if len(os.Args) > 1 && os.Args[1] == "keep" {
		if err := Main(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	smallKeeper = func() string { return "" }    // that of the last `make build` may be older
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0") // each keeper would take a second to end
	os.Exit(m.Run())
}

const patience = need.Patience

// script is a program of a test, with its directory.
type script struct {
	t    *testing.T
	spec Spec
	mark string
	*Program
	started chan struct{}
	ended   chan Status
}

// run starts a shell script in a directory of its own, which is also $DIR.
func run(t *testing.T, text string, change ...func(*Spec)) *script {
	t.Helper()
	dir := t.TempDir()
	s := &script{t: t, mark: "MUSTER_RUN=" + filepath.Base(filepath.Dir(dir)) + strconv.Itoa(os.Getpid())}
	s.spec = Spec{
		Dir: filepath.Join(dir, "rank"), Program: "sh", Args: []string{"-c", text}, Env: append(os.Environ(), s.mark, "DIR="+dir),
		Log: filepath.Join(dir, "log"), Keep: patience, StopSignal: syscall.SIGTERM, Grace: patience,
	}
	for _, f := range change {
		f(&s.spec)
	}
	p, err := new(Starter).Start(s.spec, s.mark, nil)
	require.NoError(t, err)
	s.take(p)
	t.Cleanup(s.cleanUp)
	return s
}

// cleanUp ends the program, and waits until its keeper has stopped writing to the directory.
func (s *script) cleanUp() {
	s.Kill()
	killMarked(s.mark)
	require.Eventually(s.t, func() bool {
		status, err := readStatus(s.spec.Dir)
		return err != nil || !status.Started || status.Ended || !runs(status.Keeper)
	}, patience, 5*time.Millisecond)
}

func (s *script) take(p *Program) {
	s.Program, s.started, s.ended = p, make(chan struct{}), make(chan Status, 1)
	started, ended := s.started, s.ended
	go func() {
		if status, err := p.Wait(func() { close(started) }); err == nil {
			ended <- status
		}
	}()
}

// restart is an agent that has gone, and another one that comes.
func (s *script) restart(between func()) {
	s.t.Helper()
	s.Close()
	between()
	p, err := Adopt(s.spec.Dir, s.mark)
	require.NoError(s.t, err)
	s.take(p)
}

func (s *script) end() Status {
	s.t.Helper()
	select {
	case status := <-s.ended:
		return status
	case <-time.After(patience):
		require.Fail(s.t, "the program has not ended")
		return Status{}
	}
}

// awaitStart waits until the keeper has reported the start. Before that, a slow keeper would take a
// stop for that of a start that hangs.
func (s *script) awaitStart() {
	s.t.Helper()
	select {
	case <-s.started:
	case <-time.After(patience):
		require.Fail(s.t, "the program was not started")
	}
}

// status is that of a program that has been started. Signals to the process 0 would reach this
// test.
func (s *script) status() Status {
	s.t.Helper()
	s.awaitStart()
	status, err := readStatus(s.spec.Dir)
	require.NoError(s.t, err)
	require.NotZero(s.t, status.Keeper)
	require.NotZero(s.t, status.Program)
	return status
}

// file waits until the script has written a file in $DIR.
func (s *script) file(name string) string {
	s.t.Helper()
	s.awaitStart()
	var text string
	require.Eventually(s.t, func() bool {
		b, err := os.ReadFile(filepath.Join(filepath.Dir(s.spec.Dir), name))
		text = strings.TrimSpace(string(b))
		return err == nil && text != ""
	}, patience, 5*time.Millisecond, name)
	return text
}

// pid waits until the script has written a process id to a file.
func (s *script) pid(name string) int {
	s.t.Helper()
	pid, err := strconv.Atoi(s.file(name))
	require.NoError(s.t, err)
	require.Greater(s.t, pid, 1)
	return pid
}

// touch creates a file in $DIR.
func (s *script) touch(name string) {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(filepath.Join(filepath.Dir(s.spec.Dir), name), nil, 0o600))
}

func (s *script) log() string {
	b, err := os.ReadFile(s.spec.Log)
	require.NoError(s.t, err)
	return string(b)
}

func alive(pid string) bool {
	n, _ := strconv.Atoi(pid)
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	return n > 0 && err == nil && !strings.Contains(string(stat), ") Z ")
}

func TestProgram_HowItEnds(t *testing.T) {
	for name, test := range map[string]struct {
		text string
		want Status
	}{
		"code":   {"exit 17", Status{Code: 17}},
		"signal": {"kill -KILL $$", Status{Signal: 9}},
		"done":   {"true", Status{}},
	} {
		t.Run(name, func(t *testing.T) {
			got := run(t, test.text).end()
			require.True(t, got.Ended)
			require.Equal(t, test.want.Code, got.Code)
			require.Equal(t, test.want.Signal, got.Signal)
			require.Empty(t, got.Failure)
		})
	}
}

func TestProgram_CannotStart(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), mode))
		return path
	}
	for name, test := range map[string]struct {
		program string
		code    uint32
		failure string
	}{
		"not in PATH":    {"no-such-program", CodeNotFound, "was not found in PATH"},
		"a variable":     {"LR=1", CodeNotFound, "give it to --env"},
		"a whole line":   {"python3 /src/x.py", CodeNotFound, "leave out the quotes"},
		"no such file":   {"/no/such/file", CodeNotFound, "was not found on this machine"},
		"not executable": {write("plain", "", 0o644), CodeCannotRun, "is not executable"},
		"a directory":    {dir, CodeCannotRun, "is a directory"},
		"CR LF":          {write("windows", "#!/bin/sh\r\necho hi\r\n", 0o755), CodeCannotRun, "CR LF"},
		"CR LF, env":     {write("script.py", "#!/usr/bin/env python3\r\nprint()\r\n", 0o755), CodeCannotRun, "CR LF"},
		"CR LF, option":  {write("option", "#!/bin/sh -e\r\ntrue\r\n", 0o755), CodeCannotRun, "CR LF"},
		"CR LF, no #!":   {write("bare", "true\r\n", 0o755), CodeCannotRun, "CR LF"},
		"other machine":  {write("binary", "\x7fELF\x02\x01\x01\x00\x00", 0o755), CodeCannotRun, "another kind of machine"},
		"interpreter":    {write("interpreter", "#!/no/such/shell\n", 0o755), CodeCannotRun, `interpreter "/no/such/shell" does not exist`},
	} {
		t.Run(name, func(t *testing.T) {
			got := run(t, "", func(s *Spec) { s.Program = test.program }).end()
			require.Equal(t, test.code, got.Code)
			require.Contains(t, got.Failure, test.failure)
			require.False(t, got.Started)
		})
	}
	t.Run("without PATH", func(t *testing.T) {
		require.EqualValues(t, 3, run(t, "exit 3", func(s *Spec) { s.Env = nil }).end().Code)
	})
	t.Run("a script without #! runs", func(t *testing.T) {
		s := run(t, "", func(s *Spec) { s.Program, s.Args = write("script", "echo hi $1\n", 0o755), []string{"you"} })
		require.Zero(t, s.end().Code)
		require.Equal(t, "hi you\n", s.log())
	})
}

// The program notices nothing when its agent is replaced, and its exit waits for the next agent.
func TestProgram_OutlivesItsAgent(t *testing.T) {
	s := run(t, `trap 'echo stopped >$DIR/stopped; exit 3' TERM; echo $$ >$DIR/pid; while :; do sleep 0.01; done`)
	pid := s.file("pid")
	s.restart(func() {})
	<-s.started
	require.True(t, alive(pid))
	s.Stop(patience, "")
	require.EqualValues(t, 3, s.end().Code)
	require.Equal(t, "stopped", s.file("stopped"))

	s = run(t, `while [ ! -e $DIR/go ]; do sleep 0.01; done; exit 4`)
	<-s.started
	s.restart(func() {
		require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(s.spec.Dir), "go"), nil, 0o600))
		require.Eventually(t, func() bool {
			status, err := readStatus(s.spec.Dir)
			return err == nil && status.Ended
		}, patience, 5*time.Millisecond)
	})
	require.EqualValues(t, 4, s.end().Code)
}

// Without an agent for Spec.Keep the program is asked to end.
func TestProgram_KeepIsBounded(t *testing.T) {
	s := run(t, `trap 'echo stopped >$DIR/stopped; exit' TERM; echo >$DIR/up; echo up >$DIR/up; while :; do sleep 0.01; done`,
		func(s *Spec) { s.Keep = 50 * time.Millisecond })
	s.file("up")
	s.Close()
	require.Equal(t, "stopped", s.file("stopped"))
}

// The signal goes to the program alone, and once, also when its whole group gets one at the same
// time.
func TestProgram_IsAskedOnce(t *testing.T) {
	need.RealTime(t) // signals of outsiders count for a window of time
	const text = `trap 'echo asked >>$DIR/asked' TERM
sh -c 'trap "echo child >>$DIR/asked; exit" TERM; echo $$ >$DIR/up; while :; do sleep 0.01; done' &
while [ ! -s $DIR/end ]; do sleep 0.01; done; exit`
	for name, broadcast := range map[string]bool{"by the agent": false, "with its group": true} {
		t.Run(name, func(t *testing.T) {
			s := run(t, text)
			s.file("up")
			status, began, delay := s.status(), time.Now(), broadcastDelay
			if broadcast {
				delay = 2 * time.Second // the test must be faster, also on a busy machine
				s.order(order{Stop: true, Grace: patience, Delay: delay})
				require.NoError(t, unix.Kill(status.Keeper, unix.SIGTERM))
				require.NoError(t, unix.Kill(status.Program, unix.SIGTERM))
			}
			s.Stop(patience, "")
			s.Stop(patience, "")
			require.Equal(t, "asked", s.file("asked"))
			require.True(t, broadcast || time.Since(began) >= delay, "Stop has not waited for a signal to the group")
			time.Sleep(delay + broadcastDelay) // a second signal would come by then
			require.Equal(t, "asked", s.file("asked"))
			if broadcast { // it reaches the child last
				require.NoError(t, unix.Kill(s.pid("up"), unix.SIGTERM))
			}
			require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(s.spec.Dir), "end"), []byte("x"), 0o600))
			require.Zero(t, s.end().Code)
			require.Equal(t, "asked\nchild", s.file("asked"), "the rest is asked when the program has ended")
		})
	}
}

// A script dies of the signal. Its child is asked once, and has the grace period.
func TestProgram_BelowAScript(t *testing.T) {
	need.RealTime(t) // signals of outsiders count for a window of time
	const child = `sh -c 'trap "echo asked >>$DIR/asked" TERM; echo up >$DIR/up; while [ ! -s $DIR/asked ]; do sleep 0.01; done
sleep 2.5 || echo twice >>$DIR/asked; echo saved >>$DIR/asked' & wait`
	for name, test := range map[string]struct {
		text             string
		agent, broadcast bool
	}{
		"by the agent":           {text: child, agent: true},
		"in another group":       {text: "setsid " + child, agent: true},
		"with all processes":     {text: child, agent: true, broadcast: true},
		"the agent is not there": {text: child, broadcast: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := run(t, test.text)
			s.file("up")
			if status := s.status(); test.broadcast {
				require.NoError(t, unix.Kill(status.Keeper, unix.SIGTERM))
				require.NoError(t, unix.Kill(-status.Program, unix.SIGTERM))
			}
			if test.agent {
				s.Stop(patience, "")
			}
			require.EqualValues(t, syscall.SIGTERM, s.end().Signal)
			require.Equal(t, "asked\nsaved", s.file("asked"))
		})
	}
}

// The keeper holds the port and the temporary directory while no agent does.
func TestProgram_HoldsPortAndDirectory(t *testing.T) {
	port := uint32(os.Getpid()) << 16 // no other process uses that name
	temp := filepath.Join(t.TempDir(), "agent", "rank")
	require.NoError(t, os.MkdirAll(temp, 0o700))
	s := run(t, `exec sleep 600`, func(s *Spec) { s.Port, s.TempDir, s.Keep, s.Dir = port, temp, 0, "" })
	<-s.started
	_, err := net.Listen("unix", PortLock(s.spec.Port))
	require.ErrorIs(t, err, syscall.EADDRINUSE)
	s.Close()
	require.Eventually(t, func() bool { return unix.Access(filepath.Dir(temp), unix.F_OK) != nil }, patience, 5*time.Millisecond)
	free, err := net.Listen("unix", PortLock(s.spec.Port))
	require.NoError(t, err)
	require.NoError(t, free.Close())
}

// On a busy machine it may take several attempts to be faster than Stop can be.
func TestProgram_StopNow(t *testing.T) {
	need.RealTime(t) // it measures a duration
	took := broadcastDelay
	for began := time.Now(); took >= broadcastDelay && time.Since(began) < patience; {
		s := run(t, `exec sleep 60`)
		s.status()
		asked := time.Now()
		s.StopNow(patience)
		require.EqualValues(t, syscall.SIGTERM, s.end().Signal)
		took = time.Since(asked)
	}
	require.Less(t, took, broadcastDelay)
}

// Only the program's own stop signal ends it, also when its whole group got another one.
func TestProgram_StopSignal(t *testing.T) {
	s := run(t, `trap '' TERM; trap 'exit 6' USR1; echo up >$DIR/up; while :; do sleep 0.01; done`, func(s *Spec) { s.StopSignal = syscall.SIGUSR1 })
	s.file("up")
	status := s.status()
	require.NoError(t, unix.Kill(status.Keeper, unix.SIGTERM))
	require.NoError(t, unix.Kill(status.Program, unix.SIGTERM))
	s.Stop(patience, "")
	require.EqualValues(t, 6, s.end().Code)
}

func TestProgram_GracePeriod(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	s := run(t, `trap '' TERM; setsid sh -c 'trap "" TERM; echo $$ >$DIR/daemon; while :; do sleep 0.01; done' & while :; do sleep 0.01; done`)
	daemon := s.file("daemon")
	s.Stop(50*time.Millisecond, "")
	require.EqualValues(t, syscall.SIGKILL, s.end().Signal)
	require.False(t, alive(daemon))
}

func TestProgram_Signal(t *testing.T) {
	need.RealTime(t) // signals of outsiders count for a window of time
	for name, broadcast := range map[string]bool{"by the agent": false, "with its group": true} {
		t.Run(name, func(t *testing.T) {
			s := run(t, `trap 'echo heard >>$DIR/heard' USR1; trap 'exit 5' USR2; echo up >$DIR/up; while :; do sleep 0.01; done`)
			s.file("up")
			if broadcast {
				status := s.status()
				require.NoError(t, unix.Kill(status.Keeper, unix.SIGUSR1))
				require.NoError(t, unix.Kill(status.Program, unix.SIGUSR1))
			}
			s.Signal(syscall.SIGUSR1)
			require.Equal(t, "heard", s.file("heard"))
			time.Sleep(2 * broadcastDelay) // a second signal would come by then
			s.Signal(syscall.SIGUSR2)
			require.EqualValues(t, 5, s.end().Code)
			require.Equal(t, "heard", s.file("heard"))
		})
	}
}

// A program that is stopped, as by Ctrl-Z, can still save its work.
func TestProgram_IsStopped(t *testing.T) {
	s := run(t, `trap 'exit 6' TERM; echo up >$DIR/up; kill -STOP $$; while :; do sleep 0.01; done`)
	s.file("up")
	program := s.status().Program
	isStopped := func() bool { return strings.Contains(proc.StatusOf(program).Field("State"), "stop") }
	require.Eventually(t, isStopped, patience, 5*time.Millisecond)
	s.Stop(patience, "")
	require.EqualValues(t, 6, s.end().Code)
}

// The disk may be full when the program ends. A limit on the size of files has the same effect.
func TestProgram_StatusOnFullDisk(t *testing.T) {
	s := run(t, `printf '{"message": "%05000d"}' 0 >$TORCHELASTIC_ERROR_FILE; echo up >$DIR/up; while [ ! -e $DIR/end ]; do sleep 0.01; done; exit 7`)
	s.file("up")
	status := s.status()
	s.restart(func() {
		const block = 4 << 10
		require.NoError(t, unix.Prlimit(status.Keeper, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: block, Max: block}, nil))
		require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(s.spec.Dir), "end"), nil, 0o600))
		require.Eventually(t, func() bool {
			status, err := readStatus(s.spec.Dir)
			return err == nil && status.Ended
		}, patience, 5*time.Millisecond)
	})
	got := s.end()
	require.EqualValues(t, 7, got.Code)
	require.Empty(t, got.Error, "the disk was not full")
}

// A keeper that is killed takes its program with it. The agent ends what is left, and nothing else.
func TestProgram_KeeperIsKilled(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	for _, agentToo := range []bool{false, true} {
		s := run(t, `setsid sleep 1000 & echo $! >$DIR/daemon; sleep 1000`)
		other := exec.Command("sleep", "1000")
		other.Env = []string{s.mark + "0"} // the mark of another run
		require.NoError(t, other.Start())
		t.Cleanup(func() { _, _ = other.Process.Kill(), other.Wait() })
		daemon, status := s.file("daemon"), s.status()
		kill := func() { require.NoError(t, unix.Kill(status.Keeper, unix.SIGKILL)) }
		if agentToo {
			s.restart(kill)
		} else {
			kill()
		}
		got := s.end()
		require.EqualValues(t, syscall.SIGKILL, got.Signal)
		require.Equal(t, "its keeper was killed", got.Failure)
		require.False(t, alive(daemon))
		require.True(t, alive(strconv.Itoa(other.Process.Pid)))
	}
}

func TestProgram_ForksForEver(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	s := run(t, `trap '' TERM; while :; do (setsid sleep 1000 & echo $! >>$DIR/pids); sleep 0.005; done`)
	s.file("pids")
	s.Stop(100*time.Millisecond, "")
	require.Empty(t, s.end().Left)
	require.False(t, slices.ContainsFunc(strings.Fields(s.file("pids")), alive))
}

func TestKeeper_GivesUpKilling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		require.Equal(t, "process 7", new(process).killAll(func() string { return "process 7" }))
		require.Equal(t, proc.KillTimeout, time.Since(began))
	})
}

func TestProgram_InheritsNothing(t *testing.T) {
	s := run(t, `ls /proc/self/fd; readlink /proc/self/fd/0; exec grep -E 'Sig(Blk|Ign)' /proc/self/status`)
	s.end()
	var blocked, ignored uint64
	_, err := fmt.Sscanf(s.log(), "0\n1\n2\n3\n/dev/null\nSigBlk: %x\nSigIgn: %x", &blocked, &ignored) // ls reads 3
	require.NoError(t, err, s.log())
	for _, sig := range []syscall.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGPIPE, unix.SIGTERM} {
		require.Zero(t, (blocked|ignored)&(1<<(sig-1)), sig)
	}
}

func TestLog_Rotates(t *testing.T) {
	s := run(t, `for i in 1 2 3 4 5 6; do echo "line $i"; until grep -qs "line $i" $DIR/log; do sleep 0.01; done; done`, func(s *Spec) { s.LogBytes = 16 })
	require.Empty(t, s.end().LogError)
	older, err := os.ReadFile(s.spec.Log + ".1")
	require.NoError(t, err)
	require.Equal(t, "line 3\nline 4\nline 5\nline 6\n", string(older)+s.log())
}

// A full disk costs output, not the program.
func TestLog_DiskIsFull(t *testing.T) {
	s := run(t, `head -c 1000000 /dev/zero; exit 6`, func(s *Spec) { s.Log = "/dev/full" })
	got := s.end()
	require.EqualValues(t, 6, got.Code)
	require.Contains(t, got.LogError, "no space left")
}

// With files of the agent there is no directory. When the agent dies, the program can still write,
// and is asked to end.
func TestFiles_AgentDies(t *testing.T) {
	dir := t.TempDir()
	stdin, err := os.Open(os.DevNull)
	require.NoError(t, err)
	out, stdout, err := os.Pipe()
	require.NoError(t, err)
	errs, stderr, err := os.Pipe()
	require.NoError(t, err)
	mark := "MUSTER_RUN=" + dir
	p, err := new(Starter).Start(Spec{
		Program: "sh", Env: append(os.Environ(), mark, "DIR="+dir), StopSignal: syscall.SIGTERM, Grace: patience,
		Args: []string{"-c", `trap 'head -c 1000000 /dev/zero; echo saved >$DIR/saved; exit' TERM; echo up; echo oops >&2; while :; do sleep 0.01; done`},
	}, mark, &Files{stdin, stdout, stderr, out, errs})
	require.NoError(t, err)
	t.Cleanup(func() { killMarked(mark) })
	s := &script{t: t}
	s.take(p)
	s.awaitStart()
	line := make([]byte, 3)
	_, err = io.ReadFull(out, line)
	require.NoError(t, err)
	require.Equal(t, "up\n", string(line))
	_, err = io.ReadFull(errs, line)
	require.NoError(t, err)
	require.Equal(t, "oop", string(line))
	p.Close()
	require.NoError(t, out.Close())
	require.NoError(t, errs.Close())
	require.Eventually(t, func() bool {
		_, err := os.Stat(filepath.Join(dir, "saved"))
		return err == nil
	}, patience, 5*time.Millisecond)
}

// A keeper reaps what the program leaves, without reading the process table for it.
func TestKeeper_Reaps(t *testing.T) {
	s := run(t, `i=0; while [ $i -lt 50 ]; do (sh -c : &); i=$((i + 1)); done; sleep 0.2
children() { cat /proc/[0-9]*/stat 2>/dev/null | grep -a ") . $PPID "; }
while children | grep -q ') Z '; do sleep 0.05; done; children | grep -c "^$$ "`)
	s.end()
	require.Equal(t, "1\n", s.log())
}

func TestProgram_LeavesItsException(t *testing.T) {
	for record, want := range map[string]string{
		`{"message": {"message": "ValueError: no data", "extraInfo": {}}}`: "ValueError: no data",
		`{"message": "no data"}`: "no data",
		`no data`:                "",
	} {
		s := run(t, `echo '`+record+`' >$TORCHELASTIC_ERROR_FILE; exit 1`)
		require.Equal(t, want, s.end().Error)
	}
}

// Each rank has a keeper, so a host with many ranks needs the small one.
func TestAlone_IsSmall(t *testing.T) {
	need.RealTime(t) // it builds a keeper, and waits for its memory to shrink
	path := filepath.Join(t.TempDir(), "keeper")
	build := exec.Command("go", "build", "-tags", "alone", "-o", path, "muster/cmd/keeper")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	before := smallKeeper
	t.Cleanup(func() { smallKeeper = before })
	smallKeeper = func() string { return path }

	// Now and then a keeper maps shared pages of its binary again, so the smallest of several counts.
	var keepers []int
	for range 4 {
		s := run(t, `echo up >$DIR/up; while [ ! -s $DIR/end ]; do sleep 0.1; done`)
		s.file("up")
		keepers = append(keepers, s.status().Keeper)
		defer func() {
			require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(s.spec.Dir), "end"), []byte("x"), 0o600))
			require.Zero(t, s.end().Code)
		}()
	}
	isSmall := func(pid int) bool {
		resident, ok := readCounter(fmt.Sprintf("/proc/%d/smaps_rollup", pid), "Rss:")
		return ok && resident < 3000
	}
	require.Eventually(t, func() bool { return slices.ContainsFunc(keepers, isSmall) }, patience, 50*time.Millisecond, "keepers have 3 MB or more")
}

// A program gets a keeper that is ready, unless it was killed.
func TestStarter_Prepare(t *testing.T) {
	need.RealTime(t) // it must be faster than quietTime
	var s Starter
	require.NoError(t, s.Prepare(3))
	t.Cleanup(s.Release)
	ready := func() (pids []int) {
		for _, e := range proc.Descendants(os.Getpid())[0] {
			pids = append(pids, e.PID)
		}
		slices.Sort(pids)
		return pids
	}
	all := ready()
	require.Len(t, all, 3)
	require.NoError(t, unix.Kill(all[2], unix.SIGKILL))
	<-s.ready[2].ended

	dir := t.TempDir()
	mark := "MUSTER_RUN=" + dir
	start := func() int {
		p, err := s.Start(Spec{Program: "true", Env: append(os.Environ(), mark), Log: filepath.Join(dir, "log")}, mark, nil)
		require.NoError(t, err)
		defer p.Close()
		status, err := p.Wait(nil)
		require.NoError(t, err)
		require.Equal(t, Status{Keeper: status.Keeper, Program: status.Program, Started: true, Ended: true, Reusable: s.reuse, Usage: status.Usage}, status)
		return status.Keeper
	}
	require.Equal(t, all[1], start())
	require.NoError(t, s.Prepare(3)) // not while programs start
	require.Len(t, s.ready, 2, "one was not used, and one has returned")
	s.Release()
	require.Empty(t, ready())
	require.NotContains(t, all, start())
}

// A pipe with a deadline would be watched by the poller.
func TestPipe(t *testing.T) {
	read, write, err := Pipe()
	require.NoError(t, err)
	defer read.Close()
	defer write.Close()
	for _, end := range []*os.File{read, write} {
		require.ErrorIs(t, end.SetDeadline(time.Now()), os.ErrNoDeadline)
	}
}

// A keeper runs one program after the other. No file, signal or deadline of one reaches the next.
func TestStarter_ReusesKeepers(t *testing.T) {
	var s Starter
	require.NoError(t, s.Prepare(0))
	defer s.Release()
	run := func(text string, started func(*Program)) (Status, string) {
		dir := t.TempDir()
		spec := Spec{
			Dir: filepath.Join(dir, "rank"), Program: "sh", Args: []string{"-c", text}, Env: os.Environ(), Log: filepath.Join(dir, "log"),
			StopSignal: syscall.SIGTERM,
		}
		p, err := s.Start(spec, "MUSTER_RUN=reused", nil)
		require.NoError(t, err)
		defer p.Close()
		status, err := p.Wait(func() { started(p) })
		require.NoError(t, err)
		log, err := os.ReadFile(spec.Log)
		require.NoError(t, err)
		return status, string(log)
	}
	first, files := run("ls /proc/self/fd; exit 3", func(*Program) {})
	require.EqualValues(t, 3, first.Code)
	stopped, _ := run("exec sleep 600", func(p *Program) { p.StopNow(200 * time.Millisecond) })
	require.Equal(t, first.Keeper, stopped.Keeper)
	require.NotZero(t, stopped.Signal)
	last, log := run("sleep 0.4; ls /proc/self/fd", func(*Program) {}) // outlasts that grace
	require.Equal(t, Status{Keeper: first.Keeper, Program: last.Program, Started: true, Ended: true, Reusable: true, Usage: last.Usage}, last)
	require.Equal(t, files, log)
	_, log = run("cat /proc/self/timerslack_ns", func(*Program) {})
	require.Equal(t, fmt.Sprintln(timerSlack().Nanoseconds()), log)

	s.used = time.Now().Add(patience) // a stall must not make the keeper a surplus
	require.NoError(t, s.Prepare(0))
	require.Len(t, s.ready, 1)
	surplus := s.ready[0]
	s.used = time.Time{}
	require.NoError(t, s.Prepare(0))
	<-surplus.ended
}

// A keeper that gets to work after its deadline starts nothing. The directory then serves the next
// keeper, of this agent or of a later one.
func TestStartBy(t *testing.T) {
	dir := t.TempDir()
	ran := filepath.Join(dir, "ran")
	spec := Spec{
		Dir: filepath.Join(dir, "rank"), Program: "sh", Args: []string{"-c", "echo once >>" + ran}, Env: os.Environ(),
		Log: filepath.Join(dir, "log"), Keep: time.Minute,
	}
	starter := &Starter{}
	defer starter.Release()
	spare, err := newIdle()
	require.NoError(t, err)
	starter.ready = append(starter.ready, spare)
	start := func(within time.Duration) Status {
		spec.StartBy = Uptime() + within
		p, err := starter.Start(spec, "MUSTER_RUN="+dir, nil)
		require.NoError(t, err)
		defer p.Close()
		status, err := p.Wait(nil)
		require.NoError(t, err)
		return status
	}
	for _, keeper := range []string{"a spare keeper", "a new keeper"} {
		status := start(0)
		require.True(t, status.Late && status.Ended && !status.Started, "%s: %+v", keeper, status)
		require.NoFileExists(t, ran)
		if p, err := Adopt(spec.Dir, "MUSTER_RUN="+dir); err == nil { // the keeper has not exited yet
			status, err = p.Wait(nil)
			p.Close()
			require.True(t, err == nil && status.Late, "%s: %+v, %v", keeper, status, err)
		}
		_, err = Adopt(spec.Dir, "MUSTER_RUN="+dir)
		require.ErrorContains(t, err, "never started")
	}
	status := start(time.Hour)
	require.True(t, status.Started && !status.Late, "%+v", status)
	text, err := os.ReadFile(ran)
	require.NoError(t, err)
	require.Equal(t, "once\n", string(text))
}
