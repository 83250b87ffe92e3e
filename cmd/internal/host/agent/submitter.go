package agent

import (
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

// On a host of the pool, a rank gets its submitter's ulimits, and under another account it loses
// the variables of the agent's login. A host with --world was started for its ranks, so they
// inherit both from the agent.

// inherited returns the variables that a rank inherits from the agent. dir is the rank's working
// directory, and u is nil for the agent's user.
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
