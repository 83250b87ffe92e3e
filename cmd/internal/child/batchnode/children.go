package batchnode

import (
	"bytes"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// A node starts each task in a process group of its own, and adopts all orphans. To signal a single
// step, it needs the origin of each process: the number of its step, or noStep.
//
//	PROCESS                  ORIGIN
//	started by the node      the step of the task, or noStep for the script
//	an orphan                the step of its process group, else its SLURM_STEP_ID, else noStep
//	any other process        the origin of its parent

// pollInterval is how often a node looks whether its processes have ended.
const pollInterval = 5 * time.Millisecond

// noStep is the origin of the script and its descendants.
const noStep = -1

// children starts processes, and collects their exits.
type children struct {
	mu          sync.Mutex
	running     map[int]chan<- Status // by process id
	steps       map[int]int           // the step of each task, by process id, until forget
	srunStreams map[int]int           // the number of open streams of each srun, by process id
}

// adoptOrphans makes this process the parent of all orphans below it, and starts to reap every
// child. Other code must not wait for a child, since reap would take the exit status first.
func adoptOrphans() (*children, error) {
	if err := proc.BecomeReaper(); err != nil {
		return nil, fmt.Errorf("become the reaper of the tasks: %w", err)
	}
	c := &children{running: map[int]chan<- Status{}, steps: map[int]int{}, srunStreams: map[int]int{}}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	go func() {
		for range ended {
			c.reap()
		}
	}()
	return c, nil
}

// process is a child to start.
type process struct {
	path    string
	args    []string
	dir     string
	env     []string
	files   []*os.File
	ulimits *proc.Ulimits
	step    int
	cpus    proc.CPUs // empty = those of the node
	// hasTerminal means that files[0] is a terminal, for which the process gets a session.
	hasTerminal bool
}

// start returns the id of a new process, and the channel on which its status will arrive.
func (c *children) start(p process) (int, <-chan Status, error) {
	attributes := &syscall.ProcAttr{Dir: p.dir, Env: p.env, Sys: &syscall.SysProcAttr{Setpgid: true}}
	if p.hasTerminal {
		attributes.Sys = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	}
	for _, file := range p.files {
		attributes.Files = append(attributes.Files, file.Fd())
	}
	c.mu.Lock()
	defer c.mu.Unlock() // so that reap finds the process
	// The child inherits its umask and limits, so the node takes them on during the fork.
	restore := p.ulimits.LendKeepingFileLimit()
	restoreCPUs := p.cpus.Lend()
	pid, err := syscall.ForkExec(p.path, p.args, attributes)
	restoreCPUs()
	restore()
	if err != nil {
		return 0, nil, err
	}
	ended := make(chan Status, 1)
	c.running[pid] = ended
	if p.step != noStep {
		c.steps[pid] = p.step
	}
	return pid, ended, nil
}

// reap collects the children that have ended, and reports whether others are left.
func (c *children) reap() (left bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return proc.Reap(func(pid int, status unix.WaitStatus) {
		switch ended := c.running[pid]; {
		case ended == nil: // an orphan, whose status is not needed
		case status.Signaled():
			ended <- Status{Signal: status.Signal()}
		default:
			ended <- Status{Code: status.ExitStatus()}
		}
		delete(c.running, pid)
	})
}

// awaitNone waits until this process has no children, or the timeout has passed.
func (c *children) awaitNone(timeout time.Duration) {
	for deadline := time.Now().Add(timeout); c.reap() && time.Now().Before(deadline); {
		time.Sleep(pollInterval)
	}
}

// registerSrun marks a process as an srun until release is called. An srun gets no signal but
// SIGKILL, since it would pass the signal on to tasks that have received it already.
func (c *children) registerSrun(pid int) (release func()) {
	count := func(change int) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.srunStreams[pid] += change
		if c.srunStreams[pid] == 0 {
			delete(c.srunStreams, pid)
		}
	}
	count(1)
	return func() { count(-1) }
}

// forget removes the process ids of a finished step's tasks from c.steps.
func (c *children) forget(tasks []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, pid := range tasks {
		if c.running[pid] == nil { // else a later task has the same id
			delete(c.steps, pid)
		}
	}
}

// signal sends s to the processes whose origin is selected, and returns their number. It skips each
// srun unless s is SIGKILL. The signal 0 only counts the processes.
func (c *children) signal(selects func(step int) bool, s syscall.Signal) (reached int) {
	selected := proc.DescendantsOfChildren(func(child int) bool { return selects(c.originOf(child)) })
	if s != syscall.SIGKILL {
		c.mu.Lock()
		selected = slices.DeleteFunc(selected, func(e proc.Entry) bool { return c.srunStreams[e.PID] > 0 })
		c.mu.Unlock()
	}
	for _, e := range selected {
		_ = unix.Kill(e.PID, s) // it may have ended
	}
	return len(selected)
}

// maxKillRounds bounds the hunt for processes that fork, or that no signal can end.
const maxKillRounds = 20

// kill kills the processes whose origin is selected. Survivors are left to the rank's keeper.
func (c *children) kill(selects func(step int) bool) {
	for round := 0; round < maxKillRounds && c.signal(selects, syscall.SIGKILL) > 0; round++ {
		time.Sleep(pollInterval)
	}
}

// originOf returns the step of a child, which may be an orphan.
func (c *children) originOf(pid int) int {
	group, _ := unix.Getpgid(pid)
	c.mu.Lock()
	step, isTask := c.steps[pid]
	if !isTask {
		step, isTask = c.steps[group]
	}
	isScript := !isTask && c.running[pid] != nil
	c.mu.Unlock()
	if isTask {
		return step
	}
	if isScript {
		return noStep
	}
	variables, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	// A NUL ends each variable. With one more in front, the search also finds the first variable.
	_, value, _ := bytes.Cut(append([]byte{0}, variables...), []byte("\x00"+stepVariable+"="))
	if _, err := fmt.Sscanf(string(value), "%d", &step); err != nil {
		return noStep
	}
	return step
}

func anyOrigin(int) bool { return true }

func anyStep(step int) bool { return step != noStep }
