package batchnode

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/proc"
)

// exitDelay is how long the exit of a task waits for the end of its PMI dialogue. A failed task
// waits as long again for its output, which should precede the exit.
const exitDelay = 20 * time.Millisecond

// runningTask is a task of a part.
type runningTask struct {
	*part
	task
	tail     *tail
	theirs   []*os.File // the files that the task inherits, indexed by descriptor
	output   sync.WaitGroup
	pmiEnded chan pmiEnd
}

func (t *runningTask) start(env variables, cpus proc.CPUs) (<-chan Status, error) {
	if err := t.openFiles(); err != nil {
		return nil, err
	}
	env["PWD"] = t.directoryOfTasks()
	socket, err := t.givePMI(env) // nil without PMI
	if err != nil {
		return nil, err
	}
	child, err := t.inside.enter(t.processOfTask(env)) // changes nothing without a container
	if err != nil {
		_ = socket.Close()
		return nil, err
	}
	child.files = t.theirs
	child.cpus = cpus
	child.hasTerminal = t.hasTerminal()
	pid, ended, err := t.node.children.start(child)
	if err != nil {
		_ = socket.Close()
		return nil, fmt.Errorf("execve(): %s: %w", t.Command[0], err)
	}
	t.pids = append(t.pids, pid)
	go t.servePMI(socket, pid)
	return ended, nil
}

func (p *part) processOfTask(env variables) process {
	dir := p.directoryOfTasks()
	find := LookPath
	if p.inside != nil {
		find = p.inside.lookPath
	}
	path := find(p.Command[0], env["PATH"], dir)
	return process{path: path, args: p.Command, dir: dir, env: env.list(), ulimits: p.Ulimits, step: p.Step}
}

// LookPath finds a program in searchPath. Otherwise it returns name, which execve then seeks in the
// working directory, as under Slurm.
func LookPath(name, searchPath, workingDirectory string) string {
	if strings.Contains(name, "/") {
		return name
	}
	for _, dir := range filepath.SplitList(searchPath) {
		path := filepath.Join(dir, name)
		if !filepath.IsAbs(path) {
			path = filepath.Join(workingDirectory, path)
		}
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && unix.Access(path, unix.X_OK) == nil {
			return path
		}
	}
	return name
}

// openFiles provides the three standard files of the task.
func (t *runningTask) openFiles() error {
	if t.hasTerminal() {
		return t.openTerminal()
	}
	input, err := t.openInput()
	if err != nil {
		return err
	}
	t.theirs = append(t.theirs, input)
	stdout, err := t.pipeTo(t.Streams.Output, frameStdout)
	if err != nil {
		return err
	}
	t.theirs = append(t.theirs, stdout)
	stderr := stdout
	if !t.Streams.Together {
		stderr, err = t.pipeTo(t.Streams.Error, frameStderr)
		if err != nil {
			return err
		}
	}
	t.theirs = append(t.theirs, stderr)
	return nil
}

func (t *runningTask) openInput() (*os.File, error) {
	switch route := t.Streams.Input; {
	case route.isFileOfNode():
		file, err := os.Open(pathIn(t.dir, t.nameOf(route)))
		if err != nil {
			return nil, fmt.Errorf("cannot read the file of --input: %v", err)
		}
		return file, nil
	case !route.includes(t.ID):
		return os.Open(os.DevNull)
	}
	reader, writer, err := os.Pipe()
	if err == nil {
		t.inputs = append(t.inputs, writer)
	}
	return reader, err
}

