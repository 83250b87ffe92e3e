package batchnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/peer"
	"muster/cmd/internal/sys/proc"
)

// ErrNoJob means that this process does not run below a node.
var ErrNoJob = errors.New("this is not a job of 'muster sbatch'")

// ErrOtherJob means that --jobid is not the job of this process, so the step needs a Visit.
var ErrOtherJob = errors.New("that is another job")

// ErrLost is in the error of a step whose visit has ended before its last output and its exits.
var ErrLost = errors.New("lost")

// Ulimits are the umask and the limits that tasks get.
type Ulimits = proc.Ulimits

// Step is a call of srun.
type Step struct {
	// Given has the options: first from environment variables, then from the command line.
	Given   slurm.Settings
	Command []string
	Env     []string
	Dir     string
	Ulimits *Ulimits
	// Visit is nil inside the job. Otherwise Env has only the variables that may travel.
	Visit *Visit

	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Terminal       Terminal // nil unless Stdin is one
}

// srun is the state of one call of Step.Run.
type srun struct {
	Step
	socket  string
	job     *job
	plan    plan
	policy  policy
	mpi     mpiOptions
	dir     string
	head    *stream
	grant   *grant
	parts   []*remotePart
	streams streams
	window  *Window // nil unless task 0 gets a terminal
	// isCutOff means that the visit has ended before the tasks.
	isCutOff bool

	// container is nil unless the step has its own. workdir is the value of --container-workdir.
	container *stepContainer
	workdir   string

	stdin          io.Reader
	stdout, stderr io.Writer
	closers        []func() // of the output files that srun has opened
	writing        sync.Mutex
	hasLostOutput  bool // a write to a stream that the script has redirected has failed
}

// remotePart is a part as srun sees it.
type remotePart struct {
	node   int // the node's index in the job
	tasks  []task
	stream *stream
	taken  chan struct{} // gets each InputTaken, and is closed with the stream
}

// Run runs the step, and returns the exit code of srun. ctx only ends the wait for room.
func (step Step) Run(ctx context.Context) (code int, err error) {
	s := &srun{Step: step, socket: variablesOf(step.Env)[slurm.NodeVariable]}
	code, err = s.run(ctx)
	isUnfinished := err != nil || s.isCutOff
	if loss := s.Visit.loss(); loss != nil && isUnfinished {
		return 0, fmt.Errorf("the step in job %s is %w: %w", s.Visit.job.Names.JobID, ErrLost, loss)
	}
	return code, err
}

func (s *srun) run(ctx context.Context) (code int, err error) {
	stopWatching := context.AfterFunc(ctx, s.Visit.closeIfSilent)
	defer stopWatching()
	if err := s.prepare(); err != nil {
		return 0, err
	}
	s.plan.want.Parent = variablesOf(s.Env)[stepVariable]
	s.head, err = s.dial(message{Reserve: &s.plan.want})
	if err != nil {
		return 0, err
	}
	defer s.head.Close()
	if err := s.awaitGrant(ctx); err != nil {
		return 0, err
	}
	names := s.job.Names
	names.JobName = cmp.Or(s.Given.Value("job-name"), names.JobName)
	names.Step = strconv.Itoa(s.grant.Step)
	if err := s.openStreams(names); err != nil {
		return 0, err
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals,
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE)
	defer signal.Stop(signals)
	stopObeying := s.Visit.obeySignals()
	defer stopObeying()
	if err := ctx.Err(); err != nil { // a signal has arrived before Notify
		return 0, err
	}
	if err := s.launch(names.JobName); err != nil {
		return 0, err
	}
	followHead := sync.OnceFunc(s.followHead) // a second call waits for the first
	result := s.awaitContainers(signals)
	if result == nil { // no container has failed, so the tasks run
		stopWatching() // from now on a single Ctrl-C ends nothing
		giveBack := s.takeTerminal()
		go followHead()
		go s.feed() // forwards the standard input
		result = new(s.supervise(signals))
		giveBack()
	}
	isComplete := s.closeStreams()
	if !isComplete {
		result.Code = cmp.Or(result.Code, 1)
	}
	s.head.send(message{Ended: result})
	followHead()
	return result.Code, nil
}

// followHead prints why the job ends, if the head says so. It returns when the head has ended the
// stream, so that the script may go on.
func (s *srun) followHead() {
	for {
		m, _ := s.head.receive()
		if m.Error == "" {
			return
		}
		s.notef("error: %s", m.Error)
	}
}

