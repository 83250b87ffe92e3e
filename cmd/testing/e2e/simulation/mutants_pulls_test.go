package simulation

// pullMutants let a world pay for its pull, or start too early.
var pullMutants = []mutant{
	{"a pull counts toward the time limit", "pull-charge", "fsm/rules_world_time_limit.go", []string{
		"pulls := s.onlyAwaitsImage(w)", "pulls := false",
	}},
	{"a rank starts before the other hosts have its image", "pull-wait,pull-charge", "transport/client/host_lease.go", []string{
		" || r.awaitsRelease()", "",
	}},
	{"each world pulls for itself", "pull-once", "cmd/internal/host/images/pulls.go", []string{
		"p.flights.do(ctx, r.pullKey(),", "p.flights.do(ctx, r.Key(),",
	}},
}

func init() {
	for _, m := range pullMutants {
		neededFaults[m.name] = string(pullPlan)
	}
}
