package batchnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/slurm"
)

const (
	// patience is how long the head waits for the cluster to stop an attempt that cannot go on. If it
	// exits first, the cluster can still find that a lost host was the cause.
	patience = 2 * time.Minute
	// lookupTimeout bounds the check of all the nodes' names.
	lookupTimeout = 2 * time.Second
	// maxLookups is how many names are resolved at once.
	maxLookups = 32
)

// head is the node of rank 0. It also runs the script, and assigns nodes to steps.
type head struct {
	*node
	closestGPUs ClosestGPUs
	output      *scriptOutput
	room        *room
	pins        sync.Map // the look-up of each image's digest, by name; see pinOnce
	// visitingSteps counts the steps of visitors that do not have their end yet.
	visitingSteps atomic.Int64
	held          heldJob // only for an allocation
	// stepsFromOutside has the numbers, as texts, of those and of the steps that their tasks start.
	stepsFromOutside sync.Map

	// Only the goroutine of runHead uses these.
	hasAnnounced bool
	blamed       *failure // the failure for which a worker was told to exit

	mu       sync.Mutex
	lost     string // the first node that a step has lost
	gaveUp   string // why the head has ended the script
	failures []failure

	lastWaitingReport time.Time
}

// runHead runs the script, and ends the job after it.
func (n *node) runHead(command []string, closest ClosestGPUs) Ending {
	h := &head{node: n, closestGPUs: closest}
	n.head = h
	output, err := n.openScriptOutput()
	if err != nil {
		return failedEnding(err)
	}
	h.output = output
	defer output.close()
	defer h.explainLateStop()
	status, err := h.runScript(command)
	if err != nil && n.stopped.Err() != nil {
		return stoppedEnding
	}
	if err != nil {
		output.notef("%v", err)
		return Ending{Status: Status{Code: cmp.Or(errnoOf(err), 1)}, Failure: err.Error()}
	}
	h.awaitStopIfLost()
	graceEnds := time.Now().Add(h.cfg.Grace)
	h.endEverywhere()
	h.endAll()
	h.awaitVisitors(graceEnds.Add(lastWords))
	return h.endingAfter(status)
}

// runScript gathers the nodes, and returns when the script has ended.
func (h *head) runScript(command []string) (Status, error) {
	nodes, links, err := gather(h.stopped, h.cfg, func(ranks []int) {
		h.output.notef("the script waits for the ranks %v to connect to %s; "+
			"they may not have started yet, or a firewall may be in the way", ranks, h.cfg.Head)
	})
	if err != nil {
		return Status{}, fmt.Errorf("%v", err) // %v hides the errno, which must not become the exit code
	}
	h.links = links
	h.room = newRoom(nodes, h.closestGPUs)
	for i := range nodes { // only the room needs them, and each worker and each srun gets this list
		nodes[i].GPUPositions = nil
	}
	if err := h.open(nodes); err != nil {
		return Status{}, fmt.Errorf("%v", err)
	}
	h.tellWorkers(message{Welcome: nodes})
	for rank := 1; rank < len(links); rank++ {
		go h.followWorker(rank)
	}
	go func() {
		for out := range h.gpusOut {
			h.room.setGPUsOut(0, out)
		}
	}()
	if h.batch.IsAllocation {
		return h.awaitRelease(), nil
	}
	if h.batch.NamesHosts {
		h.checkNames()
	}
	h.duty.noteScript(true)
	defer h.duty.noteScript(false)
	ended, err := h.startScript(command)
	if err != nil {
		return Status{}, err
	}
	defer h.script.Store(0)
	close(h.gathered)
	return h.awaitScript(ended), nil
}