// Cancel ends the job below whose node this process runs.
func Cancel() error {
	s, err := dial(os.Getenv(slurm.NodeVariable), message{Cancel: true})
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.receive(); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// dial sends a request to a node.
func dial(socket string, request message) (*stream, error) {
	if !strings.HasPrefix(socket, "@") {
		return nil, ErrNoJob
	}
	conn, err := net.Dial("unix", socket)
	for errors.Is(err, syscall.EAGAIN) { // thousands of steps may start at once
		time.Sleep(pollInterval)
		conn, err = net.Dial("unix", socket)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot reach the node of this job, which may have ended: %w", err)
	}
	// The request has the variables of the job, and anyone can take the name of a socket that is gone.
	if _, user, err := peer.Of(conn.(*net.UnixConn)); err != nil || int(user) != os.Geteuid() {
		_ = conn.Close()
		return nil, fmt.Errorf("%w: that job belongs to another user", slurm.ErrDenied)
	}
	s := &stream{Conn: conn}
	s.send(request)
	return s, nil
}

// dial sends a request to the node of this srun, which is the head for a visitor.
func (s *srun) dial(request message) (*stream, error) {
	if s.Visit != nil {
		return s.Visit.dial(request)
	}
	return dial(s.socket, request)
}

// describe fetches the job's description from the node.
func (s *srun) describe() (err error) {
	if s.Visit != nil {
		return s.describeFromOutside()
	}
	s.dir = s.Dir
	s.job, err = askForJob(s.dial, message{Describe: true})
	if err == nil && s.Given.Has("jobid") && !s.job.hasID(s.Given.Value("jobid")) {
		return ErrOtherJob
	}
	return err
}

// prepare reads the options, and plans the step.
func (s *srun) prepare() (err error) {
	if err := s.describe(); err != nil {
		return err
	}
	if err := s.readTerminal(); err != nil {
		return err
	}
	if s.Given.Has("chdir") {
		s.dir = pathIn(s.dir, s.Given.Value("chdir"))
	}
	s.plan, err = planStep(s.Given, s.job)
	if err != nil {
		return err
	}
	isInStep := variablesOf(s.Env)[stepVariable] != "" // it would wait for its own caller
	if s.Visit == nil && !isInStep {
		s.plan.holdCPUs(s.Given, s.job)
	}
	s.policy, err = readPolicy(s.Given)
	if err != nil {
		return err
	}
	for _, note := range s.plan.notes {
		s.notef("%s", note)
	}
	if err := s.readContainer(); err != nil {
		return err
	}
	return s.readMPI()
}

func (s *srun) readMPI() error {
	setting, _ := s.Given.Last("mpi")
	switch kind := setting.Value; {
	case strings.HasPrefix(kind, "pmix"):
		s.notef("Muster has no PMIx, so the tasks get PMI, which MPICH and its relatives use; %s", openMPIRemedy)
		s.mpi.Always = true
	case kind == "pmi2" || kind == "pmi":
		s.mpi.Always = true
	case kind == "none":
		s.mpi.Never = true
	case kind != "":
		return setting.Errorf("give none or pmi2; %s", openMPIRemedy)
	}
	return nil
}

func (s *srun) awaitGrant(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = s.head.Close() })()
	for s.grant == nil {
		m, err := s.head.receive()
		if err != nil {
			return err
		}
		s.grant = m.Grant
		if m.Waits && !s.Given.Has("quiet") {
			s.notef("Job %s step creation temporarily disabled, retrying (Requested nodes are busy)", s.job.Names.JobID)
			s.notef("to run it beside the other steps, add --overlap")
		}
	}
	isForeign := func(node int) bool { return !s.job.hasNode(node) }
	size := len(s.plan.tasks)
	if len(s.grant.Nodes) != size || len(s.grant.GPUs) != size || slices.ContainsFunc(s.grant.Nodes, isForeign) {
		return errors.New("the first node of the job has granted other nodes than the step needs")
	}
	return nil
}

// launch sends each node its part.
func (s *srun) launch(jobName string) error {
	var nodes []Node
	for _, node := range s.grant.Nodes {
		nodes = append(nodes, s.job.Nodes[node])
	}
	if err := s.checkImageSupport(nodes); err != nil {
		return err
	}
	l := launch{
		Step: s.grant.Step, JobName: jobName, Size: s.plan.taskCount(), Command: s.Command, Dir: []byte(s.dir),
		Env: s.variableChanges(nodes), Dirs: s.job.Dirs, Ulimits: s.Ulimits, Streams: s.streams, MPI: s.mpi,
		Container: s.container, Workdir: s.workdir, Landing: s.job.landingOfStep(s.dir),
		Window: s.window, IsBesideScript: s.grant.IsBesideScript, BindsCPUs: s.plan.bindsCPUs,
	}
	l.MPI.Name = fmt.Sprintf("muster_%s_%d_%d", s.job.Names.JobID, s.job.Attempt, l.Step)
	l.MPI.Mapping = processMapping(s.plan.tasks, s.plan.isCyclic)
	for i, node := range nodes {
		gpus := s.plan.gpusOn(node, s.grant.GPUs[i])
		l.To = s.grant.Nodes[i]
		l.NodeID = i
		l.Tasks = s.plan.tasksOf(i, gpus)
		l.CPUs = cmp.Or(s.plan.want.Shares[i].CPUs, node.Room.CPUs)
		l.GPUs = len(gpus)
		if slices.ContainsFunc(gpus, s.grant.GPUsOut[l.To].has) {
			s.notef("warning: a GPU of this step on %s is out of service; ask for fewer GPUs, or see 'muster hosts %[1]s'", node.Name)
		}
		s.plan.reportBinding(s.Stderr, l.Tasks, gpus)
		stream, err := s.dial(message{Launch: &l})
		if err != nil {
			return err // the end of this process ends the other parts
		}
		s.parts = append(s.parts, &remotePart{node: l.To, tasks: l.Tasks, stream: stream, taken: make(chan struct{}, 1)})
	}
	return nil
}

// variableChanges returns how the variables of the tasks differ from those of their nodes.
func (s *srun) variableChanges(nodes []Node) changes {
	own := variablesOf(s.Env)
	export := slurm.ParseExport(s.Given.Value("export"), own.lookUp)
	if export.All { // the job's --export=ALL,X=1 must not undo what the script has changed since
		maps.DeleteFunc(export.Named, func(name, _ string) bool {
			_, isSet := own[name]
			return isSet
		})
	}
	ownNode := s.job.Nodes[s.job.Names.NodeID]
	maps.Copy(export.Named, s.plan.variables(s.Given, s.grant.Step, nodes, ownNode))
	c := changesFor(own, variablesOf(s.job.Env), export)
	c.Export = s.Given.Value("export")
	return c
}
