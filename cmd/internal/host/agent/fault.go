package agent

import (
	"errors"
	"slices"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Whose fault is it that a rank does not run? Only the host can know, so it tells the cluster:
//
//	cause                                                    reported as   consequence
//	the check has failed                                     unfitError    the host is cordoned
//	the host lacks space, a directory, a port or a process   unwellError   the host is set aside
//	the host lacks the Unix user of the world                noUserError   the world moves
//	it lacks that user or a directory just after a boot      lateError     the world waits or moves
//	the host was shut down, or has lost the keeper           Exit.Lost     no restart is counted
//	the cluster has asked for the end                        Exit.Ordered  likewise, across a restore
//
// Everything else is the fault of the program, whatever its exit code. That includes the limits of
// its user, and each error of a path that the user has named.

// unfitError says why this host must not run ranks. It is a client.ErrUnfit.
type unfitError struct{ error }

func (unfitError) Is(target error) bool { return target == client.ErrUnfit }

// unwellError says why this host cannot start programs now. It is a client.ErrUnwell.
type unwellError struct{ error }

func (unwellError) Is(target error) bool { return target == client.ErrUnwell }

func (e unwellError) Unwrap() error { return e.error }

// cannotStart reports that the program of a rank was not started.
func (a *Agent) cannotStart(rank *client.Rank, err error) {
	if errors.Is(err, client.ErrUnwell) {
		rank.CannotStart(a.blameHost(rank, err))
		return
	}
	a.logOf(rank).Warn("rank cannot be started", "error", err)
	rank.Exited(&musterv1.Exit{Code: keeper.CodeCannotRun, Failure: err.Error(), NoUser: errors.Is(err, client.ErrNoUser)})
}

// blameHost returns the error that sets this host aside because it could not start a rank.
func (a *Agent) blameHost(rank *client.Rank, err error) error {
	a.logOf(rank).Error("this host cannot start ranks", "error", err)
	a.fitness.failed(machine.GenerationOf(rank.Order))
	return unwellError{err}
}

// reportEnd reports how a program has ended, or why its keeper could not start it.
func (a *Agent) reportEnd(rank *client.Rank, status keeper.Status, lastLines string) {
	if status.HostFault && !status.Started && status.Signal == 0 {
		a.cannotStart(rank, unwellError{errors.New(status.Failure)})
		return
	}
	if status.HostFault && !status.Started && rank.Number <= a.lastOfEarlierBoot { // the keeper has stored no exit status
		status.Failure = rebooted + ", and " + status.Failure
	}
	succeeded := status.Code == 0 && status.Signal == 0 && status.Failure == ""
	if !succeeded && !status.Ordered {
		a.gpus.CatchUp() // reports first any GPU fault that may explain the failure
	}
	hostFault := status.HostFault || saysHostFault(status)
	rank.Exited(&musterv1.Exit{
		Code:      status.Code,
		Signal:    status.Signal,
		Failure:   status.Failure,
		LastLines: lastLines,
		Lost:      hostFault && !succeeded,
		Ordered:   status.Ordered,
		Cancelled: status.Cancelled,
		ByCaller:  status.ByCaller,
		Usage:     exitUsage(status.Usage),

		OutOfMemory: status.OutOfMemory,
	})
}

// withoutEnvironment returns the exit for a rank whose order should carry its submitter's variables
// or script, but has neither. It returns nil if the rank can start.
func (a *Agent) withoutEnvironment(rank *client.Rank) *musterv1.Exit {
	if e := rank.Order.GetEnvironment(); e == nil || len(e.GetVariables()) > 0 || len(e.GetScript()) > 0 {
		return nil
	}
	exit := &musterv1.Exit{
		Code:    keeper.CodeCannotRun,
		Failure: "the cluster cannot decrypt the environment of the job: submit it again",
	}
	// Orders are stored without their environment. The cluster answers this exit with a new order.
	if slices.ContainsFunc(a.orders, func(o *musterv1.Order) bool { return o.GetId() == rank.Number }) {
		exit.Failure = "its agent was restarted just before the start"
		exit.Unwell = true
	}
	return exit
}

const rebooted = "its machine was restarted"

// lostWithBoot is the exit of an order that may have run in an earlier boot.
func lostWithBoot() *musterv1.Exit {
	return &musterv1.Exit{Failure: rebooted, Lost: true}
}
