package batch

import (
	"cmp"
	"fmt"
	"regexp"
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
//	Pending, Restarting                     PENDING
//	Starting, Live, Unhealthy               RUNNING
//	Stopping                                COMPLETING
//	Completed                               COMPLETED
//	Stopped, or Failed for a dependency     CANCELLED
//	Failed, by its first cause              TIMEOUT, NODE_FAIL, OUT_OF_MEMORY or FAILED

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
			return nil, fmt.Errorf("%w: %.80q; give one such as PENDING, R or all", slurm.ErrJobState, given)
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
	case isActive && job.Parts.GetRunning() > 0:
		return musterv1.Status_STATUS_LIVE
	case isActive && job.Parts.GetWaiting() > 0:
		return musterv1.Status_STATUS_PENDING
	}
	return job.Status
}

// setStatus sets the state, and all that follows from it. text is the reason of the status.
func (r *jobRow) setStatus(status musterv1.Status, text string, cause *musterv1.Cause) {
	r.reason, r.code, r.signal = reasonNone, 0, 0
	switch status {
	case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_LIVE, musterv1.Status_STATUS_UNHEALTHY:
		r.state = stateRunning
	case musterv1.Status_STATUS_STOPPING:
		r.state = stateCompleting
	case musterv1.Status_STATUS_COMPLETED:
		r.state = stateCompleted
	case musterv1.Status_STATUS_STOPPED:
		r.state = stateCancelled
	case musterv1.Status_STATUS_FAILED:
		r.setFailure(text, cause)
	default:
		r.state, r.reason = statePending, whyPending(status, text)
		r.start = time.Time{}
		r.elapsed = 0
		r.nodeList = ""
		r.hosts = nil
	}
}

// The beginnings of the cluster's reasons for a job with dependencies.
const (
	waitsForJobs     = "waits for the end of "
	dependencyFailed = "it waited for "
)

// The reasons of Slurm that other code looks for.
const (
	reasonNone       = "None"
	reasonDependency = "Dependency"
)

func whyPending(status musterv1.Status, text string) string {
	switch {
	case status == musterv1.Status_STATUS_RESTARTING:
		return "BeginTime"
	case strings.HasPrefix(text, waitsForJobs):
		return reasonDependency
	case strings.Contains(text, "earlier job"):
		return "Priority"
	}
	return "Resources"
}

// Slurm's numbers for the end of a job.
const (
	signalCodeBase    = 128 // an exit code of 128+N stands for signal N
	outOfMemorySignal = 125
)

func (r *jobRow) setFailure(text string, cause *musterv1.Cause) {
	exit := cause.GetExit()
	switch {
	case strings.HasPrefix(text, dependencyFailed):
		r.state, r.reason = stateCancelled, "DependencyNeverSatisfied"
	case cause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT:
		r.state, r.reason = stateTimeout, "TimeLimit"
	case cause.GetFault() == musterv1.Cause_FAULT_HOST, cause.GetFault() == musterv1.Cause_FAULT_REGISTRY:
		r.state, r.reason = stateNodeFail, "NodeDown"
	case strings.HasPrefix(exit.GetFailure(), "out of memory"):
		r.state, r.reason, r.signal = stateOutOfMemory, "OutOfMemory", outOfMemorySignal
	case exit.GetSignal() != 0:
		r.state, r.reason, r.signal = stateFailed, "JobLaunchFailure", exit.Signal
	default:
		r.state, r.reason, r.code = stateFailed, "NonZeroExitCode", cmp.Or(exit.GetCode(), 1)
	}
}

// isAmbiguous reports whether an exit code may be either the program's own, or Muster's code for a
// time limit, a lost host or a signal.
func isAmbiguous(code uint32) bool {
	return code == fsm.ExitTimeLimit || code == fsm.ExitHostFault || code > signalCodeBase
}

// endOfProgram matches the cluster's words for an exit. A reason may also quote the program's
// output, but only after those words, so the first match is the cluster's.
var endOfProgram = regexp.MustCompile(`exited with code|was ended by|out of memory`)

// guessCause stands in for the first cause, which summaries and the history lack. text is the
// reason of the failure, and may be empty.
func guessCause(code uint32, text string) *musterv1.Cause {
	const maxSignal = 64
	if code == 0 {
		return nil
	}
	switch words := endOfProgram.FindString(text); {
	case words == "exited with code": // the code is the program's own
	case words == "out of memory":
		return &musterv1.Cause{Exit: &musterv1.Exit{Failure: words}}
	case code == fsm.ExitTimeLimit:
		return &musterv1.Cause{Fault: musterv1.Cause_FAULT_TIME_LIMIT}
	case code == fsm.ExitHostFault:
		return &musterv1.Cause{Fault: musterv1.Cause_FAULT_HOST}
	case code > signalCodeBase && code <= signalCodeBase+maxSignal:
		return &musterv1.Cause{Exit: &musterv1.Exit{Signal: code - signalCodeBase}}
	}
	return &musterv1.Cause{Exit: &musterv1.Exit{Code: code}}
}
