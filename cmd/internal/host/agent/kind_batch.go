package agent

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// batchKind is the kind of a world with Exec.Steps. The program of each rank is a node of package
// batchnode, which runs the script of the job or its tasks. The agent starts it, leaves notices in
// its inbox, and provides the containers of its steps (kind_batch_server.go).
type batchKind struct{}

const featureSteps = "steps"

// takePort takes a high port if several nodes must meet, so the usual port stays free for tasks.
func (batchKind) takePort(ports *machine.Ports, order *musterv1.SpawnOrder) (uint32, error) {
	if order.GetPlaces() > 1 {
		return ports.TakeHighest(machine.GenerationOf(order), order.GetAttempt())
	}
	return ports.Take(machine.GenerationOf(order), order.GetAttempt())
}

func (batchKind) room(order *musterv1.SpawnOrder) *musterv1.Resources { return order.GetResources() }

func (batchKind) isPlaceholder(order *musterv1.SpawnOrder) bool { return order.GetProc().GetRank() > 0 }

// startsInContainer is false, since each step may have another image. The node starts its script
// and its tasks inside.
func (batchKind) startsInContainer() bool { return false }

// setProgram wraps the script in a batch node. The node sends the user's stop signal and serves
// PMI, so the keeper does neither.
func (batchKind) setProgram(s *rankStart) error {
	spec := &s.spec
	muster, err := musterFor(s.agent.machine, *spec, s.progress)
	if err != nil {
		return fmt.Errorf("prepare the rank for a batch script: %w", err)
	}
	cfg := nodeConfig(s)
	s.agent.describeVisits(&cfg, s.order)
	if err := s.agent.describeImages(&cfg, s.order, s.progress); err != nil {
		return fmt.Errorf("prepare the rank for a batch script: %w", err)
	}
	spec.Args = append([]string{batchnode.Command, spec.Program}, spec.Args...)
	spec.Program = muster
	spec.Env = append(rankenv.Delete(spec.Env, batchnode.ConfigVariable), cfg.Variable())
	spec.StopSignal = syscall.SIGTERM
	spec.SignalGroup, spec.SignalsPassShells = false, false
	spec.MPI = nil
	spec.Channel = true
	batch, _ := batchOf(s.order.GetExec())
	if batch.IsAllocation { // no script needs the directory, and each step says if it lacks its own
		spec.SpareDirectory = "/tmp"
	}
	return nil
}

// signal reaches the node itself.
func (batchKind) signal(r *run, s syscall.Signal) { r.program.Signal(s) }

func (batchKind) signalScope(r *run, s syscall.Signal, scope musterv1.SignalScope) {
	tellNode(r, batchnode.Notice{Signal: s, Scope: scope})
}

func (batchKind) warn(r *run, s syscall.Signal) {
	tellNode(r, batchnode.Notice{Signal: s, Warns: true})
}

func (batchKind) announceStop(r *run, reason string) {
	r.program.Explain(reason) // the keeper writes it if the node is killed first
	tellNode(r, batchnode.Notice{Stop: reason, AtTimeLimit: r.rank.StopOrder().GetAtTimeLimit()})
}

// orderSuspects moves the node from the front to the end, since its state explains no hang.
func (batchKind) orderSuspects(pids []int) []int {
	if len(pids) == 0 {
		return pids
	}
	return append(slices.Clone(pids[1:]), pids[0])
}

// exit uses the text in a node's error file as its Failure, such as "task 3 of step 0 exited with
// code 7". It skips the codes 126 and 127, where a Failure would mean that no program has run.
func (batchKind) exit(status keeper.Status) keeper.Status {
	meansUnstarted := status.Code == keeper.CodeCannotRun || status.Code == keeper.CodeNotFound
	hasOwnText := status.Code != 0 || status.ByCaller
	if status.Failure == "" && hasOwnText && !meansUnstarted {
		status.Failure = status.Error
		status.Error = ""
	}
	if saysCancelled(status) {
		status.Cancelled = true
	}
	return status
}

// isBatchNode reports whether the program of an order may call the agent for containers.
func isBatchNode(order *musterv1.SpawnOrder) bool { return kindOf(order) == batchKind{} }

// nodeConfig describes the job to its node, except for the images of its steps.
func nodeConfig(s *rankStart) batchnode.Config {
	a, spec, order, progress := s.agent, &s.spec, s.order, s.progress
	const milli, megabyte = 1000, 1 << 20
	room := slurm.Share{
		CPUs:   max(int(order.GetResources().GetMilliCpus()/milli), 1),
		GPUs:   len(order.GetDevices()),
		Memory: int(order.GetResources().GetMemoryBytes() / megabyte),
	}
	cfg := batchnode.Config{
		JobID:      strconv.FormatUint(order.GetGeneration(), 10),
		Attempt:    int(max(order.GetAttempt(), 1)),
		Rank:       int(order.GetProc().GetRank()),
		Nodes:      int(order.GetWorldSize()),
		Own:        batchnode.Node{Name: a.cfg.Name, Address: a.cfg.Advertise, Room: room},
		CPUs:       s.cpus,
		Head:       net.JoinHostPort(order.GetMasterAddress(), fmt.Sprint(order.GetMasterPort())),
		Key:        order.GetAttemptKey(),
		Dir:        filepath.Dir(progress),
		Inbox:      inboxOf(progress),
		StopSignal: spec.StopSignal,
		Grace:      spec.Grace,
		TimeLeftNs: order.TimeLeftNs,
		Rates:      order.GetResources().GetNodeRates(),
		Container:  s.container,
		Secrets:    rankenv.SecretNames(order.GetExec()),
	}
	cfg.Own.GPUPositions = a.positionsOf(order.GetDevices())
	cfg.Own.Partition = a.cfg.Labels[slurm.PartitionLabel]
	if order.GetHang() != nil {
		cfg.DutyFile = dutyFileOf(progress)
	}
	if replica := order.GetReplica(); replica.GetIsTask() {
		cfg.ArrayJobID, cfg.ArrayTaskID = fmt.Sprint(replica.Generation), fmt.Sprint(replica.Number)
	} else if replica != nil {
		cfg.JobID = fmt.Sprint(replica.Generation)
	}
	return cfg
}

func inboxOf(progress string) string { return filepath.Join(agentsDir(progress), "inbox") }

// tellNode leaves a notice for the node of a run. It prefers the inbox, which nodes of all releases
// read. On a full disk the notice goes through the keeper.
func tellNode(r *run, notice batchnode.Notice) {
	err := r.machine().AppendPublic(inboxOf(r.progress.path), notice.Line())
	if err != nil {
		r.log.Warn("the inbox of a batch job takes no notice; a job that an older release has started misses it", "error", err)
		r.program.Tell(notice.Line())
	}
	if notice.Signal != 0 || notice.Hang != "" {
		r.program.Signal(batchnode.Doorbell) // makes the node read its inbox
	}
}
