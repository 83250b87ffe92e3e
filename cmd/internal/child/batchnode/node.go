package batchnode

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/peer"
	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
)

// node is the program of one rank.
type node struct {
	cfg      Config
	batch    slurm.Batch
	job      job
	children *children
	cpus     taskCPUs
	keeper   keeperChannel
	duty     *duty
	secrets  []string // the texts to mask
	// On the head, links has the link to each worker at its rank. A worker has one, to the head.
	links []*link
	head  *head // nil on a worker
	// gathered is closed when the head can serve steps.
	gathered chan struct{}
	guests   guests      // only on the head
	gpusOut  chan GPUSet // has the latest notice that the head's room lacks

	// hostEnv is job.Env without the image of the job.
	hostEnv      []string
	jobContainer *nodeContainer // nil if the job has no image
	slots        sync.Map       // each *containerSlot by its name

	// stopped is cancelled when the cluster stops this node. ending is cancelled then too, and also
	// when the script has exited or the head gives up.
	stopped, ending context.Context
	stopReason      atomic.Value // a string
	atTimeLimit     atomic.Bool
	// terminate cancels ending, and sends the stop signal to the node's processes. It acts once.
	terminate func()
	script    atomic.Int64 // the process id of the script while it runs, else 0
	parts     sync.WaitGroup
	partsMu   sync.Mutex // keeps a part or the script from starting once ending is cancelled

	// These are for the head's notes about the warning before the time limit.
	steps          atomic.Int64 // the steps that run on any node
	warning        atomic.Int64 // its signal, once it has come
	missedWarnings chan syscall.Signal

	hangs    chan string // findings, for the notes of the head
	lastHang string      // only receiveHang uses it
}

// An Ending is how a node exits.
type Ending struct {
	Status Status
	// Failure, if set, is reported as the cause of the job's end. Lines are the culprit's last output.
	Failure string
	Lines   []byte
}

// stoppedEnding is the exit of a node that has obeyed a stop.
var stoppedEnding = Ending{Status: Status{Code: signalExit + int(syscall.SIGTERM)}}

func failedEnding(err error) Ending { return Ending{Status: Status{Code: 1}, Failure: err.Error()} }

// errnoOf returns the errno in err, or 0. Slurm uses that number as the exit code.
func errnoOf(err error) int {
	errno, _ := errors.AsType[syscall.Errno](err)
	return int(errno)
}

// Run runs a node, and returns its exit code. command is the script with its arguments. The caller
// closes terminated at SIGTERM, so that a signal before the call is not lost.
func Run(terminated <-chan struct{}, command []string, closest ClosestGPUs) (code int, err error) {
	if len(command) == 2 && command[0] == pinArgument { // a child of the head that looks up an image
		return 0, runPin(command[1])
	}
	errorFile := os.Getenv(errorFileVariable)
	n, err := newNode(terminated)
	if err != nil {
		return 0, err
	}
	var end Ending
	if n.cfg.Rank == 0 {
		end = n.runHead(command, closest)
	} else {
		end = n.runWorker()
	}
	_, _ = os.Stdout.Write(end.Lines)
	if end.Failure != "" {
		text, _ := json.Marshal(map[string]string{"message": end.Failure}) // the form that keepers read
		if err := os.WriteFile(errorFile, text, 0o600); err != nil {
			fmt.Println("muster:", end.Failure)
		}
	}
	if s := end.Status.Signal; s != 0 { // die of the script's signal, as a shell, since Go would catch it
		_ = syscall.Exec("/bin/sh", []string{"sh", "-c", fmt.Sprintf("ulimit -c 0; kill -%d $$", s)}, nil)
	}
	return end.Status.ShellCode(), nil
}

func newNode(terminated <-chan struct{}) (n *node, err error) {
	n = &node{
		keeper:         takeChannel(),
		gathered:       make(chan struct{}),
		missedWarnings: make(chan syscall.Signal, 1),
		hangs:          make(chan string, 1),
		gpusOut:        make(chan GPUSet, 1),
	}
	n.cfg, err = takeConfig()
	if err != nil {
		return nil, err
	}
	n.batch, err = slurm.DecodeBatch(os.Getenv(slurm.BatchVariable))
	if err != nil {
		return nil, err
	}
	n.children, err = adoptOrphans()
	if err != nil {
		return nil, err
	}
	n.secrets = secretsIn(os.Environ(), n.cfg.Secrets)
	n.handleSignals(terminated)
	n.duty, err = newDuty(n.cfg.DutyFile, os.Getenv("MUSTER_PROGRESS"))
	if err != nil {
		fmt.Println("muster: warning: this node may count as hung while it has no tasks:", err)
	}
	if n.duty != nil {
		go n.duty.follow(n.ending)
	}
	return n, nil
}

