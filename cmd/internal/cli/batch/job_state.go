package batch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file translates the status of a job to Slurm's state, reason and exit code.
//
//	Muster                                  Slurm
//	Pending, Restarting                     PENDING, unless ranks run: see statusWithRanks
//	Starting, Live, Unhealthy               RUNNING
//	Stopping                                COMPLETING
//	Completed                               COMPLETED
//	Stopped, or Failed for a dependency     CANCELLED
//	Failed, by its Failure                  TIMEOUT, NODE_FAIL, OUT_OF_MEMORY or FAILED
//
// Slurm has no reasons for the trouble of a job that has started, so those words are Muster's.

// A jobState is one of Slurm's states.
type jobState struct{ name, short string }

var (
	statePending     = jobState{"PENDING", "PD"}
	stateRunning     = jobState{"RUNNING", "R"}
	stateCompleting  = jobState{"COMPLETING", "CG"}
	stateCompleted   = jobState{"COMPLETED", "CD"}
	stateCancelled   = jobState{"CANCELLED", "CA"}
	stateFailed      = jobState{"FAILED", "F"}
	stateTimeout     = jobState{"TIMEOUT", "TO"}
	stateNodeFail    = jobState{"NODE_FAIL", "NF"}
	stateOutOfMemory = jobState{"OUT_OF_MEMORY", "OOM"}

	livingStates = []jobState{statePending, stateRunning, stateCompleting}
	endedStates  = []jobState{stateCompleted, stateCancelled, stateFailed, stateTimeout, stateNodeFail, stateOutOfMemory}
)

// otherStates are valid in a filter, although no job has them here.
const otherStates = `SUSPENDED S PREEMPTED PR BOOT_FAIL BF DEADLINE DL CONFIGURING CF RESIZING RS RESV_DEL_HOLD RD
	REQUEUED RQ REQUEUE_FED RF REQUEUE_HOLD RH REVOKED RV SIGNALING SI SPECIAL_EXIT SE STAGE_OUT SO STOPPED ST`

// parseStates reads long or short names of states, and "all".
func parseStates(names []string) (states []jobState, _ error) {
	all := slices.Concat(livingStates, endedStates)
	for _, given := range names {
		name := strings.ToUpper(given)
		i := slices.IndexFunc(all, func(s jobState) bool { return s.name == name || s.short == name })
		switch {
		case name == "ALL":
			states = append(states, all...)
		case i >= 0:
			states = append(states, all[i])
		case slices.Contains(strings.Fields(otherStates), name):
			states = append(states, jobState{name: name})
		default:
			return nil, fmt.Errorf("%w: %.80q; specify a state such as PENDING, R or all", slurm.ErrJobState, given)
		}
	}
	return states, nil
}

func (s jobState) hasEnded() bool { return !slices.Contains(livingStates, s) }

// statusOfJob returns the status that a job would have as one world. A job of roles is Pending
// while its ranks start, and stays Live while it queues again.
func statusOfJob(job *musterv1.JobSummary) musterv1.Status {
	isActive := job.Status == musterv1.Status_STATUS_PENDING || job.Status == musterv1.Status_STATUS_LIVE
	switch {
	case job.LatestRun.GetStatus() != musterv1.Status_STATUS_UNSPECIFIED:
		return job.LatestRun.Status
	case isActive && job.Parts.GetRunning() > 0:
		return musterv1.Status_STATUS_LIVE
	case isActive && job.Parts.GetWaiting() > 0:
		return musterv1.Status_STATUS_PENDING
	}
	return job.Status
}

// statusWithRanks corrects the status of a job that waits although ranks of its worlds run, or
// `scancel -t pending` would end them. The job is Live if they go on, and otherwise Stopping.
func statusWithRanks(status musterv1.Status, worlds ...*musterv1.WorldView) musterv1.Status {
	if status != musterv1.Status_STATUS_PENDING && status != musterv1.Status_STATUS_RESTARTING {
		return status
	}
	for _, w := range worlds {
		if !slices.ContainsFunc(w.Procs, isRunning) {
			continue
		}
		if w.Stop == 0 || w.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED {
			return musterv1.Status_STATUS_LIVE
		}
		status = musterv1.Status_STATUS_STOPPING
	}
	return status
}

func isRunning(p *musterv1.ProcView) bool {
	hasYetToJoin := p.Health == musterv1.Health_HEALTH_UNSPECIFIED && p.Assignment.GetState() == musterv1.Assignment_STATE_STARTED
	return p.Health == musterv1.Health_HEALTH_ALIVE || hasYetToJoin
}

// An outcome is the status of a job, a task or a world. Only a failure needs its kind and code.
type outcome struct {
	status  musterv1.Status
	failure musterv1.Failure
	code    uint32 // as `muster wait` has it
	trouble musterv1.Trouble_Kind
}

// outcomeOfJob returns the outcome of a whole job.
func outcomeOfJob(job *musterv1.JobSummary) outcome {
	o := outcome{statusOfJob(job), job.Failure, job.ExitCode, job.Trouble.GetKind()}
	if o.status == musterv1.Status_STATUS_FAILED && o.failure == musterv1.Failure_FAILURE_UNSPECIFIED {
		o.failure = guessFailure(o.code, job.Reason)
	}
	return o
}

func outcomeOfWorld(w *musterv1.WorldView) outcome {
	status := statusWithRanks(w.Condition.GetStatus(), w)
	return outcome{status, w.Failure, fsm.ExitCodeOf(status, w.FirstCause), w.Trouble.GetKind()}
}

