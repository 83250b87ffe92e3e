package batchnode

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/proc"
	"muster/transport/image"
)

// A stream consists of frames: one byte for the kind, four for the length, and the content.

type frameKind byte

const (
	frameMessage frameKind = iota // a message in JSON
	frameStdin
	frameStdout
	frameStderr
)

const (
	headerBytes = 5
	// maxFrame leaves room for the longest command line, and for the keys of a large MPI program.
	maxFrame = 64 << 20
)

// A message has exactly one field set. The comment beside a field names its sender.
type message struct {
	// Between a worker and the head, on their first stream.
	Hello       *hello  `json:",omitempty"` // worker
	Welcome     []Node  `json:",omitempty"` // head
	Terminate   bool    `json:",omitempty"` // head: the script has ended
	Blame       *Ending `json:",omitempty"` // head: exit with this Ending, since a task there failed the job
	TasksReport bool    `json:",omitempty"` // worker: its tasks have begun to report progress
	GPUsOut     *GPUSet `json:",omitempty"` // worker: as in a Notice

	// On a stream of their own, see pins.go.
	Pin    *pinRequest   `json:",omitempty"` // worker
	Pinned *image.Pinned `json:",omitempty"` // head

	// The requests with which a stream of srun begins.
	Describe bool    `json:",omitempty"`
	Reserve  *want   `json:",omitempty"`
	Launch   *launch `json:",omitempty"`
	Cancel   bool    `json:",omitempty"` // the job asks for its own end
	// Visitor replaces Describe for a step from outside.
	Visitor *visitor `json:",omitempty"`

	// Error is the last message of a node that refuses a request.
	Error string `json:",omitempty"`
	Job   *job   `json:",omitempty"` // node, after Describe

	// On a stream of their own, see hold.go.
	Holds   bool     `json:",omitempty"` // both
	Release *release `json:",omitempty"` // the caller

	// After Reserve.
	Waits bool     `json:",omitempty"` // head: other steps have the room
	Grant *grant   `json:",omitempty"` // head
	Lost  string   `json:",omitempty"` // srun: this node has left the step
	Ended *outcome `json:",omitempty"` // srun; the head then ends the stream
	// AwaitsImage is repeated by srun, and the head passes it on to the workers.
	AwaitsImage bool `json:",omitempty"`

	// After a Launch with a Container, before all others.
	Ready bool `json:",omitempty"` // node: it has the container
	Start bool `json:",omitempty"` // srun: all nodes are ready

	// After Launch.
	Signal     syscall.Signal `json:",omitempty"` // srun
	Window     *Window        `json:",omitempty"` // srun: its terminal has a new size
	InputEnds  bool           `json:",omitempty"` // srun
	InputTaken bool           `json:",omitempty"` // node: the next frame of input may follow
	Barrier    *barrier       `json:",omitempty"` // both, see pmi.go
	Exit       *exit          `json:",omitempty"` // node
	Done       *done          `json:",omitempty"` // node: all its tasks and their output have ended
}

type hello struct {
	Rank int
	Node Node
}

// job is what a node knows of its job.
type job struct {
	// Names has this node's values for file name patterns. Its Step is empty.
	Names   slurm.Names
	Attempt int
	Nodes   []Node
	// GPUs is how many GPUs the job has requested on each node.
	GPUs int
	// TaskCPUs is how many processors a task holds in a step that is not exact; 0 = none.
	TaskCPUs int `json:",omitempty"`
	Grace    time.Duration
	// Env is the job's environment on this node. Dirs are its directory with srun, TMPDIR and upload.
	Env  keeper.Strings
	Dirs []string
	// Container has the job's options --container-*. Its Image may also come from a #MUSTER line.
	Container slurm.Container `json:",omitzero"`
	// Secrets is Config.Secrets. OutputPipes has the pipeID of the script's outputs, on the head.
	Secrets     []string `json:",omitempty"`
	OutputPipes []uint64 `json:",omitempty"`
	// Upload is this node's copy of the upload, if the job has one.
	Upload, SubmitDir string `json:",omitempty"`
	// StartInImage is where the script starts in the job's container, if the node runs in Upload.
	StartInImage string `json:",omitempty"`
	// Visitor answers the request of that name with its counterpart on the head.
	Visitor visitor `json:",omitzero"`
	// Resumes answers Describe: the head keeps this visit when its exec breaks.
	Resumes bool `json:",omitempty"`
}

// visitor has the variables and the working directory of an srun outside the job.
type visitor struct {
	Env keeper.Strings
	Dir []byte
}

// want asks for the nodes of a step. A node is its index in the job.
type want struct {
	// Shares has an element for each node of the step, the greatest first.
	Shares []slurm.Share
	// The step gets all Required nodes, and the head chooses the rest from Candidates.
	Required, Candidates []int
	// Overlaps means that the step neither holds its Shares nor waits for them.
	Overlaps bool
	// CPUs has the processors that a step which is not exact holds on each of its nodes, or is nil.
	CPUs []int `json:",omitempty"`
	// Parent is the number of the step whose task has called srun, if any.
	Parent string `json:",omitempty"`
}