// afterContinue is the pause between SIGCONT and the stop signal. Bash can miss the second of two
// trapped signals that arrive together.
const afterContinue = 50 * time.Millisecond

// handleSignals starts to follow the agent: Doorbell announces notices, and SIGTERM is a stop.
func (n *node) handleSignals(terminated <-chan struct{}) {
	var stop, end context.CancelFunc
	n.stopped, stop = context.WithCancel(context.Background())
	n.ending, end = context.WithCancel(context.Background())
	n.terminate = sync.OnceFunc(func() {
		n.partsMu.Lock()
		end()
		n.partsMu.Unlock()
		if n.children.signal(anyOrigin, syscall.SIGCONT) > 0 {
			time.Sleep(afterContinue)
			n.children.signal(anyOrigin, n.cfg.StopSignal)
		}
	})
	// Other signals are dropped. They must not be ignored, since the script would inherit that.
	signal.Notify(make(chan os.Signal, 1))
	doorbell, stops := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(doorbell, Doorbell)
	signal.Notify(stops, syscall.SIGTERM)
	go func() {
		<-terminated
		stops <- syscall.SIGTERM // a second one changes nothing
	}()
	go func() {
		in := inbox{path: n.cfg.Inbox}
		notices := func() []Notice { return append(in.next(), n.keeper.next()...) }
		n.obey(notices()) // notices may have arrived before Doorbell had a handler
		told := n.keeper.arrivals()
		for {
			select {
			case <-told:
				n.obey(notices())
			case <-doorbell:
				n.obey(notices())
			case <-stops:
				n.obey(notices())
				stop()
				n.terminate()
			}
		}
	}()
}

// obey records the reason of a stop, and sends signals to all processes, the steps or the script.
// It also lets visitors in.
func (n *node) obey(notices []Notice) {
	for _, notice := range notices {
		if notice.Warns {
			n.noteWarning(notice.Signal) // first, since the signal may end its receivers
		}
		if notice.Warns && n.batch.WarnsScript {
			notice.Scope = musterv1.SignalScope_SIGNAL_SCOPE_PROGRAM
		}
		switch script := int(n.script.Load()); {
		case notice.ExecHasEnded:
			n.guests.end(notice.Guest, notice.Exec)
		case notice.GPUsOut != nil:
			select {
			case <-n.gpusOut: // outdated
			default:
			}
			n.gpusOut <- *notice.GPUsOut
		case notice.Visitor != nil:
			go n.serveVisit(notice)
		case notice.Hang != "":
			n.receiveHang(notice.Hang)
		case notice.Signal == 0:
			n.atTimeLimit.Store(notice.AtTimeLimit)
			n.stopReason.Store(notice.Stop)
		case notice.Scope == musterv1.SignalScope_SIGNAL_SCOPE_ALL:
			n.children.signal(anyOrigin, notice.Signal)
		case notice.Scope != musterv1.SignalScope_SIGNAL_SCOPE_PROGRAM:
			n.children.signal(anyStep, notice.Signal)
		case script != 0:
			_ = syscall.Kill(script, notice.Signal)
		}
	}
}

// noteWarning records the warning before the time limit, and whether it has no receiver.
func (n *node) noteWarning(s syscall.Signal) {
	n.warning.Store(int64(s))
	hasReceiver := n.steps.Load() > 0
	if n.batch.WarnsScript {
		hasReceiver = n.script.Load() != 0
	}
	if hasReceiver {
		return
	}
	select {
	case n.missedWarnings <- s:
	default: // only the head takes them
	}
}