// awaitScript returns the status of the script. If a stop comes first, it ends all tasks.
func (h *head) awaitScript(ended <-chan Status) Status {
	for {
		select {
		case s := <-h.missedWarnings:
			h.noteMissedWarning(s)
		case finding := <-h.hangs:
			h.noteHang(finding)
		case status := <-ended:
			if h.stopped.Err() != nil {
				h.announceStop()
			} else {
				h.noteFatalWarning(status)
			}
			return status
		case <-h.stopped.Done():
			h.announceStop()
			h.endEverywhere() // the cluster may not know of this stop yet, as when an agent shuts down
			return <-ended
		}
	}
}

func (h *head) startScript(command []string) (<-chan Status, error) {
	input, err := os.Open(cmp.Or(h.job.Names.Expand(h.batch.Input), os.DevNull))
	if err != nil {
		return nil, fmt.Errorf("cannot read the file of --input: %v", err)
	}
	defer input.Close()
	script, err := h.scriptProcess(command)
	if err != nil {
		return nil, fmt.Errorf("cannot run the script in its image: %w", err)
	}
	script.files = []*os.File{input, h.output.stdout, h.output.stderr}
	h.partsMu.Lock()
	defer h.partsMu.Unlock() // so that a stop either prevents the script, or reaches it
	if err := h.ending.Err(); err != nil {
		return nil, err
	}
	pid, ended, err := h.children.start(script)
	if errors.Is(err, syscall.ENOENT) {
		return nil, fmt.Errorf("bad interpreter: %s lacks the program in the first line of the script: %w", h.cfg.Own.Name, err)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot run the script: %w", err)
	}
	h.script.Store(int64(pid))
	return ended, nil
}

func (h *head) scriptProcess(command []string) (process, error) {
	env := h.scriptVariables()
	script := process{path: command[0], args: command, step: noStep}
	if h.jobContainer != nil {
		script.dir = h.directoryOfScript()
		env["PWD"] = script.dir
		h.noteVariables(env)
	}
	script.env = env.list()
	return h.jobContainer.enter(script)
}

// checkNames warns of nodes that a script cannot reach by their names.
func (h *head) checkNames() {
	ctx, cancel := context.WithTimeout(h.stopped, lookupTimeout)
	defer cancel()
	unknown := make([]string, len(h.job.Nodes))
	var lookups errgroup.Group
	lookups.SetLimit(maxLookups)
	for i, node := range h.job.Nodes {
		lookups.Go(func() error {
			if !resolves(ctx, node.Name) {
				unknown[i] = node.Name
			}
			return nil
		})
	}
	_ = lookups.Wait() // none fails
	first := slices.IndexFunc(unknown, func(name string) bool { return name != "" })
	if first < 0 {
		return
	}
	example := h.job.Nodes[first]
	unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == "" })
	h.output.notef("warning: in SLURM_JOB_NODELIST, %s does not resolve on %s, so no program can connect by that name: "+
		"add a line such as '%s %s' to /etc/hosts of each host, or start the agent with a --machine that resolves",
		slurm.FoldHosts(unknown), h.cfg.Own.Name, example.Address, example.Name)
}

// resolves is false only if a name is surely unknown, or no name server can be reached at all.
func resolves(ctx context.Context, name string) bool {
	_, err := net.DefaultResolver.LookupHost(ctx, name)
	return err == nil || ctx.Err() != nil
}

// followWorker takes the messages of a worker until its link ends.
func (h *head) followWorker(rank int) {
	for {
		m, err := h.links[rank].control.receive()
		if err != nil {
			return
		}
		if m.GPUsOut != nil {
			h.room.setGPUsOut(rank, *m.GPUsOut)
		}
		if m.TasksReport {
			h.duty.noteReportOfWorker()
		}
	}
}

func (h *head) tellWorkers(m message) {
	for _, l := range h.links[1:] {
		go l.control.send(m) // a frozen worker must not block the others
	}
}

// endEverywhere ends the tasks of all nodes, and the processes of this one.
func (h *head) endEverywhere() {
	h.terminate()
	h.tellWorkers(message{Terminate: true})
	for _, l := range h.links[1:] {
		l.dropIfSilent()
	}
}

