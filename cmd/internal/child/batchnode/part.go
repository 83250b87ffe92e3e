package batchnode

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// linger is how long leftover processes, such as tee, may still write after all tasks of a part
// have succeeded. Then they are killed.
const linger = 5 * time.Second

// savingPoll is how often a part looks for its processes while they obey a stop.
const savingPoll = 50 * time.Millisecond

// part is the tasks of a step on one node.
type part struct {
	*launch
	node   *node
	stream *stream
	paths  *strings.Replacer // maps the directories of srun's node to this node's
	dir    string            // the working directory on the host
	inside *nodeContainer    // nil if the tasks run on the host
	pmi    *pmiSpace         // nil if the tasks get no PMI
	// terminal is nil unless task 0 is here and has one.
	terminal *os.File

	files   map[string]*outputFile
	pids    []int
	inputs  []*os.File // the pipes to the tasks that read the input of srun
	readers []*os.File
	exits   sync.WaitGroup
	copies  sync.WaitGroup
	// failed has the last lines of the first task that has failed.
	failed atomic.Pointer[tail]
	// reporting serializes the reports of exits, so that srun and failed agree on the first failure.
	reporting sync.Mutex
}

// runPart runs a step's tasks on this node, until they have ended or srun has gone.
func (n *node) runPart(s *stream, l *launch) {
	if !n.beginPart() {
		return // to srun, this node is lost
	}
	defer n.parts.Done()
	p := &part{launch: l, node: n, stream: s, paths: localPaths(l.Dirs, n.job.Dirs), files: map[string]*outputFile{}}
	if len(p.Command) == 0 {
		return
	}
	for i, word := range p.Command {
		p.Command[i] = p.paths.Replace(word)
	}
	if !p.awaitContainer() {
		p.leaveContainer()
		return
	}
	p.noteVariables()
	p.dir = p.workingDirectory()
	p.offerPMI() // lets the tasks of an MPI program find each other
	tasksEnded := func() {}
	if !p.IsBesideScript {
		tasksEnded = n.duty.notePart(p.NodeID == 0)
	}
	for local := range p.Tasks {
		p.startTask(local)
	}
	if n.ending.Err() != nil { // the stop signal may have missed the tasks that started last
		n.children.signal(p.isOwn, n.cfg.StopSignal)
	}
	srunGone := make(chan struct{})
	go func() {
		defer close(srunGone)
		p.obey()
	}()
	p.exits.Wait()
	p.finish()
	tasksEnded()
	p.leaveContainer()
	var lines []byte
	if failed := p.failed.Load(); failed != nil {
		lines = failed.lines()
	}
	s.send(message{Done: &done{lines}})
	<-srunGone
}

func (p *part) isOwn(step int) bool { return step == p.Step }

// complain adds a line to the standard error of srun.
func (p *part) complain(format string, args ...any) {
	fmt.Fprintf(frameWriter{p.stream, frameStderr}, "srun: %s: %s\n", p.node.cfg.Own.Name, fmt.Sprintf(format, args...))
}

// workingDirectory returns srun's directory if this node can enter it, or else /tmp as Slurm does.
func (p *part) workingDirectory() string {
	dir := p.paths.Replace(string(p.Dir))
	err := unix.Access(dir+"/.", unix.X_OK) // "/." fails unless dir is a directory
	if err != nil && p.inside != nil {
		return "." // with a container, the host's directory only serves --output and the like
	}
	if err != nil {
		p.complain("error: couldn't chdir to %q: %v: going to /tmp instead", dir, err)
		return "/tmp"
	}
	return dir
}

// startTask starts p.Tasks[local], and reports its exit later. A failed start counts as an exit.
func (p *part) startTask(local int) {
	t := &runningTask{part: p, task: p.Tasks[local], tail: &tail{}, pmiEnded: make(chan pmiEnd, 1)}
	cpus := p.takeCPUs()
	ended, err := t.start(p.taskVariables(local), cpus)
	for _, file := range t.theirs {
		_ = file.Close()
	}
	if err != nil {
		p.node.cpus.release(cpus)
		p.complain("error: task %d: %v", t.ID, err)
		fmt.Fprintln(t.tail, err)
		t.report(exit{Status: Status{Code: cmp.Or(errnoOf(err), 1)}, Aborts: p.pmi != nil})
		return
	}
	p.exits.Go(func() {
		end := t.awaitExit(ended)
		p.node.cpus.release(cpus)
		t.report(end)
	})
}

// obey applies the input, signals and barriers that srun sends. When the stream ends, it kills the
// tasks, unless the node is ending and they have a grace period.
func (p *part) obey() {
	input := make(chan []byte, 1) // srun waits for InputTaken
	defer close(input)
	go p.feed(input)
	for {
		kind, m, content, err := p.stream.receiveFrame()
		switch {
		case err != nil:
			p.pmi.abandon()
			if p.node.ending.Err() == nil {
				p.node.children.kill(p.isOwn)
			}
			return
		case kind == frameStdin:
			input <- slices.Clone(content)
		case m.Window != nil:
			p.resize(*m.Window)
		case m.InputEnds:
			input <- nil
		case m.Signal == syscall.SIGKILL:
			p.node.children.kill(p.isOwn)
		case m.Signal != 0:
			p.node.children.signal(p.isOwn, m.Signal)
		case m.Barrier != nil && p.pmi != nil:
			p.pmi.leave(m.Barrier.Keys)
		}
	}
}

// feed writes each piece of input to all tasks that read it. nil ends the input.
func (p *part) feed(input <-chan []byte) {
	for piece := range input {
		for _, pipe := range p.inputs {
			if piece == nil {
				_ = pipe.Close()
			} else {
				_, _ = pipe.Write(piece) // a task may have closed it
			}
		}
		if piece != nil {
			p.stream.send(message{InputTaken: true})
		}
	}
}

// finish ends the processes that the tasks have left, and waits until all output is copied.
func (p *part) finish() {
	for _, pipe := range p.inputs {
		_ = pipe.Close()
	}
	children := p.node.children
	switch {
	case p.node.ending.Err() != nil: // a wrapper may have ended while its child saves
		const onlyCount syscall.Signal = 0
		for children.signal(p.isOwn, onlyCount) > 0 {
			time.Sleep(savingPoll)
		}
	case p.terminal != nil: // a person has left the shell, and waits for no background job
	case p.failed.Load() == nil:
		awaitAtMost(&p.copies, linger)
	}
	children.kill(p.isOwn)
	children.forget(p.pids)
	drain(p.readers, &p.copies)
	for _, f := range p.files {
		f.close()
	}
}

func awaitAtMost(group *sync.WaitGroup, timeout time.Duration) {
	over := make(chan struct{})
	go func() {
		group.Wait()
		close(over)
	}()
	select {
	case <-over:
	case <-time.After(timeout):
	}
}
