package agent

import (
	"slices"
	"strings"

	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// submitted returns the variables that the submitter of a world had.
func submitted(order *musterv1.SpawnOrder) map[string]string {
	env := map[string]string{}
	for v := range strings.SplitSeq(string(order.GetEnvironment().GetVariables()), "\x00") {
		if name, value, ok := strings.Cut(v, "="); ok {
			env[name] = value
		}
	}
	return env
}

// withoutEnvironment returns how a rank ends whose order lacks the variables of its submitter; nil
// if it has them, or needs none.
func (a *Agent) withoutEnvironment(rank *client.Rank) *musterv1.Exit {
	if e := rank.Order.GetEnvironment(); e == nil || len(e.GetVariables()) > 0 {
		return nil
	}
	exit := &musterv1.Exit{Code: keeper.CodeCannotRun, Failure: "the cluster cannot decrypt the environment of the job: submit it again"}
	// An order from the disk never has them. The cluster answers this exit with a new order.
	if slices.ContainsFunc(a.orders, func(o *musterv1.Order) bool { return o.GetId() == rank.Number }) {
		exit.Failure, exit.Unwell = "its agent was restarted just before the start", true
	}
	return exit
}
