package keeper

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// broadcastWindow is how long a signal to the keeper itself counts as one that the program got,
	// too. systemd, Slurm and `kill -- -1` signal each process of a group, some milliseconds apart.
	broadcastWindow = 30 * time.Second
	// broadcastDelay is how long the keeper waits for such a signal before it sends one of its own.
	broadcastDelay = 100 * time.Millisecond
	// echoWindow is within what a signal to pass on, which the keeper got itself, is the same one.
	echoWindow = time.Second
	// leftoverGrace is the least time that processes which outlive the program have to end.
	leftoverGrace = 2 * time.Second
	// A keeper frees memory when the ranks that were started with it no longer need the processors:
	// after startupPerRank for each, and after maxStartup at the latest.
	startupPerRank, maxStartup = 250 * time.Millisecond, 10 * time.Second
	// killPatience bounds the wait for processes that were killed: some hang in the kernel, others
	// belong to another user.
	killPatience = 10 * time.Second
	// runsWithoutGC is how many programs that end during their startup may leave their garbage.
	runsWithoutGC = 8
)

// errNotByHand is the answer to a person who calls the verb.
var errNotByHand = errors.New("keep: an agent starts this for each rank; it is not called by hand")

// process is the state of a keeper.
type process struct {
	spec    Spec
	news    *os.File
	control *os.File
	files   files
	groups  string        // controlGroups at the start of the keeper
	memory  string        // memoryGroup at that time
	reaped  chan struct{} // closed when no child is left

	mu         sync.Mutex
	status     Status
	asked      bool                         // the program is asked to end
	sent       bool                         // the stop signal was sent, by the keeper or to all processes
	signaled   bool                         // the keeper has sent it
	reason     string                       // why it is asked; empty if nobody needs to know
	got        map[syscall.Signal]time.Time // by the keeper itself
	terminated time.Time                    // when the keeper itself got SIGTERM
	deadline   *time.Timer
	until      time.Time
	over       bool // nothing may be signalled, since the keeper may have another program
}

// Main is `muster keep`. It returns when nothing of a program is left, and no other one follows.
func Main() error {
	runtime.LockOSThread()                                        // the program dies with the thread that started it, if the keeper is killed
	_ = os.WriteFile("/proc/self/comm", []byte("rank-keeper"), 0) // else ps shows a number
	closeOnExec()
	// Signals are caught and not ignored, since the program would inherit that.
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE)
	if err := becomeReaper(); err != nil {
		return fmt.Errorf("keep: become the reaper of what the program leaves: %w", err)
	}
	// The first use of a type by json is slow. A keeper that is ready ahead of time has done that.
	_ = json.Unmarshal([]byte("{}"), &Spec{})
	_, _ = json.Marshal(Status{})
	socket := os.NewFile(specFD, "spec")
	defer socket.Close()
	groups, memory := controlGroups(), memoryGroup() // a keeper whose groups change takes no other program
	for runs := 1; ; runs++ {
		spec, passed, err := receive(socket)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errNotByHand, err)
		}
		for len(signals) > 0 {
			<-signals // there was no program yet
		}
		k := &process{
			spec: spec, news: passed[0], control: passed[1], reaped: make(chan struct{}), status: Status{Keeper: os.Getpid()},
			got: map[syscall.Signal]time.Time{}, groups: groups, memory: memory,
		}
		if !k.run(signals, passed[2:]) {
			return nil
		}
		_ = k.news.Close()
		if runs == runsWithoutGC {
			debug.SetGCPercent(gcPercent)
		}
	}
}