// grant has the nodes of a step in the order of the job, and the indexes of their GPUs.
type grant struct {
	Step  int
	Nodes []int
	GPUs  [][]int
	// GPUsOut has the GPUs that are out of service, by the index of their node in the job.
	GPUsOut map[int]GPUSet `json:",omitempty"`
	// IsBesideScript means that the hang policy ignores the step, since it stems from a visitor.
	IsBesideScript bool `json:",omitempty"`
}

// launch is the part of a step on one node.
type launch struct {
	// To is the node's index in the job, and NodeID its index in the step.
	To, NodeID int
	Step       int
	JobName    string
	Tasks      []task
	// Size is the number of tasks on all nodes.
	Size    int
	Command keeper.Strings
	Dir     []byte
	Env     changes
	// Dirs is job.Dirs of the node on which srun runs.
	Dirs    []string
	Ulimits *proc.Ulimits
	// CPUs and GPUs are the step's share of the node.
	CPUs, GPUs int
	// BindsCPUs divides those CPUs among the tasks, see cpus.go.
	BindsCPUs bool `json:",omitempty"`
	Streams   streams
	MPI       mpiOptions
	// Container is nil unless the step has its own. Workdir replaces Dir inside any container.
	Container *stepContainer `json:",omitempty"`
	Workdir   string         `json:",omitempty"`
	// Landing is the counterpart of Dir.
	Landing landing `json:",omitzero"`
	// Window is nil unless task 0 gets a terminal.
	Window *Window `json:",omitempty"`
	// IsBesideScript is that of the grant.
	IsBesideScript bool `json:",omitempty"`
}

// task is a process of a step. GPUs has indexes into the job's list of GPUs on the task's node.
type task struct {
	ID   int
	GPUs []int
}

// exit is the end of a task.
type exit struct {
	Task   int
	Status Status
	// Aborts means that the other tasks would wait for this one, see pmi.go.
	Aborts bool `json:",omitempty"`
	// Stopped means that its node was ending.
	Stopped bool `json:",omitempty"`
}

// done has the last lines of the first task that has failed on a node.
type done struct{ Lines []byte }

// outcome is the end of a step.
type outcome struct {
	Code int
	// Culprit is nil unless a task has failed by itself.
	Culprit *culprit
}

// culprit is the first task of a step that has failed.
type culprit struct {
	Node int
	// Text is like "task 3 of step 0 exited with code 7".
	Text  string
	Lines []byte
	// Ago is the time since the failure.
	Ago time.Duration
}

// Status is how a process has ended.
type Status struct {
	Code   int            `json:",omitempty"`
	Signal syscall.Signal `json:",omitempty"`
}

func (s Status) isSuccess() bool { return s == Status{} }

// signalExit plus the number of a signal is the exit code that shells report for it.
const signalExit = 128

// ShellCode returns the status as a shell reports it.
func (s Status) ShellCode() int {
	if s.Signal != 0 {
		return signalExit + int(s.Signal)
	}
	return s.Code
}

// stream sends and receives frames. Any goroutine may send, and one at a time may receive.
type stream struct {
	net.Conn
	sending sync.Mutex
	buffer  []byte // of the last frame

	// These are only set on the head.
	isOfVisitor, visitResumes bool
}

func (s *stream) sendFrame(kind frameKind, content []byte) error {
	header := binary.BigEndian.AppendUint32([]byte{byte(kind)}, uint32(len(content)))
	s.sending.Lock()
	defer s.sending.Unlock()
	_, err := s.Write(append(header, content...))
	return err
}

// send sends a message. It ignores errors, since the next receive fails on a broken stream.
func (s *stream) send(m message) {
	text, _ := json.Marshal(m) // cannot fail
	_ = s.sendFrame(frameMessage, text)
}

// receiveFrame returns a message, or else content that is valid until the next call.
func (s *stream) receiveFrame() (kind frameKind, m message, content []byte, err error) {
	var header [headerBytes]byte
	if _, err := io.ReadFull(s, header[:]); err != nil {
		return 0, m, nil, err
	}
	kind = frameKind(header[0])
	size := int(binary.BigEndian.Uint32(header[1:]))
	if size > maxFrame {
		return 0, m, nil, fmt.Errorf("a frame has %d bytes", size)
	}
	if cap(s.buffer) < size {
		s.buffer = make([]byte, size)
	}
	content = s.buffer[:size]
	_, err = io.ReadFull(s, content)
	if err != nil || kind != frameMessage {
		return kind, m, content, err
	}
	err = json.Unmarshal(content, &m)
	return kind, m, nil, err
}

// receive returns the next message. If its field Error is set, that is also returned as an error.
func (s *stream) receive() (message, error) {
	_, m, _, err := s.receiveFrame()
	if err == nil && m.Error != "" {
		return m, errors.New(m.Error)
	}
	return m, err
}

// frameWriter sends what is written to it as frames of one kind.
type frameWriter struct {
	stream *stream
	kind   frameKind
}

// Write never fails. Output that has lost its reader must not hurt a task that is saving.
func (w frameWriter) Write(p []byte) (int, error) {
	_ = w.stream.sendFrame(w.kind, p)
	return len(p), nil
}

// splice connects two streams until both have ended.
func splice(a, b net.Conn) {
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
		_, _ = io.Copy(io.Discard, from) // else its sender would block
	}
	var other sync.WaitGroup
	other.Go(func() { pass(a, b) })
	pass(b, a)
	other.Wait()
}