// giveUp ends the script and all tasks, and records why as the failure of the job.
func (h *head) giveUp(why string) {
	h.mu.Lock()
	isFirstCause := h.gaveUp == "" && h.stopped.Err() == nil
	h.gaveUp = cmp.Or(h.gaveUp, why)
	h.mu.Unlock()
	if isFirstCause {
		h.noteCancellation(why)
	}
	h.endEverywhere()
	go h.endAll()
}

// noteLoss records the first lost node, and gives up after patience unless the job ends first.
func (h *head) noteLoss(node string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.lost == "" && h.ending.Err() == nil {
		h.lost = node
		time.AfterFunc(patience, func() {
			h.giveUp("it has lost its connection to " + node + "; check the network between the hosts")
		})
	}
}

// awaitStopIfLost blocks until the job ends if a step has lost a node, so the job cannot succeed.
func (h *head) awaitStopIfLost() {
	h.mu.Lock()
	isLost := h.lost != ""
	h.mu.Unlock()
	if isLost {
		<-h.ending.Done()
	}
}

// awaitSignalIfEnding returns when the script of a job that is ending has had its stop signal. If
// srun returned earlier, the script would run its next lines, which may delete a checkpoint.
func (h *head) awaitSignalIfEnding() {
	if h.ending.Err() != nil {
		h.terminate() // blocks until the first call of terminate has sent the signal
	}
}

// serveStep holds the room of a step, and learns how the step has ended.
func (h *head) serveStep(s *stream, w want) {
	if s.isOfVisitor {
		h.visitingSteps.Add(1)
		defer h.visitingSteps.Add(-1)
	}
	fromSrun := make(chan message)
	stepCtx, cancel := context.WithCancel(h.ending)
	defer cancel()
	go func() {
		defer close(fromSrun)
		defer cancel()
		for m, err := s.receive(); err == nil; m, err = s.receive() {
			fromSrun <- m
		}
	}()
	defer func() {
		_ = s.Close()
		for range fromSrun { // lets the receiver end
		}
	}()
	g, release, err := h.room.reserve(stepCtx, w, func() { s.send(message{Waits: true}) })
	if err != nil {
		h.awaitSignalIfEnding()
		s.send(message{Error: fmt.Sprintf("Unable to create step for job %s: %v", h.cfg.JobID, err)})
		return
	}
	defer release()
	step := countedStep{total: &h.steps}
	step.setRunning(true)
	defer step.setRunning(false)
	began := time.Now()
	_, hasParentFromOutside := h.stepsFromOutside.Load(w.Parent)
	isFromOutside := s.isOfVisitor || hasParentFromOutside
	if isFromOutside {
		h.stepsFromOutside.Store(fmt.Sprint(g.Step), true)
		defer h.stepsFromOutside.Delete(fmt.Sprint(g.Step))
		g.IsBesideScript = h.script.Load() != 0
	}
	s.send(message{Grant: &g})
	if s.isOfVisitor {
		stop := h.tellOfEnd(s, g.Step)
		defer stop()
	}
	for m := range fromSrun {
		if m.Lost != "" {
			h.noteLoss(m.Lost)
		}
		if m.Start {
			step.setRunning(true)
		}
		if m.AwaitsImage {
			step.setRunning(false)
			h.reportWaitingEverywhere()
		}
		if m.Ended != nil {
			if !isFromOutside || h.batch.IsAllocation {
				h.noteOutcome(began, *m.Ended)
			}
			h.awaitStopIfLost()
			h.awaitSignalIfEnding()
			return
		}
	}
}

// reportWaitingEverywhere makes all nodes tell their agents that a step waits for an image, so the
// job does not count as hung. It limits the rate, since many steps may wait at once.
func (h *head) reportWaitingEverywhere() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.lastWaitingReport) >= waitingInterval/2 {
		h.lastWaitingReport = time.Now()
		h.tellWorkers(message{AwaitsImage: true})
		go h.reportWaiting()
	}
}
