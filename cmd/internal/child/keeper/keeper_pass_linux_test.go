package keeper

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// counter is a shell that answers each line with the number of SIGUSR1 that it has received. The
// kernel delivers a signal before a later read returns, so an answer misses none.
type counter struct {
	*exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

// startCounter starts a counter in a process group, or with 0 in a new one.
func startCounter(t *testing.T, group int) *counter {
	// A signal may fail a read. The loop ends with the test, whose process holds the pipe.
	const text = `n=0; trap 'n=$((n + 1))' USR1
while seen=$n; read line || [ $n != $seen ]; do [ -z "$line" ] || echo $n; done`
	c := &counter{Cmd: exec.Command("sh", "-c", text)}
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
	var err error
	c.in, err = c.StdinPipe()
	require.NoError(t, err)
	out, err := c.StdoutPipe()
	require.NoError(t, err)
	c.out = bufio.NewReader(out)
	require.NoError(t, c.Start())
	t.Cleanup(func() { _, _ = c.Process.Kill(), c.Wait() })
	require.Zero(t, c.count(t))
	return c
}

func (c *counter) count(t *testing.T) (n int) {
	_, err := io.WriteString(c.in, "count\n")
	require.NoError(t, err)
	_, err = fmt.Fscanln(c.out, &n)
	require.NoError(t, err)
	return n
}

// timeline drives the state of a keeper in virtual time. Its program and a child are real.
type timeline struct {
	*process
	t              *testing.T
	program, child *counter
	held           bool // the program is stopped or has ended
}

const (
	timelineGrace = time.Minute
	// never is a grace period that outlasts each timeline. Its end would kill the test's children.
	never = 24 * time.Hour
)

func newTimeline(t *testing.T, group bool) *timeline {
	l := &timeline{t: t, program: startCounter(t, 0)}
	l.child = startCounter(t, l.program.Process.Pid)
	l.process = &process{
		spec:   Spec{StopSignal: syscall.SIGUSR1, SignalGroup: group, Grace: timelineGrace},
		status: Status{Program: l.program.Process.Pid},
		reaped: make(chan struct{}),
	}
	// With no child left to wait for, endRest sends its signal and kills nothing.
	close(l.reaped)
	return l
}

// awaitState waits until the program is stopped or has ended, and leaves it unreaped.
func (l *timeline) awaitState(option int) {
	var err error
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Waitid(unix.P_PID, l.status.Program, new(unix.Siginfo), option|unix.WNOWAIT, nil)
	}
	require.NoError(l.t, err)
	l.held = true
}

func (l *timeline) step(name string) {
	pass := func(o order) {
		o.Signal = l.spec.StopSignal
		time.AfterFunc(broadcastDelay, l.acceptSignal(o))
	}
	switch name {
	case "signal":
		pass(order{})
	case "warn":
		pass(order{Warning: true})
	case "stop":
		l.stop(never, 0, "")
	case "delayed-stop":
		l.stop(never, 2*broadcastDelay, "")
	case "10s":
		for _, pause := range []time.Duration{broadcastDelay, broadcastDelay, 10*time.Second - 2*broadcastDelay} {
			time.Sleep(pause)
			l.settle()
		}
	case "grace":
		time.Sleep(timelineGrace)
	case "freeze":
		require.NoError(l.t, l.program.Process.Signal(syscall.SIGSTOP))
		l.awaitState(unix.WSTOPPED)
	case "exit":
		require.NoError(l.t, l.program.Process.Kill())
		l.awaitState(unix.WEXITED)
	case "notice":
		l.endRest(l.status.Program, 0)
	default:
		require.Fail(l.t, "unknown step", name)
	}
	l.settle()
}

// settle waits until all signals are received. The kernel would merge the next with a pending one.
func (l *timeline) settle() {
	synctest.Wait()
	l.child.count(l.t)
	if !l.held {
		l.program.count(l.t)
	}
}

// The program ends at "exit", and the keeper gets to that at "notice". Time between the two is a
// stall of the keeper.
func TestPass_CountsByTheOrderOfEvents(t *testing.T) {
	for steps, want := range map[string]int{
		"signal 10s exit 10s notice":        1,
		"signal 10s exit grace notice":      1,
		"signal 10s exit stop notice":       1,
		"signal 10s exit notice stop":       1,
		"signal 10s exit signal 10s notice": 1,
		"signal exit notice 10s":            1,
		"signal exit 10s stop notice":       1,
		"exit notice signal 10s":            1,
		"freeze signal 10s stop":            1,
		"signal stop 10s":                   1,
		"signal delayed-stop 10s":           1,
		"delayed-stop signal 10s":           1,
		"warn stop 10s":                     1,
		"stop 10s warn 10s":                 1,
		"stop 10s stop exit 10s notice":     1,

		"warn 10s stop":                2,
		"signal 10s signal 10s":        2,
		"stop signal 10s":              2,
		"signal 10s grace exit notice": 2,
		"freeze signal 10s grace stop": 2,
	} {
		t.Run(steps, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newTimeline(t, true)
				for step := range strings.FieldsSeq(steps) {
					l.step(step)
				}
				require.Equal(t, want, l.child.count(t))
			})
		})
	}
}

func TestPass_ToTheProgramAlone(t *testing.T) {
	for steps, want := range map[string]int{
		"signal stop 10s":         1,
		"delayed-stop signal 10s": 1,
		"stop 10s warn 10s":       1,
		"warn 10s stop":           2,
		"stop signal 10s":         2,
	} {
		t.Run(steps, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newTimeline(t, false)
				for step := range strings.FieldsSeq(steps) {
					l.step(step)
				}
				require.Equal(t, want, l.program.count(t))
				require.Zero(t, l.child.count(t))
				l.step("exit")
				l.step("notice")
				require.Equal(t, 1, l.child.count(t))
			})
		})
	}
}

// A script ends of a signal that was passed on to its group. Its keeper is frozen meanwhile, and
// then finds both that end and a stop.
func TestPass_WithAFrozenKeeper(t *testing.T) {
	t.Parallel()
	const text = `trap 'until [ -e $DIR/exit ]; do sleep 0.02; done; exit 3' USR1; ` + trainer + ` & wait`
	s := run(t, text, func(s *Spec) { s.SignalGroup, s.StopSignal, s.Grace = true, syscall.SIGUSR1, patience })
	s.file("up")
	status := s.status()
	s.Signal(syscall.SIGUSR1)
	s.file("heard")
	require.NoError(t, unix.Kill(status.Keeper, unix.SIGSTOP))
	thaw := sync.OnceFunc(func() { require.NoError(t, unix.Kill(status.Keeper, unix.SIGCONT)) })
	defer thaw()
	s.touch("exit")
	require.Eventually(t, func() bool { return !runs(status.Program) }, patience, 5*time.Millisecond)
	s.StopNow(patience)
	time.Sleep(echoWindow)
	thaw()
	s.heardOnly("USR1", status)
}