// closeOnExec keeps the files of the keeper from the program.
func closeOnExec() {
	open, _ := os.ReadDir("/proc/self/fd")
	for _, f := range open {
		if fd, err := strconv.Atoi(f.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
}

// run runs the program, and reports whether the keeper can take another one.
func (k *process) run(signals <-chan os.Signal, passed []*os.File) (reusable bool) {
	if err := k.files.open(k.spec, passed); err != nil {
		k.publish(func(s *Status) {
			s.Ended, s.HostFault, s.Code, s.Failure = true, true, CodeCannotRun, "its log: "+err.Error()
		})
		return false
	}
	exception, err := newErrorFile(k.spec)
	if err == nil {
		defer exception.file.Close()
		k.spec.Env = append(k.spec.Env, exception.variable())
	}
	unlock := lockPortAndTemp(k.spec)
	killsBefore := countOOMKills(k.memory)
	smallPages(0)
	setTimerSlack(k.spec.TimerSlack)
	pid, code, err := start(k.spec, k.files)
	smallPages(1)
	k.files.started()
	if err != nil {
		unlock()
		k.publish(func(s *Status) {
			s.Ended, s.Late, s.HostFault, s.Code, s.Failure = true, errors.Is(err, errLate), isMachineError(err), code, err.Error()
		})
		return false
	}
	k.publish(func(s *Status) { s.Started, s.Program = true, pid })
	go k.obey()
	done := make(chan struct{})
	defer close(done)
	go k.notice(signals, done)
	startup := min(time.Duration(max(k.spec.Ranks, 1))*startupPerRank, maxStartup)
	defer time.AfterFunc(startup, forgetStartup).Stop()
	ended := k.reap(pid)
	left := k.endRest(pid, ended)
	k.noticeShutdown(shellCode(syscall.WaitStatus(ended)))
	unlock()
	lost := k.files.close()
	reusable = k.spec.Reuse && isClosed(k.reaped) && isClosed(k.files.copied) && controlGroups() == k.groups
	k.publish(func(s *Status) {
		k.over = true
		s.Ended, s.Left, s.Reusable, s.HostFault = true, left, reusable, k.reason != ""
		if ended.Signaled() {
			s.Signal = uint32(ended.Signal())
		} else {
			s.Code = uint32(ended.ExitStatus())
		}
		if killed := ended.Signal() == syscall.SIGKILL || s.Code == 128+uint32(syscall.SIGKILL); killed && countOOMKills(memoryGroup()).since(killsBefore) {
			s.Failure = "out of memory: " + memoryLimit()
		}
		if k.sent && s.Failure == "" && obeys(*s, k.spec.StopSignal) {
			s.Failure = k.reason
		}
		s.Error = exception.message()
		if lost != nil {
			s.LogError, s.Unwritten = lost.Error(), k.files.unwritten()
		}
	})
	return reusable
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// unlessOver calls send, which signals processes, unless the end of the program was published.
func (k *process) unlessOver(send func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.over {
		send()
	}
}

// kill signals a process of the program, or a group of them.
func (k *process) kill(pid int, s syscall.Signal) { k.unlessOver(func() { _ = unix.Kill(pid, s) }) }

// publish changes the status and tells the agent.
func (k *process) publish(change func(*Status)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	change(&k.status)
	if k.spec.Dir != "" && !k.status.Late {
		_ = writeStatus(k.spec.Dir, k.status) // a disk that is full must not keep the program from ending
	}
	if err := json.NewEncoder(k.news).Encode(k.status); err != nil && k.status.Ended { // the agent has gone
		removeTemp(k.spec.TempDir)
	}
}

// reap waits for the program and for everything that it left and that has ended. It returns how the
// program ended, and goes on in the background until no child is left.
func (k *process) reap(program int) unix.WaitStatus {
	ended := make(chan unix.WaitStatus, 1)
	go func() {
		defer close(k.reaped)
		for {
			var status unix.WaitStatus
			pid, err := unix.Wait4(-1, &status, 0, nil)
			switch {
			case errors.Is(err, unix.EINTR):
			case err != nil:
				return // no child is left
			case pid == program:
				ended <- status
			}
		}
	}()
	return <-ended
}

// endRest ends what the program has left, and names what it may not kill. After a stop, these
// processes have the rest of the grace period: the program may be a script whose child saves.
func (k *process) endRest(program int, ended unix.WaitStatus) string {
	var until time.Time
	if k.diedOfBroadcast(ended) {
		until = time.Now().Add(k.spec.Grace) // its agent may be away
	} else {
		k.terminateGroups(program)
	}
	if k.awaitReaped(leftoverGrace) {
		return ""
	}
	k.unlessOver(func() {
		if k.deadline != nil {
			until = k.until
		}
	})
	if k.awaitReaped(time.Until(until)) {
		return ""
	}
	return k.killAll(killDescendants)
}

// terminateGroups sends SIGTERM to the process group of the program, and to those that its
// descendants have created, as timeout(1) does.
func (k *process) terminateGroups(program int) {
	_ = unix.Kill(-program, unix.SIGTERM)
	if k.awaitReaped(broadcastDelay) {
		return
	}
	done := map[int]bool{program: true, unix.Getpgrp(): true}
	for _, e := range ownDescendants() {
		if group, err := unix.Getpgid(e.pid); err == nil && group > 1 && !done[group] {
			done[group] = true
			_ = unix.Kill(-group, unix.SIGTERM)
		}
	}
}

// diedOfBroadcast reports whether the program died of a SIGTERM that went to all processes, and so
// to its children. The keeper may be among the last that the sender reaches.
func (k *process) diedOfBroadcast(ended unix.WaitStatus) bool {
	k.mu.Lock()
	signaled := k.signaled
	k.mu.Unlock()
	if signaled || ended.Signal() != unix.SIGTERM || k.awaitReaped(broadcastDelay) {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Since(k.terminated) < echoWindow
}

// awaitReaped reports whether all children end within a time.
func (k *process) awaitReaped(most time.Duration) bool {
	select {
	case <-k.reaped:
		return true
	case <-time.After(most):
		return false
	}
}

// killAll repeats kill until nothing is left below the keeper, since processes may fork meanwhile.
// After killPatience it returns the last result of kill, which names the processes that are left.
func (k *process) killAll(kill func() string) string {
	over := time.After(killPatience)
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		var left string
		k.unlessOver(func() { left = kill() })
		select {
		case <-k.reaped:
			return ""
		case <-over:
			return left
		case <-time.After(pause):
		}
	}
}

// obey carries out the orders of one agent after the other. When there has been none for Spec.Keep,
// it asks the program to end.
func (k *process) obey() {
	control := k.control
	for {
		for lines := bufio.NewScanner(control); lines.Scan(); {
			var o order
			if json.Unmarshal(lines.Bytes(), &o) != nil {
				continue
			}
			if o.Signal != 0 {
				time.AfterFunc(broadcastDelay, func() { k.pass(o.Signal) })
			}
			if o.Stop {
				k.stop(o.Grace, o.Delay, o.Reason)
			}
		}
		_ = control.Close()
		if isClosed(k.reaped) {
			return
		}
		k.files.agentGone()
		alone := time.AfterFunc(k.spec.Keep, func() {
			k.stop(k.spec.Grace, broadcastDelay, fmt.Sprintf("its agent was away for longer than --keep %v", k.spec.Keep))
		})
		if k.spec.Dir == "" {
			return
		}
		var err error
		if control, err = os.OpenFile(filepath.Join(k.spec.Dir, controlFile), os.O_RDONLY, 0); err != nil {
			return // the directory is gone, so no agent will come
		}
		alone.Stop() // opening has waited for an agent
	}
}

// notice remembers that a signal went to the keeper's whole group, and so to the program.
func (k *process) notice(signals <-chan os.Signal, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case s := <-signals:
			k.mu.Lock()
			if k.got[s.(syscall.Signal)] = time.Now(); s == syscall.SIGTERM {
				k.terminated = time.Now()
			}
			k.mu.Unlock()
		}
	}
}

// hasGot reports whether one of these signals went to the keeper itself within a time, and forgets
// them.
func (k *process) hasGot(within time.Duration, signals ...syscall.Signal) (got bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range signals {
		got = got || time.Since(k.got[s]) < within
		delete(k.got, s)
	}
	return got
}

// stop asks the program to end after a delay, once, and ends everything after the grace period. A
// later call can only shorten that.
func (k *process) stop(grace, delay time.Duration, reason string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	until := time.Now().Add(grace)
	if k.deadline != nil && !until.Before(k.until) {
		return
	}
	if k.deadline != nil {
		k.deadline.Stop()
	}
	k.until = until
	k.deadline = time.AfterFunc(grace, func() { k.killAll(killDescendants) })
	if !k.asked && grace > 0 {
		k.asked, k.reason = true, reason
		time.AfterFunc(delay, k.ask)
	}
}

func (k *process) ask() {
	k.mu.Lock()
	k.sent = true
	k.mu.Unlock()
	same := []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT} // each asks most programs to end
	if !slices.Contains(same, k.spec.StopSignal) {
		same = []syscall.Signal{k.spec.StopSignal}
	}
	if !k.hasGot(broadcastWindow, same...) {
		k.unlessOver(func() { k.signaled = true })
		k.kill(k.status.Program, k.spec.StopSignal)
	}
	k.kill(-k.status.Program, unix.SIGCONT) // one that is stopped would not notice
}

// obeys reports whether a program that was asked to end has ended as such programs do. One that
// fails has a reason of its own.
func obeys(s Status, asked syscall.Signal) bool {
	if s.Signal != 0 {
		return s.Signal == uint32(asked) || s.Signal == uint32(syscall.SIGKILL)
	}
	return s.Code == 0 || s.Code == 128+uint32(asked)
}

// pass passes a signal on, unless its sender has reached the program, too.
func (k *process) pass(s syscall.Signal) {
	if !k.hasGot(echoWindow, s) {
		k.kill(k.status.Program, s)
	}
}
