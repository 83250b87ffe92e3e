package launch

import (
	"cmp"
	"fmt"
	"syscall"
	"time"

	"muster/cmd/internal/daemon"
	musterv1 "muster/proto/muster/v1"
)

// RankError means that a rank has failed, and with it the job.
type RankError struct {
	Exit *musterv1.Exit // of the first rank that failed; nil if it has none
	Text string
}

func (e *RankError) Error() string { return e.Text }

// Code returns the exit code of the rank as a shell reports it; never 0.
func (e *RankError) Code() int {
	if signal := e.Exit.GetSignal(); signal != 0 {
		return daemon.SignalExit + int(signal)
	}
	return cmp.Or(int(e.Exit.GetCode()), 1)
}

// HostError means that a machine was at fault and not the program.
type HostError struct{ Text string }

func (e *HostError) Error() string { return e.Text }

// TimeLimitError means that the cluster has stopped the job at its time limit.
type TimeLimitError struct{ Text string }

func (e *TimeLimitError) Error() string { return e.Text }

// InterruptedError means that this process has stopped the job because of a signal, or of an event
// that stands for one, such as a closed terminal.
type InterruptedError struct {
	Signal syscall.Signal
	Text   string
}

func (e *InterruptedError) Error() string { return e.Text }

// HeadsLostError means that the job's own cluster has stopped answering.
type HeadsLostError struct{ Silence time.Duration }

func (e *HeadsLostError) Error() string {
	return fmt.Sprintf("no server of this job's cluster has answered for %v: its nodes were lost", e.Silence)
}

// Outcome returns nil if an ended world has completed, else an error that tells how it ended.
func Outcome(world *musterv1.WorldView) error {
	if world.GetCondition().GetStatus() == musterv1.Status_STATUS_COMPLETED {
		return nil // Ignore FirstCause: with --mpirun, a world can complete despite a lost rank.
	}
	exit := world.GetFirstCause().GetExit()
	switch world.GetFirstCause().GetFault() {
	case musterv1.Cause_FAULT_HOST, musterv1.Cause_FAULT_REGISTRY:
		return &HostError{world.GetCondition().GetReason()}
	case musterv1.Cause_FAULT_TIME_LIMIT:
		return &TimeLimitError{world.GetCondition().GetReason()}
	}
	switch status := world.GetCondition().GetStatus(); {
	case status == musterv1.Status_STATUS_STOPPED && exit != nil: // the failure counts, not the stop
		return &RankError{exit, world.GetFirstCause().GetText()}
	case status == musterv1.Status_STATUS_STOPPED:
		return fmt.Errorf("stopped: %s", world.GetCondition().GetReason())
	}
	return &RankError{exit, world.GetCondition().GetReason()}
}
