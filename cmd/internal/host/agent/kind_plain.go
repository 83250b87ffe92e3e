package agent

import (
	"syscall"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// plainKind is the kind of most runs: the keeper starts the user's command, and signals it.
type plainKind struct{}

func (plainKind) takePort(ports *machine.Ports, order *musterv1.SpawnOrder) (uint32, error) {
	return ports.Take(machine.GenerationOf(order), order.GetAttempt())
}

func (plainKind) room(order *musterv1.SpawnOrder) *musterv1.Resources { return order.GetResources() }

func (plainKind) isPlaceholder(*musterv1.SpawnOrder) bool { return false }
func (plainKind) startsInContainer() bool                 { return true }
func (plainKind) setProgram(*rankStart) error             { return nil }

func (plainKind) signal(r *run, s syscall.Signal) { r.program.Signal(s) }
func (plainKind) warn(r *run, s syscall.Signal)   { r.program.Warn(s) }
func (plainKind) announceStop(*run, string)       {}

func (plainKind) signalScope(r *run, s syscall.Signal, _ musterv1.SignalScope) { r.program.Signal(s) }

func (plainKind) owesProgress(*run) bool                  { return true }
func (plainKind) orderSuspects(pids []int) []int          { return pids }
func (plainKind) exit(status keeper.Status) keeper.Status { return status }
