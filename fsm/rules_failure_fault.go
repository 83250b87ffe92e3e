package fsm

import musterv1 "muster/proto/muster/v1"

// A job never pays for the machine.
//
// rules_failure_blame.go finds the cause of a failure, and corrects it when later evidence arrives.
// whoseFault then names the party that has to answer for that cause. Every counter asks it:
//
//	counter                            program   time limit   machine          nobody
//	--max-restarts, the backoff        counts
//	failures before a world moves      counts
//	the suspect hosts of an array      counts
//	--max-failed                       counts    counts
//	the failures that cordon a host    counts                 once per outage
//
// A hang is a cause like any other. It is the program's, unless a lost host, a GPU or a peer
// explains it. The fault of a GPU is the machine's until its incidents show that the program
// provokes it (rules_failure_gpu_incidents.go).
//
// There are two more exceptions. A GPU of a reserved host uses restarts (chargeableGPUCause), and
// so does a program that hosts lose too often (isLostTooOften). Also, a world without a restart
// policy still ends for the machine. For example, an array with --max-failed 2 loses 3 such tasks
// with a host, and a fourth crashes. Only that one counts, so the array goes on, and fails at its
// end.
//
// TestJobs_NeverPayForTheMachine shows each kind of job under each kind of trouble.

// party is the one that has to answer for a cause.
type party uint8

const (
	// theProgram has crashed or hung, or cannot be started anywhere.
	theProgram party = iota
	// theTimeLimit is the job's own fault as well, but nothing has failed.
	theTimeLimit
	// theMachine is a host that was lost, drained or shut down, or one of its GPUs.
	theMachine
	// nobody answers for a request, a restore, a preemption, a registry, or the result of other
	// trouble.
	nobody
)

// whoseFault returns the party that has to answer for a cause. Without a cause, nothing excuses the
// program.
func whoseFault(c *musterv1.Cause) party {
	switch c.GetFault() {
	case musterv1.Cause_FAULT_UNSPECIFIED:
		return theProgram
	case musterv1.Cause_FAULT_TIME_LIMIT:
		return theTimeLimit
	case musterv1.Cause_FAULT_HOST:
		return theMachine
	}
	return nobody
}

// isProgramAtFault reports whether the program has to answer for c, which may be nil.
func isProgramAtFault(c *musterv1.Cause) bool { return whoseFault(c) == theProgram }

// isJobAtFault reports whether the owner of a job could have avoided c, which may be nil.
func isJobAtFault(c *musterv1.Cause) bool {
	return isProgramAtFault(c) || whoseFault(c) == theTimeLimit
}

// LosesRoom reports whether a cause, which may be nil, takes a host or a GPU from a world that
// could use it. That excludes a start that has failed, since a user can provoke that.
func LosesRoom(c *musterv1.Cause) bool {
	return whoseFault(c) == theMachine && !isMissingPath(c) && !c.Exit.GetUnwell()
}
