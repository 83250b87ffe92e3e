package agent

import (
	"syscall"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// A run has one kind, which decides what its keeper starts:
//
//	kind        the keeper starts
//	plainKind   the command of the user
//	mpirunKind  that command on rank 0, and placeholders for the processes of mpirun on the others
//	batchKind   a batch node, which starts the script and the tasks as its own children
//
// A kind has only the differences. A rule for all ranks, such as a protection, is one of the
// startStages (start.go). Images, users, scripts and standby are stages too, since they combine
// with kinds. Packages rankenv and pmi know no kinds, and read the fields of the order instead.
//
// No kind embeds another one, so the compiler asks each kind for each method.
type kind interface {
	// takePort chooses the port of rank 0.
	takePort(*machine.Ports, *musterv1.SpawnOrder) (uint32, error)
	// room returns the resources to which a run is confined.
	room(*musterv1.SpawnOrder) *musterv1.Resources
	// isPlaceholder reports whether a run only waits for work from rank 0.
	isPlaceholder(*musterv1.SpawnOrder) bool
	// startsInContainer reports whether the keeper's child enters the container of its world.
	startsInContainer() bool
	// setProgram may wrap or replace the user's command in the Spec. An error is a fault of the host.
	setProgram(*rankStart) error

	// signal sends a signal to a run. signalScope also selects which of its processes receive it.
	signal(*run, syscall.Signal)
	signalScope(*run, syscall.Signal, musterv1.SignalScope)
	// warn passes on the signal that precedes the time limit.
	warn(*run, syscall.Signal)
	// announceStop passes on why the cluster has ordered a stop. The keeper performs the stop itself.
	announceStop(r *run, reason string)

	// owesProgress reports whether the hang policy applies to a run now. monitor.mu must be held.
	owesProgress(*run) bool
	// orderSuspects sorts the processes of a run so that those which may explain a hang come first.
	orderSuspects(pids []int) []int

	// exit translates the keeper's last status into that of the rank.
	exit(keeper.Status) keeper.Status
}

// kindOf returns the kind of an order. The cluster refuses a world with both Steps and Mpirun.
func kindOf(order *musterv1.SpawnOrder) kind {
	switch exec := order.GetExec(); {
	case exec.GetSteps():
		return batchKind{}
	case exec.GetMpirun():
		return mpirunKind{}
	}
	return plainKind{}
}

func (r *run) kind() kind { return kindOf(r.rank.Order) }
