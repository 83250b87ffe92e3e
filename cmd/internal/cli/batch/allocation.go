package batch

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/attend"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/environ"
)

// An allocation is the job of salloc, or of a srun without a job. It is a batch job without a
// script, which is bound to the lease of its caller (package attend):
//
//	THE CALLER                   THE JOB IS ENDED BY
//	gives up while it waits      the caller
//	finishes                     the first node, with the status of the command
//	is killed or cut off         the leader, in whichever phase the job is
//
// Nothing can run twice, since only the caller has the command. The job has no restart policy, and
// is not preemptible. If a request or a restore starts its nodes again, the caller cancels it.
type allocation struct {
	*call
	submission *submission
	// immediate is how long the job may wait in the queue; 0 for any time.
	immediate time.Duration
	// printNotes prints those of the submission, once. They follow the first line with the id.
	printNotes func()

	cluster *client.Cluster
	// With --dependency, the job and its world have different names.
	job, world string
	id         uint64
	// order identifies the run of the first node that the caller holds.
	order uint64
	// isHeld means that a hold kept the job back when it was last read.
	isHeld bool
	// failures counts the tries to enter the job.
	failures int

	visit *batchnode.Visit
	hold  *batchnode.Hold
}

// endPatience is how long a caller that is done waits for an answer of the cluster.
const endPatience = 3 * time.Second

// newAllocation checks the options of an allocation. name is the default of --job-name.
func (k *call) newAllocation(name string, given slurm.Settings) (a *allocation, err error) {
	if _, err := given.Check(); err != nil {
		return nil, err
	}
	a = &allocation{call: k}
	if setting, isGiven := given.Last("immediate"); isGiven {
		seconds, err := slurm.ParseCount(cmp.Or(setting.Value, "1"), 0)
		if err != nil {
			return nil, setting.Errorf("%w", err)
		}
		a.immediate = time.Duration(seconds) * time.Second
	}
	implied, _, err := slurm.SbatchOptions().Parse([]string{"--no-requeue", "--output=none", "--job-name", name}, "")
	if err != nil {
		return nil, err
	}
	command := k.cmd.Name()
	script := slurm.WrapScript("exit 1") // the servers require a script, which no node runs
	script.Muster = []slurm.Directive{{
		Origin: command,
		Words:  []string{"--needs", slurm.FeatureSrun, "--label", fsm.AttendedLabel + "=" + command},
	}}
	a.submission, err = translate(command, script, slices.Concat(implied, given), nil)
	if err != nil {
		return nil, err
	}
	a.submission.batch.IsAllocation = true
	a.printNotes = sync.OnceFunc(func() { a.submission.printNotes(k) })
	return a, nil
}

// ofAnotherJob has the variables with which Slurm describes a job, a node or a task. Others, such
// as SLURM_PARTITION, are settings of the user.
var ofAnotherJob environ.List = strings.Fields(`
	SLURM_JOB* SLURM_ARRAY_* SLURM_STEP* SLURM_SUBMIT_* SLURM_RESTART_COUNT SLURM_NODE* SLURM_NNODES SLURM_NTASKS* SLURM_NPROCS
	SLURM_TASK* SLURM_CPUS_* SLURM_MEM_PER_* SLURM_GPU* SLURM_DISTRIBUTION SLURM_OVERCOMMIT SLURM_EXPORT_ENV SLURM_OPEN_MODE
	SLURM_PROCID SLURM_LOCALID SLURM_GTIDS SLURMD_NODENAME`)

// forgetEnclosingJob keeps the job in which this process runs from sizing a new one, or its steps.
func forgetEnclosingJob() {
	if os.Getenv("SLURM_JOB_ID") == "" {
		return
	}
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if ofAnotherJob.Has(name) {
			_ = os.Unsetenv(name)
		}
	}
}

// run gets the nodes, and calls use while it holds them. use returns the caller's exit code.
func (a *allocation) run(use func() (int, error)) error {
	daemon.SurviveBrokenPipes()
	waiting := a.cmd.Context()
	if !signal.Ignored(syscall.SIGHUP) {
		var stop context.CancelFunc
		waiting, stop = signal.NotifyContext(waiting, syscall.SIGHUP)
		defer stop()
	}
	return a.Connect(func(cluster *client.Cluster) error {
		a.cluster = cluster
		err := a.takeLease()
		if err != nil {
			return err
		}
		defer a.lease.Close()
		err = a.submit(waiting)
		if err != nil {
			return err
		}
		defer a.printNotes()
		if a.submission.given.Has("test-only") {
			return nil
		}
		err = a.acquire(waiting)
		if err != nil {
			return a.withdraw(waiting, err)
		}
		defer a.visit.Close()
		return withExitCode(use())
	})
}

