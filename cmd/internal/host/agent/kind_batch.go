package agent

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// In a world with Exec.Steps, the program of each rank is a node of package batchnode. That runs the
// script of the job or its tasks. The agent starts it, leaves notices in its inbox, and provides
// the containers of its steps.

const featureSteps = "steps"

// forSteps makes a rank the node of a batch job, if its world has steps. spec has the script.
// ofJob is the container of the job, or nil.
func (a *Agent) forSteps(spec *keeper.Spec, order *musterv1.SpawnOrder, ofJob *container.Info, progress string) error {
	if !order.GetExec().GetSteps() {
		return nil
	}
	muster, err := binaryFor(spec.User, progress)
	if err != nil {
		return fmt.Errorf("prepare the rank for a batch script: %w", err)
	}
	const milli, megabyte = 1000, 1 << 20
	room := slurm.Share{
		CPUs: max(int(order.GetResources().GetMilliCpus()/milli), 1), GPUs: len(order.GetDevices()),
		Memory: int(order.GetResources().GetMemoryBytes() / megabyte),
	}
	cfg := batchnode.Config{
		JobID: strconv.FormatUint(order.GetGeneration(), 10), Attempt: int(max(order.GetAttempt(), 1)),
		Rank: int(order.GetProc().GetRank()), Nodes: int(order.GetWorldSize()),
		Own:  batchnode.Node{Name: a.cfg.Name, Address: a.cfg.Advertise, Room: room},
		Head: net.JoinHostPort(order.GetMasterAddress(), fmt.Sprint(order.GetMasterPort())), Key: order.GetAttemptKey(),
		Dir: filepath.Dir(progress), Inbox: inboxOf(progress), StopSignal: spec.StopSignal, Grace: spec.Grace,
		Container: ofJob,
	}
	if replica := order.GetReplica(); replica.GetIsTask() {
		cfg.ArrayJobID, cfg.ArrayTaskID = fmt.Sprint(replica.Generation), fmt.Sprint(replica.Number)
	} else if replica != nil {
		cfg.JobID = fmt.Sprint(replica.Generation)
	}
	if err := a.describeImages(&cfg, order, progress); err != nil {
		return fmt.Errorf("prepare the rank for a batch script: %w", err)
	}
	spec.Program, spec.Args = muster, append([]string{batchnode.Command, spec.Program}, spec.Args...)
	spec.Env = append(rankenv.Delete(spec.Env, batchnode.ConfigVariable), cfg.Variable())
	spec.StopSignal, spec.SignalGroup, spec.MPI = syscall.SIGTERM, false, nil
	return nil
}

func inboxOf(progress string) string { return filepath.Join(agentsDir(progress), "inbox") }

// hasSteps reports whether the program of a run is a node.
func (r *run) hasSteps() bool {
	_, isLocal := r.program.(*keeper.Program)
	return isLocal && r.rank.Order.GetExec().GetSteps()
}

// nodeLast moves the node to the end of a run's processes, since its state explains no hang.
func (r *run) nodeLast(pids []int) []int {
	if !r.hasSteps() || len(pids) == 0 {
		return pids
	}
	return append(slices.Clone(pids[1:]), pids[0])
}

// tellNode leaves a notice for the node of a run.
func (a *Agent) tellNode(one *run, notice batchnode.Notice) {
	// A program of the agent's own user can write to that directory. It must not stall the agent.
	const flags = os.O_WRONLY | os.O_CREATE | os.O_APPEND | syscall.O_NOFOLLOW | syscall.O_NONBLOCK
	inbox, err := os.OpenFile(inboxOf(one.progress.path), flags, 0o644)
	if err == nil {
		_ = inbox.SetWriteDeadline(time.Now().Add(time.Second)) // only a FIFO has deadlines
		_, err = inbox.Write(notice.Line())
		err = errors.Join(err, inbox.Chmod(0o644), inbox.Close()) // whatever the umask is
	}
	if err != nil {
		a.logOf(one.rank).Warn("a batch job misses a signal or the reason of its stop", "error", err)
	}
	if notice.Signal != 0 {
		one.program.Signal(batchnode.Doorbell)
	}
}

// SignalScope implements client.ScopeHandler.
func (a *Agent) SignalScope(rank *client.Rank, signal syscall.Signal, scope musterv1.SignalScope) {
	if one := a.run(rank.Number); one != nil && one.hasSteps() {
		a.tellNode(one, batchnode.Notice{Signal: signal, Scope: scope})
	} else {
		a.SignalRank(rank, signal)
	}
}

// withFailureOfNode makes the text in the error file of a node its failure, such as "task 3 of
// step 0 exited with code 7". With the codes 126 and 127, a failure would mean that none has run.
func withFailureOfNode(status keeper.Status) keeper.Status {
	meansUnstarted := status.Code == keeper.CodeCannotRun || status.Code == keeper.CodeNotFound
	if status.Failure == "" && status.Code != 0 && !meansUnstarted {
		status.Failure, status.Error = status.Error, ""
	}
	return status
}

// hangPolicy returns the policy for a run. Only rank 0 of a world with steps is sure to have
// programs, so the others count as soon as one of their tasks has reported.
func (r *run) hangPolicy() *musterv1.HangPolicy {
	order := r.rank.Order
	hasReported := r.progress.wrote || r.progress.signs.haveCome()
	if order.GetExec().GetSteps() && order.GetProc().GetRank() > 0 && !hasReported {
		return nil
	}
	return order.GetHang()
}