func outcomeOfTask(task *musterv1.TasksResponse_Task) outcome {
	return outcome{status: task.Status, failure: task.Failure, code: task.GetCode()}
}

// setOutcome sets the state, and all that follows from it.
func (r *jobRow) setOutcome(o outcome) {
	r.reason, r.code, r.signal = reasonNone, 0, 0
	switch o.status {
	case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_LIVE, musterv1.Status_STATUS_UNHEALTHY:
		r.state, r.reason = stateRunning, cmp.Or(troubleReason(o.trouble), r.holdReason(), reasonNone)
	case musterv1.Status_STATUS_STOPPING:
		r.state = stateCompleting
	case musterv1.Status_STATUS_COMPLETED:
		r.state = stateCompleted
	case musterv1.Status_STATUS_STOPPED:
		r.state = stateCancelled
	case musterv1.Status_STATUS_FAILED:
		r.setFailure(o.failure, o.code)
	default:
		r.state, r.reason = statePending, cmp.Or(r.deferralReason(), whyPending(o, r.job))
		r.start = time.Time{}
		r.elapsed = 0
		r.nodeList = ""
		r.hosts = nil
	}
}

// The reasons of Slurm that other code looks for.
const (
	reasonNone       = "None"
	reasonDependency = "Dependency"
	reasonNoNodes    = "ReqNodeNotAvail"
	reasonBeginTime  = "BeginTime"
	reasonArrayLimit = "JobArrayTaskLimit"
)

// reasonDescription returns Slurm's longer form of the reason of a job; "" if there is none.
func (r *jobRow) reasonDescription() string {
	if r.reason == reasonNoNodes && r.job.AwaitsMaintenance {
		return reasonNoNodes + ", Reserved for maintenance"
	}
	return ""
}

// fullReason returns the reason as squeue and scontrol print it.
func (r *jobRow) fullReason() string { return cmp.Or(r.reasonDescription(), r.reason) }

// mayAwaitDependency also holds for a row with a stronger reason: a hold, or that it could not
// start afterwards.
func (r *jobRow) mayAwaitDependency() bool {
	return r.state == statePending && (r.isHeld() || r.job.Obstacle == musterv1.JobSummary_OBSTACLE_DEPENDENCY)
}

func whyPending(o outcome, job *musterv1.JobSummary) string {
	obstacle, shortage := job.Obstacle, shortageReason(job.Shortage)
	switch {
	case o.trouble == musterv1.Trouble_KIND_CRASH_LOOP:
		return troubleReason(o.trouble)
	case o.status == musterv1.Status_STATUS_RESTARTING:
		return reasonBeginTime
	case shortage != "":
		return shortage
	case job.Trouble.GetKind() == musterv1.Trouble_KIND_CANNOT_START:
		return troubleReason(job.Trouble.Kind)
	case obstacle == musterv1.JobSummary_OBSTACLE_DEPENDENCY:
		return reasonDependency
	case obstacle == musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT:
		return reasonArrayLimit
	case obstacle == musterv1.JobSummary_OBSTACLE_TURN:
		return "Priority"
	}
	return "Resources"
}

func troubleReason(kind musterv1.Trouble_Kind) string {
	switch kind {
	case musterv1.Trouble_KIND_HUNG:
		return "Hung"
	case musterv1.Trouble_KIND_IDLE:
		return "IdleGPUs"
	case musterv1.Trouble_KIND_CRASH_LOOP:
		return "KeepsRestarting"
	case musterv1.Trouble_KIND_SLOW:
		return "SlowRank"
	case musterv1.Trouble_KIND_CANNOT_START:
		return "BadConstraints"
	case musterv1.Trouble_KIND_DRAIN:
		return "DrainPlanned"
	}
	return ""
}

// shortageReason takes a team for an association. A slot has a node of a batch job.
func shortageReason(shortage musterv1.JobSummary_Shortage) string {
	switch shortage {
	case musterv1.JobSummary_SHORTAGE_TEAM_GPUS:
		return "AssocGrpGRES"
	case musterv1.JobSummary_SHORTAGE_TEAM_SLOTS:
		return "AssocGrpNodeLimit"
	case musterv1.JobSummary_SHORTAGE_USER_GPUS:
		return "QOSMaxGRESPerUser"
	case musterv1.JobSummary_SHORTAGE_USER_SLOTS:
		return "QOSMaxNodePerUserLimit"
	case musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE:
		return reasonNoNodes
	}
	return ""
}

// Slurm's numbers for the end of a job.
const (
	signalCodeBase    = 128 // an exit code of 128+N stands for signal N
	outOfMemorySignal = 125
)

func (r *jobRow) setFailure(failure musterv1.Failure, code uint32) {
	switch failure {
	case musterv1.Failure_FAILURE_DEPENDENCY:
		r.state, r.reason = stateCancelled, "DependencyNeverSatisfied"
	case musterv1.Failure_FAILURE_TIME_LIMIT:
		r.state, r.reason = stateTimeout, "TimeLimit"
	case musterv1.Failure_FAILURE_HOST:
		r.state, r.reason = stateNodeFail, "NodeDown"
	case musterv1.Failure_FAILURE_OUT_OF_MEMORY:
		r.state, r.reason, r.signal = stateOutOfMemory, "OutOfMemory", outOfMemorySignal
	case musterv1.Failure_FAILURE_SIGNAL:
		r.state, r.reason, r.signal = stateFailed, "JobLaunchFailure", code-signalCodeBase
	default:
		r.state, r.reason, r.code = stateFailed, "NonZeroExitCode", cmp.Or(code, 1)
	}
}