// open provides Slurm's commands, fills in n.job, and starts to serve srun and the other nodes.
func (n *node) open(nodes []Node) error {
	// That path is this very binary, even after an upgrade has replaced its file.
	commands, err := linkCommands(n.cfg.Dir, fmt.Sprintf("/proc/%d/exe", os.Getpid()))
	if err == nil && n.cfg.Container != nil {
		n.jobContainer, err = n.newContainer(*n.cfg.Container)
	}
	if err != nil {
		return fmt.Errorf("provide srun: %w", err)
	}
	// An abstract socket has no path that could be too long, or that a script could remove.
	address := "@muster-node-" + rand.Text()
	listener, err := net.Listen("unix", address)
	if err != nil {
		return fmt.Errorf("listen for srun: %w", err)
	}
	n.job = n.describe(nodes, commands, address)
	n.describeContainer()
	go acceptAll(listener, n.serveLocal)
	for _, l := range n.links {
		if l != nil {
			go n.serveLink(l)
		}
	}
	return nil
}

// commandsDir is the name of the directory with Slurm's commands.
const commandsDir = slurm.CommandsDir

// linkCommands returns a new directory in which Slurm's commands are links to a binary.
func linkCommands(parent, binary string) (string, error) {
	dir := filepath.Join(parent, commandsDir)
	err := os.Mkdir(dir, 0o700)
	for _, name := range slurm.Commands {
		err = errors.Join(err, os.Symlink(binary, filepath.Join(dir, name)))
	}
	return dir, err
}

// serveLocal serves a process of this job. Anyone on the machine can connect, and other jobs may
// even have the same Unix user.
func (n *node) serveLocal(conn net.Conn) {
	s := &stream{Conn: conn}
	pid, user, err := peer.Of(conn.(*net.UnixConn))
	if err != nil || int(user) != os.Geteuid() || !proc.IsDescendant(pid) {
		s.send(message{Error: "Access/permission denied: only the script of a job and its tasks may start steps in it"})
		_ = conn.Close()
		return
	}
	defer n.children.registerSrun(pid)()
	n.serve(s)
}

func (n *node) serveLink(l *link) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go n.serve(&stream{Conn: conn})
	}
}

// serve answers the request of a stream, or passes the stream on to the node that it is for.
func (n *node) serve(s *stream) {
	defer s.Close()
	request, err := s.receive()
	_, isLocal := s.Conn.(*net.UnixConn)
	to := 0 // the head, unless a launch names another node
	if request.Launch != nil {
		to = request.Launch.To
	}
	switch {
	case err != nil:
	case request.Describe:
		described := n.job
		described.Resumes = s.visitResumes
		s.send(message{Job: &described})
	case request.Visitor != nil && s.isOfVisitor:
		s.send(message{Job: n.head.describeTo(*request.Visitor)})
	case request.Holds && s.isOfVisitor:
		n.head.serveHold(s)
	case request.Pin != nil && (isLocal || s.isOfVisitor):
		s.send(message{Error: "only the nodes of a job may look up its images"})
	case to < 0 || to >= n.cfg.Nodes:
		s.send(message{Error: "the job has no such node"})
	case to != n.cfg.Rank:
		n.forward(s, request, to)
	case request.Launch != nil:
		n.runPart(s, request.Launch)
	case request.Reserve != nil:
		n.head.serveStep(s, *request.Reserve)
	case request.Pin != nil:
		s.send(n.head.pinOnce(*request.Pin))
	case request.Cancel:
		n.keeper.report(keeper.Report{Cancelled: true})
		n.head.giveUp(n.head.whyCancelled())
	}
}

// forward passes a stream on. If the link is broken, the stream ends, and srun notices that.
func (n *node) forward(s *stream, request message, to int) {
	if n.head == nil {
		to = 0 // a worker reaches all other nodes through the head
	}
	next, err := n.links[to].Open()
	if err != nil {
		return
	}
	(&stream{Conn: next}).send(request)
	splice(s.Conn, next)
}

// beginPart adds a part to n.parts. It returns false instead if the node is ending.
func (n *node) beginPart() bool {
	n.partsMu.Lock()
	defer n.partsMu.Unlock()
	if n.ending.Err() != nil {
		return false
	}
	n.parts.Add(1)
	return true
}

// endAll signals all processes of the node, and kills those that outlast the grace period. During a
// stop by the cluster it waits without a limit, since the keeper enforces the deadline.
func (n *node) endAll() {
	n.terminate()
	n.children.awaitNone(n.cfg.Grace)
	if n.stopped.Err() != nil {
		n.children.awaitNone(forever)
	}
	n.children.kill(anyOrigin)
}
