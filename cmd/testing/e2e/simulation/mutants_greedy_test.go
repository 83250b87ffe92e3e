package simulation

// greedyMutants let a greedy user keep hosts.
var greedyMutants = []mutant{
	{"a time limit cuts no grace", "holding", "fsm/rules_world_stop_deadline.go", []string{
		"GetTimeLimitNs(); limit != 0", "GetTimeLimitNs(); limit != 0 && false",
	}},
	{"a drain cuts no grace", "holding", "fsm/rules_world_stop_deadline.go", []string{
		"h.isDraining()", "h.isDraining() && false",
	}},
	{"a preemption cuts no grace", "quota", "fsm/rules_world_stop_deadline.go", []string{
		"w.rec.Spec.GetPreemptible()", "w.rec.Spec.GetPreemptible() && false",
	}},
	{"a stop during a drain cuts the grace of a neighbour", "outcome", "fsm/rules_world_stop_deadline.go", []string{
		"if s.follows(worldsHaveStopDeadlines) {", "if false {",
	}},
	{"a world preempts although a drain will keep it out", "in-vain", "system/scheduler/drains.go", []string{
		"return !s.missesDrain(w, l, goneNs+startLeadNs)", "return goneNs >= 0",
	}},
	{"an idle world keeps its hosts", "holding", "fsm/rules_world_time_limit.go", []string{
		"hasMaxGrace && placed && !runs", "hasMaxGrace && placed && !runs && false",
	}},
	{"a program that never joins uses no time", "holding", "fsm/rules_world_time_limit.go", []string{
		"hasMaxGrace && !s.runsNothing(w)", "hasMaxGrace && !s.runsNothing(w) && false",
	}},
	{"a replaced run keeps its whole grace", "holding,quota", "transport/client/host_strays.go", []string{
		"most > 0", "most > 0 && false",
	}},
}

func init() {
	for _, m := range greedyMutants {
		neededFaults[m.name] = string(greedyPlan)
	}
}
