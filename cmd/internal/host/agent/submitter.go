package agent

import (
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

// On a host of the pool, a rank gets the surroundings of its user instead of the agent's. A host
// with --world was started for its ranks, so they get its own.

// inherited returns the agent's variables for a rank. The arguments are those of rankenv.Inherited.
func (a *Agent) inherited(order *musterv1.SpawnOrder, u *machine.User, dir string) []string {
	env := rankenv.Inherited(order, u, dir, a.cfg.Insecure)
	if u == nil || a.cfg.isReserved() {
		return env
	}
	return rankenv.WithoutLogin(env)
}

// ulimitsOf returns the umask and the limits for a rank; nil means the agent's.
func (a *Agent) ulimitsOf(order *musterv1.SpawnOrder) *keeper.Ulimits {
	u := order.GetUlimits()
	if u == nil || a.cfg.isReserved() {
		return nil
	}
	return &keeper.Ulimits{
		Umask:       u.Umask,
		StackBytes:  u.StackBytes,
		OpenFiles:   u.OpenFiles,
		CoreBytes:   u.CoreBytes,
		LockedBytes: u.LockedBytes,
	}
}