// takeLease binds the job to this process.
func (a *allocation) takeLease() (err error) {
	a.lease, err = attend.Take(a.Globals, a.cmd, a.cluster)
	if err != nil {
		return err
	}
	s := a.submission
	detaches := s.given.Has("no-shell")
	s.lease = &musterv1.CallerLease{Id: a.lease.ID(), PatienceNs: int64(a.immediate), UntilStarted: detaches}
	if !detaches { // Otherwise the lease ends with the start, so the first node must limit its own wait.
		s.batch.Lease = hex.EncodeToString(a.lease.ID())
	}
	return nil
}

// submit queues the job. A signal interrupts that only after endPatience, since the answer has the
// name by which the job can be cancelled.
func (a *allocation) submit(waiting context.Context) (err error) {
	patient, cancel := context.WithCancel(context.WithoutCancel(waiting))
	defer cancel()
	defer context.AfterFunc(waiting, func() { time.AfterFunc(endPatience, cancel) })()
	defer a.cmd.SetContext(a.cmd.Context())
	a.cmd.SetContext(patient)
	a.job, a.id, err = a.submission.submit(a.call, a.cluster)
	return err
}

// withdraw cancels a job that the caller has not got, and returns the error of the command.
func (a *allocation) withdraw(waiting context.Context, cause error) error {
	a.cancel("its caller has left")
	if waiting.Err() == nil {
		return fmt.Errorf("%w: %w", errNotAllocated, cause)
	}
	a.infof("Job allocation %d has been revoked.", a.id)
	a.infof("Job aborted due to signal")
	return base.SilentExit(base.ExitFailed)
}

// cancel ends the job. One that is ending already keeps its state.
func (a *allocation) cancel(reason string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.cmd.Context()), endPatience)
	defer cancel()
	found, err := a.find(ctx)
	if err == nil {
		_, err = a.cluster.CancelJob(ctx, found, &musterv1.ChangeJobRequest_Stop{Reason: reason})
	}
	if err != nil && !lookup.IsNotFound(err) {
		a.notef("warning: job %d will end by itself: %s", a.id, render.ErrorText(err))
	}
}

func (a *allocation) find(ctx context.Context) (*musterv1.FindJobResponse, error) {
	return a.cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: a.job, Generation: a.id})
}

// infof prints one of Slurm's lines about the progress of the job, unless --quiet is given.
func (a *allocation) infof(format string, args ...any) {
	if !a.submission.given.Has("quiet") {
		a.notef(format, args...)
	}
}

// awaitEnd waits briefly until the cluster knows that the held nodes have ended, and returns the
// world as it saw it last, which may be nil. It cancels a job whose nodes start again. It leaves
// any other alone, since the cluster may yet find that a host was lost.
func (a *allocation) awaitEnd() (world *musterv1.WorldView, _ error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.cmd.Context()), endPatience)
	defer cancel()
	for began := time.Now(); ; pause(ctx, began) {
		now, err := a.viewWorld(ctx)
		isRestarting := now.GetCondition().GetStatus() == musterv1.Status_STATUS_RESTARTING
		switch {
		case errors.Is(err, errGone):
			return nil, err
		case err != nil:
			return world, a.hold.Err()
		case isEnding(now):
			return now, nil
		case isRestarting || firstNode(now).GetOrder() != a.order:
			a.cancel("an allocation does not run twice")
			return now, errors.New("it was restarted, or an earlier state was restored")
		}
		world = now
	}
}

// reportRevocation says why the job has ended before its caller.
func (a *allocation) reportRevocation() {
	world, err := a.awaitEnd()
	if world.GetFirstCause().GetFault() == musterv1.Cause_FAULT_TIME_LIMIT {
		a.infof("Job %d has exceeded its time limit and its allocation has been revoked.", a.id)
		return
	}
	a.infof("Job allocation %d has been revoked.", a.id)
	a.infof("job %d has ended: %v", a.id, cmp.Or(err, whyEnded(world)))
}