// pipeTo returns the write end of a pipe, and copies its content to t.tail and the route's sink.
func (t *runningTask) pipeTo(route route, kind frameKind) (*os.File, error) {
	to, err := t.sinkOf(route, kind)
	if err != nil {
		return nil, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	t.copyOutput(reader, to, route.isFileOfNode() || t.Streams.masks(kind))
	return writer, nil
}

// copyOutput starts to copy an output of the task to t.tail and a sink.
func (t *runningTask) copyOutput(reader *os.File, to io.Writer, masksSecrets bool) {
	lines := &lineWriter{to: to}
	if t.Streams.Label {
		width := len(strconv.Itoa(t.Size - 1))
		lines.label = fmt.Sprintf("%*d: ", width, t.ID)
	}
	mayMix := t.Size > 1 && !t.Streams.Unbuffered
	if t.Streams.Label || mayMix {
		to = lines
	}
	var secrets []string
	if masksSecrets {
		secrets = t.node.secrets
	}
	toSink := keeper.NewRedactor(to, secrets)
	toTail := keeper.NewRedactor(t.tail, t.node.secrets) // before the tail cuts a secret in two
	t.readers = append(t.readers, reader)
	t.output.Add(1)
	t.copies.Go(func() {
		defer t.output.Done()
		copyAll(io.MultiWriter(toTail, toSink), reader)
		toTail.Flush()
		toSink.Flush()
		lines.pass(len(lines.partial)) // flushes an unfinished last line
	})
}

// sinkOf returns where a route sends this task's output: to srun, nowhere, or to a file.
func (t *runningTask) sinkOf(route route, kind frameKind) (io.Writer, error) {
	switch {
	case route.includes(t.ID):
		return frameWriter{t.stream, kind}, nil
	case !route.isFileOfNode():
		return io.Discard, nil
	}
	name := t.nameOf(route)
	path := pathIn(t.dir, name)
	if t.files[path] == nil {
		report := func(err error) { t.complain("error: %v", err) }
		file, err := t.Landing.open(t.dir, name, t.Streams.Append, umaskOf(t.Ulimits), report)
		if err != nil {
			return nil, err
		}
		t.files[path] = file
	}
	return t.files[path], nil
}

// nameOf returns the name of the file that a route means for this task.
func (t *runningTask) nameOf(r route) string {
	names := t.node.job.Names
	names.JobName = t.JobName
	names.Step = strconv.Itoa(t.Step)
	names.NodeID = t.NodeID
	names.Task = t.ID
	return names.Expand(t.paths.Replace(string(r)))
}

// pathIn returns the file that a path means in a directory. An empty one is that of this process.
func pathIn(dir, path string) string {
	if dir == "" || filepath.IsAbs(path) {
		return path
	}
	return dir + "/" + path // Join would resolve ".." without regard to links
}

func umaskOf(u *proc.Ulimits) uint32 {
	if u == nil || u.Umask == nil {
		return 0
	}
	return *u.Umask
}

// awaitExit returns the exit of the task. An MPI program also fails if it aborts, or if it exits
// between MPI_Init and MPI_Finalize.
func (t *runningTask) awaitExit(ended <-chan Status) exit {
	e := exit{Status: <-ended}
	var end pmiEnd
	select {
	case end = <-t.pmiEnded:
	case <-time.After(exitDelay): // the dialogue waits in a barrier, or a child has the task's socket
		end.Unfinished = t.pmi != nil && !e.Status.isSuccess()
	}
	if end.Code != 0 {
		e.Status = Status{Code: end.Code}
	}
	if end.Unfinished && e.Status.isSuccess() {
		e.Status = Status{Code: 1}
		end.Failure = "it exited without calling MPI_Finalize"
	}
	if !e.Status.isSuccess() {
		awaitAtMost(&t.output, exitDelay)
	}
	if end.Failure != "" {
		t.complain("error: task %d: %s", t.ID, end.Failure)
	}
	e.Aborts = end.Unfinished
	return e
}

func (t *runningTask) report(e exit) {
	e.Task = t.ID
	e.Stopped = t.node.ending.Err() != nil
	t.reporting.Lock()
	defer t.reporting.Unlock()
	if !e.Status.isSuccess() {
		t.failed.CompareAndSwap(nil, t.tail)
	}
	t.stream.send(message{Exit: &e})
}
